//! Checks that every verdict was allowed by what really happened.
//!
//! There are two promises. First, no node is declared failed that could have answered: once a node can probe another,
//! directly or through a helper, and get its answer, it may declare it failed for two more seconds at most. Second, the
//! voting rule must allow every other verdict, given what the voters could hear and what the judge could know of their
//! votes. A node may also repeat an allowed verdict of another node that it could have heard of.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

use cluster_types::{EventKind, Incarnation};

use super::finding::{Finding, Findings};
use super::history::{History, ms, short, subject};
use super::links::Links;
use super::packets::Packets;
use super::reach::Reach;
use super::span::Span;
use super::truth::{Process, Truth};
use super::votes::{self, Known};
use crate::world::Reported;

/// How long a verdict may still follow after two nodes can hear each other again: the time for the first probe and for
/// its result to spread.
const FRESH_MS: u64 = 2_000;

/// The most observers that a member has.
const TURNS_MAX: u64 = 10;

/// No observer accuses its subject sooner than this after it last heard it.
const ACCUSES_AFTER_MS: u64 = 100;

/// Checks the verdicts of a run.
#[derive(Debug)]
pub(super) struct Verdicts<'a> {
    pub(super) truth: &'a Truth,
    pub(super) reach: &'a Reach<'a>,
    /// Who could hear whom over existing links. `None` if every node could always make new ones.
    linked: Option<Reach<'a>>,
    pub(super) story: &'a History,
    pub(super) links: &'a Links,
    packets: Option<&'a Packets>,
    /// The failure timeout P in milliseconds.
    pub(super) pause_budget: u64,
    up: RefCell<HashMap<usize, std::rc::Rc<[Span]>>>,
}

/// A vote against a process.
#[derive(Debug, Clone, Copy)]
struct Silence {
    /// The node that votes.
    voter: usize,
    /// Since when the voter has heard nothing.
    since: u64,
    /// When the voter could last hear the subject, whether or not the voter was up since then.
    lost: u64,
    /// Whether the voter has booted since then, and so knows of no sign of life.
    booted: bool,
}

/// A verdict based on a kernel's report needs no silence, but the process must have ended. If the member has only one
/// observer, no other can contradict a forged report, so that is excused.
fn by_kernels(process: Process, at: u64, observers: usize) -> Result<(), (&'static str, String)> {
    let why = || format!("its process has run since {} ms", process.ran.from);
    if process.ran.to <= at || observers <= 1 { Ok(()) } else { Err(("no running process is declared dead", why())) }
}

/// The allowed verdicts: for each subject and incarnation, who declared it failed, and when. A refuted verdict is about
/// a former incarnation, and excuses no later one.
type Allowed = BTreeMap<(usize, Incarnation), Vec<(usize, u64)>>;

impl<'a> Verdicts<'a> {
    pub(super) fn new(
        truth: &'a Truth,
        reach: &'a Reach<'a>,
        (story, links, packets): (&'a History, &'a Links, Option<&'a Packets>),
        pause_budget: u64,
    ) -> Self {
        let linked = truth.cuts.iter().any(|cut| cut.locked.is_some()).then(|| Reach::of_links(truth));
        Self { truth, reach, linked, story, links, packets, pause_budget, up: RefCell::default() }
    }

    fn linked(&self) -> &Reach<'a> {
        self.linked.as_ref().unwrap_or(self.reach)
    }

    pub(super) fn check(&self, reports: &[Reported], findings: &mut Findings) {
        let mut allowed = Allowed::new();
        for reported in reports {
            let (EventKind::Failed(member, evidence), Some(about)) = (&reported.kind, subject(reported)) else {
                continue;
            };
            let (by, at) = (reported.by, ms(reported));
            let Some(process) = self.story.process(self.truth, about, member.claim.life, at) else { continue };
            let former = allowed.entry((about, member.claim.incarnation)).or_default();
            let verdict = match evidence.finding {
                _ if process.back_by.is_some_and(|promised| promised <= at) => Ok(()),
                Some(cluster_types::Finding::ProcessEnded) => {
                    by_kernels(process, at, self.story.members(by, at, about).0)
                }
                _ => self.judge(by, about, process, at, former),
            };
            match verdict {
                Ok(()) => former.push((by, at)),
                Err((check, why)) => {
                    let what = format!(
                        "at {:.3} s node {by} declares {about} failed: {why}: {}",
                        at as f64 / 1e3,
                        short(&reported.kind)
                    );
                    findings.add(Finding::new(check, what).at(at).by(by).about(about));
                }
            }
        }
    }

    fn judge(
        &self,
        by: usize,
        about: usize,
        process: Process,
        at: u64,
        allowed: &[(usize, u64)],
    ) -> Result<(), (&'static str, String)> {
        let together = self.links.in_contact_since(self.linked(), by, about, at).filter(|_| process.ran.contains(at));
        let together = together.map(|since| since.max(process.ran.from));
        let fresh = FRESH_MS + self.truth.allowance(at.saturating_sub(FRESH_MS), at);
        if let Some(since) = together.filter(|since| at - since > fresh) {
            let why = format!("it had been reachable for {} ms", at - since);
            return Err(("nobody is declared failed who could have answered", why));
        }
        // Members may have returned to the node's view after the verdict, within the same millisecond. And the node may
        // still act on what was true just before it came back into contact.
        let moments = [Some(at), at.checked_sub(1), together];
        let known = moments.into_iter().flatten().flat_map(|moment| {
            [true, false].map(|with_suspects| self.known(by, about, process, moment, with_suspects))
        });
        // A node that leaves is on no path any more, but still reads what is sent to it.
        let leaving = self.packets.filter(|_| !self.truth.runs(by, at));
        let informed = Vec::from_iter(leaving.into_iter().flat_map(|packets| packets.senders_at(by, at)).chain([by]));
        let has_arrived = |(other, then): &(usize, u64)| {
            informed.iter().any(|node| self.linked().arrival(*other, *then, *node).is_some_and(|heard| heard <= at))
                || self.has_told_while_leaving(*other, by, *then, at)
        };
        let known: Vec<Known> = known.collect();
        let by_votes = known.iter().any(|known| votes::allow(known, self.pause_budget));
        if by_votes || allowed.iter().any(has_arrived) {
            return Ok(());
        }
        Err(("a verdict has the votes that it needs", format!("the evidence available was {:?}", known[0])))
    }

    /// Whether `reader` has read a packet of `sender` between two times, while `sender` was leaving and so on no path.
    fn has_told_while_leaving(&self, sender: usize, reader: usize, from: u64, to: u64) -> bool {
        let times = self.packets.map_or(&[][..], |packets| packets.read_since(reader, sender, from));
        times.iter().take_while(|read| **read <= to).any(|read| self.is_leaving(sender, *read))
    }

    fn is_leaving(&self, node: usize, at: u64) -> bool {
        let latest = self.truth.processes(node).iter().rfind(|process| process.ran.from <= at);
        latest.is_some_and(|process| process.left && process.ran.to <= at)
    }

    /// What a node could know at a time about the silence of a process, with or without the recent votes of members that it
    /// suspects: that such a vote could have arrived does not mean that it has.
    fn known(&self, by: usize, about: usize, process: Process, at: u64, with_suspects: bool) -> Known {
        let (members, suspected) = self.story.members(by, at, about);
        let (mut silences, mut speak, mut while_leaving) = (Vec::new(), Vec::new(), Vec::new());
        for voter in (0..self.truth.nodes()).filter(|voter| *voter != about) {
            let is_heard = with_suspects || !suspected.contains(&voter);
            let counts = |silence: &Silence| is_heard || votes::is_long(at - silence.since, self.pause_budget);
            if let Some(silence) = self.vote(voter, by, about, process, at).filter(counts) {
                silences.push(silence);
                speak.push(voter);
            } else if let Some(unheard_for) = self.vote_while_leaving(voter, by, about, process, at) {
                while_leaving.push(votes::silence(0, unheard_for));
                speak.push(voter);
            }
        }
        let since = |silence: &Silence| self.reported_since(silence, &silences, at).unwrap_or(silence.since);
        let length = |silence: &Silence| votes::silence(at - since(silence), self.unheard_for(silence, about, at));
        let mut silences: Vec<u64> = silences.iter().map(length).chain(while_leaving).collect();
        silences.sort_unstable_by(|a, b| b.cmp(a));
        let silent = suspected.iter().filter(|node| !speak.contains(node)).count();
        Known { silences, suspected: silent, members }
    }

    /// A node that was told to leave is on no path any more, but it votes and judges until its application has stopped. So
    /// if either of the two is leaving, only packets count: one of the voter's has reached the judge in its silence,
    /// and the judge has not seen it go.
    fn vote_while_leaving(&self, voter: usize, judge: usize, about: usize, process: Process, at: u64) -> Option<u64> {
        let packets = self.packets?;
        let is_leaving = |node| self.is_leaving(node, at);
        // As in `vote`, a newcomer that has never heard the process votes too.
        let last_heard =
            *packets.read_since(voter, about, 0).iter().rfind(|read| **read <= at).unwrap_or(&process.ran.from);
        let told = packets.read_since(judge, voter, last_heard + ACCUSES_AFTER_MS).first();
        let has_arrived = voter == judge || told.is_some_and(|read| *read <= at);
        let is_member = voter == judge || self.story.held(judge, voter, at).is_some_and(|state| state.is_live());
        ((is_leaving(voter) || is_leaving(judge)) && has_arrived && is_member).then_some(at - last_heard)
    }

    /// For how long a voter has read no packet of the subject, apart from any after its silence. Zero if it has
    /// never read one, or has been down since.
    fn unheard_for(&self, silence: &Silence, about: usize, at: u64) -> u64 {
        let Some(packets) = self.packets else { return 0 };
        let times = packets.read_since(silence.voter, about, 0);
        let last = times[..times.partition_point(|read| *read <= silence.lost.min(at))].last();
        last.filter(|read| self.truth.is_up_between(silence.voter, **read, at)).map_or(0, |read| at - read)
    }

    /// A voter that has booted since takes over the silence that it was told of, and no more.
    fn reported_since(&self, own: &Silence, all: &[Silence], at: u64) -> Option<u64> {
        let could_have_arrived = |other: &&Silence| {
            let arrives_at = self.linked().arrival(other.voter, other.since + ACCUSES_AFTER_MS, own.voter);
            !other.booted && arrives_at.is_some_and(|arrives_at| arrives_at <= at)
        };
        all.iter().filter(|_| own.booted).filter(could_have_arrived).map(|other| other.since).min()
    }

    /// Since when a voter has heard nothing of a process, as far as the judge could know. The vote must have reached
    /// the judge by then; what the voter heard later need not have.
    fn vote(&self, voter: usize, judge: usize, about: usize, process: Process, at: u64) -> Option<Silence> {
        let contacts = self.reach.contacts(voter, about, process.ran);
        let met = &contacts[..contacts.partition_point(|contact| contact.from <= at)];
        // A silence begins at the end of a contact and lasts until the next one.
        let begins = std::iter::once(process.ran.from).chain(met.iter().map(|contact| contact.to));
        let ends = met.iter().map(|contact| Some(contact.from)).chain([None]);
        begins.zip(ends).filter(|(from, to)| *from < to.unwrap_or(at)).find_map(|(from, to)| {
            let since = self.unanswered_from(voter, from, to.unwrap_or(at))?;
            let arrives_at = self.linked().arrival(voter, since + ACCUSES_AFTER_MS, judge)?;
            // The voter hears its subject again at its next probe. Gossip may miss the judge, so it must be able to ask.
            let asked = to.and_then(|heard| self.reach.arrival(judge, heard + self.turn_ms(), voter));
            let taken_back = asked.and_then(|asked| self.reach.arrival(voter, asked, judge));
            let stands = taken_back.is_none_or(|taken_back| taken_back + FRESH_MS > at);
            // A voter that has never heard the process has probed it in vain all the same. Its vote counts, and it
            // knows of no sign of life that would delay the verdict.
            let since = if from == process.ran.from { from } else { since };
            let booted = from != process.ran.from && self.has_booted(voter, from, since);
            (arrives_at <= at && stands).then_some(Silence { voter, since, lost: from, booted })
        })
    }

    /// When a voter began to probe in vain within a silence, if it was up for long enough in all.
    fn unanswered_from(&self, voter: usize, from: u64, to: u64) -> Option<u64> {
        let spans = self.up_spans(voter);
        let awake = spans.iter().map(|span| Span { from: span.from.max(from), to: span.to.min(to) });
        let mut awake = awake.filter(|span| span.from < span.to).peekable();
        let first = awake.peek()?.from;
        (awake.map(|span| span.to - span.from).sum::<u64>() >= ACCUSES_AFTER_MS).then_some(first)
    }

    /// Whether a process of a node has started in this time.
    fn has_booted(&self, node: usize, from: u64, to: u64) -> bool {
        self.truth.processes(node).iter().any(|p| p.ran.from > from && p.ran.from <= to)
    }

    /// The time after which an observer has its turn again: there are as many slots as observers, and each takes a
    /// second.
    fn turn_ms(&self) -> u64 {
        1_000 * (self.truth.nodes() as u64 - 1).min(TURNS_MAX)
    }

    fn up_spans(&self, node: usize) -> std::rc::Rc<[Span]> {
        let mut known = self.up.borrow_mut();
        std::rc::Rc::clone(known.entry(node).or_insert_with(|| self.truth.up_spans(node).into()))
    }

    /// Every node that could hear enough voters must know of a death within the time that the rule allows.
    pub(super) fn deaths_are_known(&self, findings: &mut Findings) {
        const CHECK: &str = "a death is known as soon as the rule allows";
        for gone in 0..self.truth.nodes() {
            let ends = self.truth.processes(gone).iter().filter(|p| !p.left && p.ran.to < self.truth.until);
            for process in ends.filter(|p| p.ran.length_until(u64::MAX) >= SETTLED_MS && self.has_met_anyone(gone, p)) {
                for judge in (0..self.truth.nodes()).filter(|judge| *judge != gone) {
                    if let Some(late) = self.is_late(judge, gone, process) {
                        let died = process.ran.to;
                        let what = format!("node {judge} is still unaware {late} ms after {gone} died at {died} ms");
                        findings.add(Finding::new(CHECK, what).at(died + late).by(judge).about(gone));
                    }
                }
            }
        }
    }

    /// One without seeds joins only when its application tells it where.
    fn has_met_anyone(&self, node: usize, process: &Process) -> bool {
        let has_news = |other| {
            self.story.changes(other, node, process.ran.from, process.ran.to).iter().any(|it| it.life.is_some())
        };
        (0..self.truth.nodes()).any(has_news)
    }

    /// The time in milliseconds after which a death should have been known, if it was not.
    fn is_late(&self, judge: usize, gone: usize, process: &Process) -> Option<u64> {
        let died = process.ran.to;
        let (met, nodes) = (died.saturating_sub(SETTLED_MS), 0..self.truth.nodes());
        let mut others: Vec<usize> = Vec::new();
        // If every other node is well or died at the same time, one P is enough, however many died.
        let died_with_it = |node: usize| {
            let before = |p: &Process| p.ran.to <= died + AT_ONCE_MS || p.ran.from >= died + 6 * self.pause_budget;
            self.truth.processes(node).iter().all(before)
        };
        for (times, after) in [(1, KNOWN_AFTER_MS), (1, MANY_KNOWN_AFTER_MS), (2, KNOWN_AFTER_MS), (6, KNOWN_AFTER_MS)]
        {
            let within = times * self.pause_budget + after;
            let stood_still = self.truth.any_paused(died, died + within);
            let within = within + if stood_still { STOOD_STILL_MS } else { 0 };
            let by = died + within + self.truth.allowance(died, died + within);
            if by > self.truth.until {
                return None;
            }
            let settled = |node: usize| {
                node != gone
                    && self.truth.is_healthy_between(node, met, by)
                    && self.reach.are_together_between(judge, node, met, by)
                    && self.reach.are_together_between(node, gone, met, died.saturating_sub(1))
            };
            if !settled(judge) || self.truth.processes(gone).iter().any(|p| p.ran.from >= died && p.ran.from < by) {
                return None;
            }
            others.clear();
            others.extend(nodes.clone().filter(|node| settled(*node)));
            // Nodes that ended recently still count as members until they are declared failed themselves.
            let lately = |node: usize| {
                let ran = |p: &Process| p.ran.from <= by && p.ran.to.saturating_add(7 * self.pause_budget) > died;
                node != gone && self.truth.processes(node).iter().any(ran)
            };
            let members = nodes.clone().filter(|node| lately(*node)).count();
            let all_others = nodes.clone().all(|node| node == gone || settled(node) || died_with_it(node));
            // The last of several has one vote, which counts from the last death.
            let is_last = others.len() == 1 && members > 1;
            if is_last && !all_others {
                return None;
            }
            let by_all = after == MANY_KNOWN_AFTER_MS && all_others && !is_last;
            if by_all || votes::multiple(members, others.len()) <= times {
                let knows = |held: &super::history::Belief| {
                    let life = held.life.and_then(|life| self.story.process(self.truth, gone, life, held.at));
                    let over = held.state.is_some_and(|state| !state.is_live());
                    over && life.is_some_and(|p| p.ran.from == process.ran.from)
                };
                let known = self.story.changes(judge, gone, met, by).iter().any(knows);
                return (!known).then_some(by - died);
            }
        }
        None
    }
}

/// A member that has run for this long is known to all, and probed.
const SETTLED_MS: u64 = 5_000;

/// Nodes that die within this time of each other die at the same time.
const AT_ONCE_MS: u64 = 200;

/// As `KNOWN_AFTER_MS`, if many nodes die at the same time: the survivors have to find each other first.
const MANY_KNOWN_AFTER_MS: u64 = 3_500;

/// A node that stood still counts that much less silence, and its accusation carries the shorter silence. The others
/// believe it until half a period after the first accusation, which may come two seconds after the death, and they
/// probe once more before the verdict.
const STOOD_STILL_MS: u64 = 1_500;

/// The time that is added to the rule's own: the period in which the first probe falls, and the delivery of the votes.
const KNOWN_AFTER_MS: u64 = 2_000;
