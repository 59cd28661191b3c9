//! Finds what does not match between the agents' answers. Pure functions from answers to sentences, each with what to
//! do.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster_manager::health::ProblemKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Answer, Checkup, Examinee, Silence, States};
use crate::plain::plain;
use crate::spans::in_words;

/// Clocks may differ by this much without harm.
const CLOCK_APART_MS: u64 = 1_000;

/// Nodes go on working with these problems, so they must not fail a script that runs the doctor.
const NOTES: [ProblemKind; 2] = [ProblemKind::AUTHORITY_EXPIRING, ProblemKind::BUFFER_SMALL];

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Something is wrong, or soon will be.
    Problem,
    /// Worth knowing.
    Note,
}

/// One finding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    pub level: Level,
    /// A stable name for programs.
    pub(crate) kind: String,
    /// The nodes that it is about.
    pub(crate) nodes: Vec<String>,
    pub(crate) what: String,
    /// What to do; empty if `what` already says it.
    pub(crate) remedy: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = if self.level == Level::Problem { "PROBLEM" } else { "note   " };
        write!(f, "{level}  {}: {}", plain(&some(&self.nodes)), plain(&self.what))?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, "\n         {}", plain(&self.remedy)) }
    }
}

/// The first few names, and the number of the others.
pub(super) fn some<T: AsRef<str>>(nodes: &[T]) -> String {
    const SHOWN: usize = 6;
    let first: Vec<&str> = nodes.iter().take(SHOWN).map(AsRef::as_ref).collect();
    let others = nodes.len().saturating_sub(SHOWN);
    if others == 0 { first.join(", ") } else { format!("{} and {others} others", first.join(", ")) }
}

/// All findings, problems first.
pub(super) fn of(examinees: &[Examinee], states: &States) -> Vec<Finding> {
    let answers: BTreeMap<&str, &Answer> =
        examinees.iter().filter_map(|examinee| Some((&*examinee.node, examinee.answer.as_ref().ok()?))).collect();
    let mut found = Vec::new();
    found.extend(silent(examinees));
    found.extend(similar_names(examinees));
    found.extend(own_problems(&answers));
    found.extend(clocks(&answers));
    found.extend(settings(&answers));
    found.extend(disputed(&answers, states));
    found.extend(paths(&answers));
    found.extend(narrow_paths(&answers));
    found.extend(drops(&answers));
    found.extend(versions(&answers));
    found.sort_by_key(|finding| finding.level);
    found
}

fn silent(examinees: &[Examinee]) -> Vec<Finding> {
    let non_agents: Vec<String> = examinees
        .iter()
        .filter(|examinee| matches!(examinee.answer, Err(Silence::NoAgent)))
        .map(|examinee| examinee.node.clone())
        .collect();
    let unreachable = examinees.iter().filter_map(|examinee| match &examinee.answer {
        Err(Silence::Unreachable(why)) => Some(Finding {
            kind: "no_report".into(),
            level: Level::Problem,
            nodes: vec![examinee.node.clone()],
            what: format!("it is a live member but did not report its status: {why}"),
            remedy: "look at its log, and at what `cluster explain` says of it here".into(),
        }),
        _ => None,
    });
    let mut answers = examinees.iter().flat_map(|examinee| &examinee.answer);
    let otherwise = match answers.any(|answer| answer.checkup.has_lost_majority()) {
        true => |_: &str| "follow the advice below on the lost majority of voters".to_owned(),
        false => |node: &str| format!("remove it if it will not return: `cluster forget {node}`"),
    };
    let gone = examinees.iter().filter_map(|examinee| {
        let (kind, level, what, remedy) = match &examinee.answer {
            Err(Silence::Failed(span, cause)) => (
                "member_failed",
                Level::Problem,
                format!("it has failed, {} ago: {cause}", in_words(*span)),
                format!(
                    "`cluster explain {}` has the evidence; restart it, or {}",
                    examinee.node,
                    otherwise(&examinee.node)
                ),
            ),
            Err(Silence::Away(span)) => (
                "member_away",
                Level::Note,
                format!("it left to restart {} ago", in_words(*span)),
                "wait: it is declared failed if it is not back in time".into(),
            ),
            _ => return None,
        };
        Some(Finding { kind: kind.into(), level, nodes: vec![examinee.node.clone()], what, remedy })
    });
    let non_agents = (!non_agents.is_empty()).then(|| Finding {
        kind: "no_admin_interface".into(),
        level: Level::Note,
        nodes: non_agents,
        what: "it has no admin interface, so its view is unknown".into(),
        remedy: "an application can report through the crate cluster-admin".into(),
    });
    unreachable.chain(gone).chain(non_agents).collect()
}

/// Host names ignore letter case and members' names do not, so one machine can appear twice.
fn similar_names(examinees: &[Examinee]) -> Vec<Finding> {
    let mut spellings: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for Examinee { node, .. } in examinees {
        spellings.entry(node.to_ascii_lowercase()).or_default().push(node.clone());
    }
    let finding = |nodes| Finding {
        kind: "names_alike".into(),
        level: Level::Note,
        nodes,
        what: "these names differ only in letter case, and count as different members".into(),
        remedy: "if one node is meant, use one spelling in its certificate, `--name` and the roster".into(),
    };
    spellings.into_values().filter(|nodes| nodes.len() > 1).map(finding).collect()
}

/// Problems that agents report about themselves, grouped, because several may have the same one.
fn own_problems(answers: &BTreeMap<&str, &Answer>) -> Vec<Finding> {
    let mut by_problem: BTreeMap<&str, Finding> = BTreeMap::new();
    let mut ranks = BTreeMap::new();
    for (node, answer) in answers {
        let Checkup { problems, kinds, .. } = &answer.checkup;
        for (index, (problem, kind)) in problems.iter().zip(kinds).enumerate() {
            let finding = by_problem.entry(problem).or_insert_with(|| Finding {
                level: if NOTES.iter().any(|note| note.as_str() == kind) { Level::Note } else { Level::Problem },
                kind: kind.clone(),
                nodes: Vec::new(),
                what: problem.clone(),
                remedy: String::new(),
            });
            let rank = ranks.entry(problem.as_str()).or_insert(index);
            *rank = index.min(*rank);
            finding.nodes.push((*node).to_owned());
        }
    }
    let mut found = Vec::from_iter(by_problem.into_values());
    // Each node lists a cause before its symptoms.
    found.sort_by_key(|finding| ranks[finding.what.as_str()]);
    found
}

/// Agents whose clocks are far from the median.
fn clocks(answers: &BTreeMap<&str, &Answer>) -> Vec<Finding> {
    let mut ahead: Vec<i64> = answers.values().map(|answer| answer.clock_ahead_ms).collect();
    ahead.sort_unstable();
    let Some(middle) = ahead.get(ahead.len().saturating_sub(1) / 2).copied() else { return Vec::new() };
    let wrong = answers.iter().filter_map(|(node, answer)| {
        let apart = answer.clock_ahead_ms.saturating_sub(middle);
        // The agent may have read its clock at any moment between the request and the reply.
        let uncertain = u64::try_from(answer.took.as_millis() / 2).unwrap_or(u64::MAX);
        let is_wrong = apart.unsigned_abs() > CLOCK_APART_MS.saturating_add(uncertain);
        let seconds = apart.unsigned_abs() as f64 / 1_000.0;
        let side = if apart > 0 { "ahead of" } else { "behind" };
        is_wrong.then(|| Finding {
            kind: "clock_offset".into(),
            level: Level::Problem,
            nodes: vec![(*node).to_owned()],
            what: format!("its clock is {seconds:.1} s {side} the others'"),
            remedy: "certificate validation depends on the clock: sync it with NTP".into(),
        })
    });
    wrong.collect()
}

/// Settings that must be the same on all agents, but differ.
fn settings(answers: &BTreeMap<&str, &Answer>) -> Vec<Finding> {
    let mut by_setting: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (node, answer) in answers {
        for (name, value) in &answer.checkup.settings {
            by_setting.entry(name).or_default().entry(value).or_default().push(node);
        }
    }
    let differs = |(name, values): (&str, BTreeMap<&str, Vec<&str>>)| {
        // Assumes that the majority is right.
        let most = values.values().map(Vec::len).max()?;
        let (usual, _) = values.iter().find(|(_, nodes)| nodes.len() == most)?;
        let others: Vec<String> = values
            .iter()
            .filter(|(value, _)| *value != usual)
            .flat_map(|(_, nodes)| nodes)
            .map(|n| (*n).to_owned())
            .collect();
        let words = values.iter().map(|(value, nodes)| format!("{value} at {}", some(nodes))).collect::<Vec<_>>();
        // Agents of different versions compare settings by these names, so they are translated only here.
        let name = match name {
            "silence that is forgiven" => "failure timeout",
            "death known by lifelines" => "lifelines",
            name => name,
        };
        (values.len() > 1).then(|| Finding {
            kind: "settings_differ".into(),
            level: Level::Problem,
            nodes: others,
            what: format!("{name}: {}", words.join(", ")),
            remedy: "give all agents the same --profile, and the same [membership] in their files".into(),
        })
    };
    by_setting.into_iter().filter_map(differs).collect()
}

/// Members that have answered, although others do not see them as alive.
fn disputed(answers: &BTreeMap<&str, &Answer>, states: &States) -> Vec<Finding> {
    let mut found = Vec::new();
    for node in answers.keys() {
        let mut by_state: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (by, answer) in answers {
            let state = answer.checkup.sees.iter().find(|sight| sight.node == **node);
            match state.map(|sight| &sight.state).or(states.get(*node)).map(String::as_str) {
                Some("alive") => {}
                Some(state) => by_state.entry(state).or_default().push(by),
                None => by_state.entry("unknown").or_default().push(by),
            }
        }
        found.extend(by_state.into_iter().map(|(state, by)| Finding { kind: "state_disputed".into(),
            level: Level::Problem,
            nodes: vec![(*node).to_owned()],
            what: format!("{state} at {}, but it answers here", some(&by)),
            remedy: format!(
                "if this persists, only some members can reach each other: `cluster explain {node}` at {} shows that node's view of it",
                by[0]
            ),
        }));
    }
    found
}

/// Paths with longer round trips than the settings are made for.
fn paths(answers: &BTreeMap<&str, &Answer>) -> Vec<Finding> {
    let mut long: BTreeMap<BTreeSet<&str>, (u64, u64)> = BTreeMap::new();
    for (node, answer) in answers {
        for sight in &answer.checkup.sees {
            let ms = sight.round_trip_us.unwrap_or_default() / 1_000;
            if ms > answer.checkup.longest_path_ms {
                long.insert(BTreeSet::from([*node, &*sight.node]), (ms, answer.checkup.longest_path_ms));
            }
        }
    }
    let Some((pair, (ms, limit))) = long.iter().max_by_key(|(_, (ms, _))| *ms) else { return Vec::new() };
    let others = if long.len() == 1 { String::new() } else { format!("; {} pairs are too slow", long.len()) };
    vec![Finding {
        kind: "path_slow".into(),
        level: Level::Problem,
        nodes: pair.iter().map(|node| (*node).to_owned()).collect(),
        what: format!("a round trip between them takes {ms} ms, but the settings are tuned for {limit} ms{others}"),
        remedy: "if this is due to distance, use --profile wan everywhere; otherwise look for a saturated link".into(),
    }]
}

/// Paths that carry shorter packets than most do.
fn narrow_paths(answers: &BTreeMap<&str, &Answer>) -> Option<Finding> {
    let mut paths: Vec<(u16, &str, &str)> = Vec::new();
    for (node, answer) in answers {
        paths.extend(answer.checkup.sees.iter().filter_map(|sight| Some((sight.largest_packet?, *node, &*sight.node))));
    }
    paths.sort_unstable();
    let ((least, from, to), (usual, ..)) = (*paths.first()?, paths[paths.len() / 2]);
    let narrow = paths.partition_point(|(bytes, ..)| *bytes < usual);
    (narrow > 0).then(|| Finding {
        kind: "path_narrow".into(),
        level: Level::Note,
        nodes: vec![from.to_owned(), to.to_owned()],
        what: format!(
            "the largest packet between them is {least} B, where {usual} B is usual; paths below that: {narrow}"
        ),
        remedy: "this only costs throughput; if it persists, compare the MTU of their interfaces and tunnels".into(),
    })
}

/// Agents whose sockets have dropped packets.
fn drops(answers: &BTreeMap<&str, &Answer>) -> Option<Finding> {
    let dropping = || answers.iter().filter(|(_, answer)| answer.checkup.packets_dropped > 0);
    let (node, worst) = dropping().max_by_key(|(_, answer)| answer.checkup.packets_dropped)?;
    let limit = worst.checkup.buffer_bytes_max.map(|bytes| format!(" (it is {bytes} there)")).unwrap_or_default();
    Some(Finding {
        kind: "packets_dropped".into(),
        level: Level::Note,
        nodes: dropping().map(|(node, _)| (*node).to_owned()).collect(),
        what: format!("a full receive buffer has dropped packets, {} at {node}", worst.checkup.packets_dropped),
        remedy: format!(
            "if the number grows, raise net.core.rmem_max{limit} and restart the agent, or give it more CPU"
        ),
    })
}

fn versions(answers: &BTreeMap<&str, &Answer>) -> Option<Finding> {
    let mut by_version: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    answers.iter().for_each(|(node, answer)| by_version.entry(&answer.checkup.version).or_default().push(node));
    let words: Vec<String> =
        by_version.iter().map(|(version, nodes)| format!("{version} at {}", some(nodes))).collect();
    (by_version.len() > 1).then(|| Finding {
        kind: "versions_differ".into(),
        level: Level::Note,
        nodes: by_version.values().flatten().map(|node| (*node).to_owned()).collect(),
        what: format!("several versions: {}", words.join(", ")),
        remedy:
            "they are compatible; features that need every member's support stay off until the last one is upgraded"
                .into(),
    })
}

#[cfg(test)]
mod tests {
    use super::super::{PeerView, beyond};
    use super::*;
    use std::time::Duration;

    /// The findings of an agent that sees all examinees as alive.
    fn of(examinees: &[Examinee]) -> Vec<Finding> {
        let states = examinees.iter().map(|examinee| (examinee.node.clone(), "alive".into())).collect();
        let mut examinees = examinees.to_vec();
        for answer in examinees.iter_mut().flat_map(|examinee| &mut examinee.answer) {
            answer.checkup.sees = beyond(&states, answer.checkup.sees.clone());
        }
        super::of(&examinees, &states)
    }

    #[test]
    fn sights_that_say_nothing_new_are_left_out_and_not_missed() {
        let mut all = healthy();
        let sees = &mut all[0].answer.as_mut().unwrap().checkup.sees;
        sees[1].round_trip_us = None;
        sees[1].largest_packet = None;
        let states = ["a", "b", "c"].map(|node| (node.into(), "alive".into())).into();
        assert_eq!(Vec::from_iter(beyond(&states, sees.clone()).into_iter().map(|sight| sight.node)), ["a", "c"]);
        assert_eq!(of(&all), []);
    }

    /// Three agents without problems.
    fn healthy() -> Vec<Examinee> {
        let names = ["a", "b", "c"];
        let sight = |node: &str| PeerView {
            node: node.into(),
            state: "alive".into(),
            round_trip_us: Some(900),
            largest_packet: Some(1_452),
        };
        let checkup = Checkup {
            version: "1.0.0".into(),
            settings: vec![("silence that is forgiven".into(), "6s 300ms".into())],
            longest_path_ms: 500,
            ready: true,
            sees: names.map(sight).to_vec(),
            ..Checkup::default()
        };
        let answer = Answer { took: Duration::from_millis(3), clock_ahead_ms: 0, checkup };
        names.map(|node| Examinee { node: node.into(), answer: Ok(answer.clone()) }).to_vec()
    }

    #[test]
    fn each_problem_alone_is_reported_with_its_remedy() {
        assert_eq!(of(&healthy()), []);
        assert_eq!(of(&[]), []);
        type Trouble = fn(&mut [Examinee]);
        fn answer(examinee: &mut Examinee) -> &mut Answer {
            examinee.answer.as_mut().unwrap()
        }
        let troubles: [(&str, Trouble); 15] = [
            ("failed", |all| all[1].answer = Err(Silence::Failed(Duration::from_millis(72_300), "its process ended"))),
            ("away", |all| all[1].answer = Err(Silence::Away(Duration::from_secs(5)))),
            ("silent", |all| all[1].answer = Err(Silence::Unreachable("no reply from b within 1.5s".into()))),
            ("no agent", |all| all[1].answer = Err(Silence::NoAgent)),
            ("two ail", |all| {
                for examinee in &mut all[1..] {
                    answer(examinee).checkup.problems = vec!["2 of 4 control links are down".into()];
                    answer(examinee).checkup.kinds = vec!["links_down".into()];
                }
            }),
            ("a clock", |all| answer(&mut all[0]).clock_ahead_ms = -12_300),
            ("a slow answer", |all| {
                // Within the two seconds that the answer took, the clock may have been read at any moment.
                (answer(&mut all[0]).took, answer(&mut all[0]).clock_ahead_ms) = (Duration::from_secs(2), 1_900);
            }),
            ("settings", |all| answer(&mut all[2]).checkup.settings[0].1 = "15s".into()),
            ("failed for one", |all| answer(&mut all[0]).checkup.sees[1].state = "failed".into()),
            ("unknown to two", |all| {
                for examinee in &mut all[..2] {
                    answer(examinee).checkup.sees.pop();
                }
            }),
            ("a long path", |all| answer(&mut all[0]).checkup.sees[2].round_trip_us = Some(640_000)),
            ("long paths", |all| {
                // Both ends report this path.
                answer(&mut all[0]).checkup.sees[2].round_trip_us = Some(640_000);
                answer(&mut all[2]).checkup.sees[0].round_trip_us = Some(640_000);
                answer(&mut all[2]).checkup.sees[1].round_trip_us = Some(740_000);
            }),
            ("a narrow path", |all| answer(&mut all[1]).checkup.sees[2].largest_packet = Some(1_252)),
            ("drops", |all| {
                let checkup = &mut answer(&mut all[1]).checkup;
                (checkup.packets_dropped, checkup.buffer_bytes_max) = (731, Some(212_992));
            }),
            ("versions", |all| answer(&mut all[0]).checkup.version = "0.9.0".into()),
        ];
        let told = troubles.map(|(name, trouble)| {
            let mut all = healthy();
            trouble(&mut all);
            let found = of(&all);
            assert!(found.len() <= 1, "{name}: {found:?}");
            format!("{name}\n{}", found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
        });
        insta::assert_snapshot!(told.join("\n\n"));
    }

    #[test]
    fn a_small_buffer_and_an_expiring_authority_do_not_fail_the_doctor() {
        for (kind, level) in [
            ("buffer_small", Level::Note),
            ("authority_expiring", Level::Note),
            ("certificate_expiring", Level::Problem),
            ("a_later_versions_kind", Level::Problem),
        ] {
            let mut all = healthy();
            let checkup = &mut all[1].answer.as_mut().unwrap().checkup;
            (checkup.problems, checkup.kinds) = (vec!["its text".into()], vec![kind.into()]);
            assert_eq!(Vec::from_iter(of(&all).iter().map(|finding| finding.level)), [level], "{kind}");
        }
    }

    #[test]
    fn many_names_are_cut_and_problems_come_first() {
        assert_eq!(some(&["a"; 6]), "a, a, a, a, a, a");
        assert_eq!(some(&["a"; 50]), "a, a, a, a, a, a and 44 others");
        let mut all = healthy();
        all[0].answer = Err(Silence::NoAgent);
        all[1].answer = Err(Silence::Unreachable("no way".into()));
        assert_eq!(of(&all).iter().map(|finding| finding.level).collect::<Vec<_>>(), [Level::Problem, Level::Note]);
    }
}
