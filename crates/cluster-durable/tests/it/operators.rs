//! What an operator sees of a group, and what a retry or a drop does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_durable::store::Tables;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::internal::layers::{LayerError, LayerRequest, Layers};
use cluster_testkit::StoreFault;
use cluster_testkit::storage::StaleServer;
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::fleet::{Fleet, MS, S, SHARDS, Step, Texts, append, tell};
use crate::node::Log;
use crate::wrapper::{Abilities, Locked, Wrapper};

fn require(part: &str) -> Step {
    Step::Require(part.into())
}

impl Fleet {
    pub(crate) fn call(&mut self, node: usize, route: &str, parameters: &[(&str, &str)]) -> Result<Value, LayerError> {
        let layer = Layers::of(self.world.cluster(node)).all().remove(0);
        let parameters = parameters.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let request =
            LayerRequest { may_change: ["ask", "retry", "drop"].contains(&route), route: route.into(), parameters };
        self.world.block_on(layer.answer(request))
    }

    pub(crate) fn status(&mut self, node: usize) -> Value {
        let layer = Layers::of(self.world.cluster(node)).all().remove(0);
        self.world.block_on(layer.status())
    }

    pub(crate) fn metric(&self, node: usize, name: &str) -> f64 {
        self.world.cluster(node).metrics_now().value(&format!("cluster_durable_{name}"), "texts").unwrap()
    }

    fn id_for(&mut self, key: &str) -> String {
        self.call(1, "messages", &[("key", key)]).unwrap()["messages"][0]["id"].as_str().unwrap().to_owned()
    }

    /// Leaves a message that fails until its key has a `+`, and lets it fail until its pause is long.
    fn stick(&mut self, keys: &[&str], rest: &[Step]) {
        let steps = [&[require("+")], rest].concat();
        for (index, key) in keys.iter().enumerate() {
            // Each has its own sender, so that none waits for another.
            self.ask(&format!("sender {index}"), &[tell(key, &steps)]).unwrap();
        }
        self.world.run_for(70 * S);
    }
}

#[test]
fn all_stuck_messages_are_listed_with_age_failures_error_and_content_whoever_owns_them() {
    let mut fleet = Fleet::new();
    fleet.start(2);
    fleet.world.run_for(9 * S);
    let keys = ["a", "b", "c", "d", "e", "f"];
    fleet.ask("later", &[Step::Send("a".into(), vec![append("t")], 3_600 * S)]).unwrap();
    fleet.stick(&keys, &[append("x")]);
    let failing = [1, 2].map(|node| fleet.metric(node, "messages_failing"));
    assert!(failing[0] > 0.0 && failing[1] > 0.0 && failing[0] + failing[1] == 6.0, "{failing:?}");

    let first = fleet.call(1, "messages", &[("only", "failing"), ("limit", "4")]).unwrap();
    let second = fleet.call(1, "messages", &[("only", "failing"), ("after", first["next"].as_str().unwrap())]).unwrap();
    assert_eq!((&first["count"], &second["next"]), (&json!(6), &Value::Null));
    let mut listed =
        Vec::from_iter([&first, &second].into_iter().flat_map(|page| page["messages"].as_array().unwrap()));
    listed.sort_by_key(|message| message["key"].to_string());
    assert_eq!(Vec::from_iter(listed.iter().map(|message| &message["key"])), keys);
    for message in listed {
        assert_eq!(message["request"], json!([{ "Require": "+" }, { "Append": "x" }]));
        assert!(message["last_error"].as_str().unwrap().contains("no +"), "{message}");
        // The pauses double from a quarter of a second, and the first eight add up to 51 to 64 s.
        assert!(
            message["failures"] == 9 && (70_000..71_500).contains(&message["age_ms"].as_u64().unwrap()),
            "{message}"
        );
    }
    let counts = [&[][..], &[("key", "a")], &[("only", "due")]]
        .map(|only| fleet.call(2, "messages", only).unwrap()["count"].take());
    assert_eq!(counts, [7, 2, 0]);
}

#[test]
fn a_retry_runs_only_its_message_and_a_drop_none() {
    let mut fleet = Fleet::new();
    fleet.stick(&["k", "k", "other"], &[append("x"), tell("told", &[append("y")])]);
    let id = fleet.id_for("k");
    let named = [("key", "k"), ("id", &*id)];
    assert!(matches!(fleet.call(1, "retry", &named), Err(LayerError::Conflict(words)) if words.contains("no +")));
    fleet.ask("k", &[append("+")]).unwrap();
    assert_eq!(fleet.call(1, "retry", &named).unwrap()["message"]["id"], id);
    assert_eq!(fleet.text("k"), "+x");
    assert!(matches!(fleet.call(1, "retry", &named), Err(LayerError::NotFound(_))));

    fleet.drain_to(2, S);
    let (id, runs) = (fleet.id_for("k"), fleet.metric(1, "handler_runs_total"));
    let dropped = fleet.call(1, "drop", &[("key", "k"), ("id", &id)]).unwrap();
    assert_eq!(dropped["message"]["request"][1], json!({ "Append": "x" }));
    assert_eq!(fleet.metric(1, "handler_runs_total") as u64, runs as u64);
    assert_eq!(fleet.metric(1, "messages_failing") as u32, 1);
    fleet.world.run_for(120 * S);
    assert_eq!((fleet.text("k"), fleet.text("told"), fleet.pending()), ("+x".into(), "y".into(), 1));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_retry_or_a_drop_at_any_moment_of_a_messages_own_attempt_counts_once() {
    let mut fleet = Fleet::new();
    let mut outcomes = std::collections::BTreeSet::new();
    for (step, route) in (0..24).flat_map(|step| [(step, "retry"), (step, "drop")]) {
        let key = &format!("{route} {step}");
        fleet.ask("sender", &[tell(key, &[require("+"), Step::Wait(30 * MS), append("x")])]).unwrap();
        fleet.world.run_for(1_200 * MS);
        fleet.ask(key, &[append("+")]).unwrap();
        let listed = fleet.call(1, "messages", &[("key", key)]).unwrap();
        let (id, due_in) =
            (listed["messages"][0]["id"].as_str().unwrap(), listed["messages"][0]["due_in_ms"].as_u64().unwrap());
        // A poll finds it up to a quarter of a second after its time.
        fleet.world.run_for(Duration::from_millis(due_in + 15 * step).saturating_sub(80 * MS));
        let is_done = match fleet.call(1, route, &[("key", key), ("id", id)]) {
            Ok(_) => true,
            Err(LayerError::NotFound(_)) => false,
            Err(other) => panic!("{other:?}"),
        };
        fleet.world.run_for(S);
        assert_eq!(
            (&*fleet.text(key), fleet.pending()),
            (if is_done && route == "drop" { "+" } else { "+x" }, 0),
            "{key}"
        );
        outcomes.insert((route, is_done));
    }
    assert_eq!(outcomes.len(), 4, "each has come first, and too late");
}

#[test]
fn a_message_that_waits_behind_another_can_be_dropped() {
    let mut fleet = Fleet::new();
    fleet.ask("sender", &["a", "b", "c"].map(|text| tell("k", &[Step::Wait(2 * S), append(text)]))).unwrap();
    fleet.world.run_for(S);
    let listed = fleet.call(1, "messages", &[("key", "k")]).unwrap();
    let named = [("key", "k"), ("id", listed["messages"][1]["id"].as_str().unwrap())];
    assert!(matches!(fleet.call(1, "retry", &named), Err(LayerError::Conflict(words)) if words.contains("not failed")));
    fleet.call(1, "drop", &named).unwrap();
    fleet.drain_to(0, 10 * S);
    assert_eq!(fleet.text("k"), "ac");
}

#[test]
fn a_retried_timer_is_told_the_present_time() {
    let mut fleet = Fleet::new();
    let next = Step::Send("k".into(), vec![append("x")], 2 * S);
    fleet.ask("k", &[Step::Send("k".into(), vec![require("+"), next], S)]).unwrap();
    fleet.world.run_for(70 * S);
    fleet.ask("k", &[append("+")]).unwrap();
    let id = fleet.id_for("k");
    fleet.call(1, "retry", &[("key", "k"), ("id", &id)]).unwrap();
    assert!(fleet.drain_to(0, 3 * S) > S);
}

#[test]
fn a_retry_does_not_trust_a_stale_server() {
    let mut fleet = Fleet::new();
    fleet.stick(&["k"], &[append("x")]);
    let id = fleet.id_for("k");
    fleet.ask("k", &[append("+")]).unwrap();
    fleet.store.set_stale(Some(StaleServer::Replica { one_in: 2 }));
    let applied = (0..40).filter(|_| fleet.call(1, "retry", &[("key", "k"), ("id", &id)]).is_ok()).count();
    fleet.store.set_stale(None);
    assert_eq!((applied, fleet.text("k")), (1, "+x".into()));
}

#[test]
fn keys_and_states_are_shown_while_their_shards_have_no_owner() {
    let mut fleet = Fleet::new();
    for key in ["a", "b/1", "b/2\0<i>", "b/3", "c"] {
        fleet.ask(key, &[append(key)]).unwrap();
    }
    fleet.store.set_fault(Some(StoreFault::ReadOnly));
    fleet.world.run_for(60 * S);
    assert_eq!(fleet.status(1)["shards_owned"], 0);
    let page = fleet.call(1, "keys", &[("prefix", "b/"), ("limit", "2")]).unwrap();
    assert_eq!(page, json!({ "keys": ["b/1", "b/2\0<i>"], "next": "b/2\0<i>" }));
    let page = fleet.call(1, "keys", &[("prefix", "b/"), ("after", "b/2\0<i>"), ("limit", "1")]).unwrap();
    assert_eq!(page, json!({ "keys": ["b/3"], "next": null }));
    assert_eq!(fleet.call(1, "state", &[("key", "b/2\0<i>")]).unwrap()["state"], "b/2\0<i>");
    assert_eq!(fleet.call(1, "state", &[("key", "none")]).unwrap()["is_stored"], false);
}

#[test]
fn a_wrong_request_is_refused_with_what_is_allowed() {
    let mut fleet = Fleet::on(MS, Abilities::All);
    let long = "k".repeat(1_025);
    for (route, parameters, words) in [
        ("state", &[][..], "`key` is missing"),
        ("state", &[("key", &*long)], "1 to 1024"),
        ("keys", &[("limit", "0")], "1 to 1000"),
        ("keys", &[("prefx", "a")], "this route has group, prefix, after, limit"),
        ("messages", &[("only", "late")], "failing or due"),
        ("messages", &[("after", "-1.00")], "the `next` of the last page"),
        ("drop", &[("key", "k"), ("id", "xyz")], "hexadecimal"),
        ("erase", &[], "GET keys, state and messages"),
    ] {
        let refused = format!("{:?}", fleet.call(1, route, parameters).unwrap_err());
        assert!(refused.contains(words), "{route}: {refused}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_lag_is_the_age_of_the_oldest_message_in_every_scrape_until_that_is_applied() {
    for is_failing in [false, true] {
        let mut fleet = Fleet::new();
        let steps = if is_failing { [require("+")] } else { [Step::Wait(4 * S)] };
        fleet.send_all(vec![tell("k", &steps); if is_failing { 1 } else { 33 }], 100);
        for second in 1..=120 {
            fleet.world.run_for(S);
            let lag = fleet.metric(1, "message_lag_seconds");
            assert!((lag - f64::from(second)).abs() <= 2.5, "{lag} after {second} s");
            let queued = fleet.metric(1, "queue_lag_seconds");
            assert!((lag - queued).abs() <= 4.5, "{queued} of {lag}, although no handler takes over 4 s");
        }
        fleet.ask("k", &[append("+")]).unwrap();
        fleet.drain_to(0, 70 * S);
        fleet.world.run_for(3 * S);
        assert!(fleet.metric(1, "message_lag_seconds") < 0.5);
    }
}

#[test]
fn a_backlog_is_counted_in_the_store_beyond_what_its_owner_has_read() {
    let mut fleet = Fleet::new();
    fleet.send_all(vec![tell("k", &[Step::Wait(4 * S)]); 1_000], 1_000);
    fleet.world.run_for(10 * S);
    let read = fleet.metric(1, "messages_waiting");
    assert!((1.0..500.0).contains(&read), "{read}");
    let status = fleet.status(1);
    assert_eq!((&status["backlog"], &status["is_backlog_counted"]), (&json!(998), &json!(true)));
    assert_eq!(fleet.store.inspect(Tables::pending_messages), 998);
}

#[test]
fn scraping_asks_the_store_nothing_even_in_a_backlog() {
    let [unwatched, scraped] = [0, 3].map(|scrapes_a_second| {
        let mut fleet = Fleet::new();
        fleet.send_all(vec![tell("k", &[Step::Wait(4 * S)]); 1_000], 1_000);
        for _ in 0..20 {
            fleet.world.run_for(S);
            (0..scrapes_a_second).for_each(|_| assert!(fleet.metric(1, "messages_waiting") > 0.0));
        }
        fleet.store.usage().queries
    });
    assert_eq!(scraped, unwatched);
}

#[test]
fn slow_commits_are_blamed_on_the_store_also_for_late_messages() {
    let mut fleet = Fleet::new();
    fleet.send_all(vec![tell("k", &[Step::Wait(S)]); 60], 100);
    fleet.store.set_fault(Some(StoreFault::Slow(3 * S)));
    fleet.world.run_for(45 * S);
    assert!(fleet.problem(1, "durable_store_slow").unwrap().contains("the store takes 3.0s for a commit"));
    assert!(fleet.problem(1, "durable_messages_late").unwrap().contains("the store's commits are slow"));
    fleet.store.set_fault(None);
    fleet.world.run_for(30 * S);
    assert_eq!(fleet.problem(1, "durable_store_slow"), None);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_key_with_four_thousand_requests_a_second_is_named() {
    let mut fleet = Fleet::new();
    let mut has_been_named = false;
    for tenth in 0..70 {
        if tenth < 28 {
            drop(fleet.spawn(|texts| async move {
                let key = |number| if number < 400 { "hot".to_owned() } else { format!("{tenth} {number}") };
                join_all((0..410).map(async |number| texts.ask(&key(number), Vec::new(), 9 * S).await.unwrap())).await
            }));
        }
        fleet.world.run_for(100 * MS);
        has_been_named |= fleet.status(1)["busiest_keys"][0]["key"] == "hot";
    }
    assert!(has_been_named && fleet.problem(1, "durable_key_hot").unwrap().contains("the key \"hot\" gets"));
    assert!(fleet.metric(1, "requests_total") >= 28.0 * 410.0);
}

#[test]
fn the_debug_log_follows_a_fence_a_repeated_commit_and_an_answer_from_a_receipt() {
    let (log, _guard) = Log::capture_at(tracing::Level::DEBUG);
    let mut fleet = Fleet::new();
    fleet.store.set_fault(Some(StoreFault::LostReplies { one_in: 2 }));
    for _repeat in 0..8 {
        assert_eq!(fleet.ask_with_id("k", Some("id"), &[append("x")]).unwrap(), 1);
    }
    let text = log.text();
    for event in ["a shard is fenced", "a commit is repeated", "a request is answered from its receipt"] {
        let line = text.lines().find(|line| line.contains(event)).unwrap_or_else(|| panic!("no {event:?}"));
        assert!(["group=\"texts\"", "shard=", "token="].iter().all(|field| line.contains(field)), "{line}");
    }
}

#[test]
fn the_layers_metrics_are_on_the_page_and_every_sample_is_still_in_the_table() {
    let mut fleet = Fleet::new();
    fleet.ask("k", &[append("x")]).unwrap();
    let metrics = fleet.world.cluster(1).metrics_now();
    assert!(metrics.page().contains("cluster_durable_handler_runs_total{"));
    for sample in metrics.samples() {
        assert!(cluster_manager::metrics::TABLE.iter().any(|known| sample.name.starts_with(known.name)), "{sample:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_locked_table_is_blamed_on_the_store_and_on_no_message_or_key() {
    let mut fleet = Fleet::without_servers(SHARDS, MS, Abilities::All);
    let is_locked = Arc::new(AtomicBool::new(false));
    fleet
        .start_on(1, Texts::<1>, SHARDS, Arc::new(Wrapper(Locked(fleet.store.pool(4), Arc::clone(&is_locked)))))
        .unwrap();
    fleet.ask("cached", &[append("x")]).unwrap();
    is_locked.store(true, Ordering::Relaxed);
    fleet.ask("cached", &[tell("k", &[append("y")])]).unwrap();
    for _ in 0..40 {
        drop(fleet.begin("not cached", &[]));
        fleet.ask("cached", &[append("x")]).unwrap();
        fleet.world.run_for(6 * S);
        assert!(fleet.problem(1, "durable_store_fails").unwrap().contains("its locks"));
        assert_eq!(["durable_message_fails", "durable_key_fails"].map(|kind| fleet.problem(1, kind)), [None, None]);
    }
    is_locked.store(false, Ordering::Relaxed);
    fleet.drain_to(0, 70 * S);
    assert_eq!(fleet.text("k"), "y");
}

#[test]
fn a_search_by_state_looks_at_one_page_of_keys_and_says_where_to_go_on() {
    let mut fleet = Fleet::new();
    fleet.send_all((100..220).map(|key| tell(key, &[append(if key % 55 == 0 { "odd" } else { "usual" })])), 200);
    fleet.drain_to(0, 10 * S);
    let wanted = ("state", r#""odd""#);
    assert_eq!(fleet.call(1, "keys", &[wanted]).unwrap(), json!({ "keys": ["110", "165"], "next": "199" }));
    assert_eq!(fleet.call(1, "keys", &[wanted, ("limit", "3")]).unwrap(), json!({ "keys": [], "next": "102" }));
    assert!(matches!(fleet.call(1, "keys", &[("state", "odd")]), Err(LayerError::Invalid(_))));
}

#[test]
fn a_failing_store_comes_before_an_earlier_problem_and_leaves_the_backlog_uncounted() {
    let mut fleet = Fleet::new();
    fleet.stick(&["k"], &[]);
    fleet.store.set_fault(Some(StoreFault::Down));
    for pause in [S, 30 * S] {
        fleet.world.run_for(pause);
        assert_eq!(fleet.health(1).diagnose()[0].kind.as_str(), "durable_store_fails");
        assert_eq!(fleet.status(1)["is_backlog_counted"], false);
    }
    fleet.store.set_fault(None);
    fleet.world.run_for(60 * S);
    assert_eq!(fleet.problem(1, "durable_store_fails"), None);
    assert_eq!(fleet.status(1)["is_backlog_counted"], true);
}

#[test]
fn a_warning_comes_after_what_keeps_its_node_unready() {
    let mut fleet = Fleet::new();
    fleet.ask("k", &[require("+")]).unwrap_err();
    let cluster = fleet.world.cluster(1).clone();
    fleet.world.block_on(cluster.this_node().set_healthy(false));
    assert_eq!(fleet.health(1).diagnose()[0].kind.as_str(), "application_unhealthy");
}

#[test]
fn the_history_has_the_errors_of_the_last_five_minutes_and_no_rejection() {
    let mut fleet = Fleet::new();
    for step in [require("+"), Step::Panic, Step::Reject] {
        fleet.ask("k", &[step]).unwrap_err();
    }
    for (pause, errors) in [(290 * S, 2), (20 * S, 0)] {
        fleet.world.run_for(pause);
        let history = fleet.status(1)["history"]["request_errors_per_second"].take();
        let rates: Vec<f64> = serde_json::from_value(history).unwrap();
        assert_eq!((5.0 * rates.iter().sum::<f64>()).round() as u32, errors);
    }
}
