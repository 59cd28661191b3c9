//! Start, join, members, events, metadata, links and shutdown; and a dropped handle leaves nothing behind.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use cluster_manager::shutdown::Phase;
use cluster_manager::{
    Authority, Cluster, Delivery, Event, EventKind, JoinError, MemberTable, Metadata, StartError, State, Subscription,
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

fn authority() -> Authority {
    Cluster::local_authority("test").expect("an authority")
}

async fn start(name: &str, authority: &Authority) -> Cluster {
    Cluster::local(name, authority).start().await.expect("it starts")
}

/// Waits for the first event that matches `wanted`.
pub(crate) async fn until(
    events: &mut Subscription<MemberTable, Event>,
    what: &str,
    wanted: impl Fn(&EventKind) -> bool,
) {
    let find = async {
        loop {
            match events.recv().await {
                Some(Delivery::Event { event, .. }) if wanted(&event.kind) => return,
                Some(_) => {}
                None => panic!("the events ended before {what}"),
            }
        }
    };
    tokio::time::timeout(TIMEOUT, find).await.unwrap_or_else(|_| panic!("no {what}"));
}

pub(crate) fn about<'a>(event: &'a str, node: &'a str) -> impl Fn(&EventKind) -> bool + 'a {
    move |kind| kind.as_str() == event && kind.node().is_some_and(|n| n.as_str() == node)
}

async fn pair(authority: &Authority) -> (Cluster, Cluster) {
    let (a, b) = (start("a", authority).await, start("b", authority).await);
    let mut events = a.subscribe();
    let report = b.join([a.local_addr()]).await.expect("joined");
    assert_eq!(report.joined(), 1);
    until(&mut events, "b joined", about("joined", "b")).await;
    (a, b)
}

/// Uses the system's resolver: a name may have addresses that cannot all be dialled.
#[tokio::test]
async fn a_seed_may_be_a_name() {
    let authority = Cluster::local_authority("names").expect("an authority");
    let a = Cluster::local("a", &authority).start().await.expect("started");
    let b = Cluster::local("b", &authority).start().await.expect("started");
    let seed: cluster_manager::JoinSeed = format!("localhost:{}", a.local_addr().port()).parse().expect("a seed");
    let report = b.join([seed]).await.expect("joined");
    assert_eq!(report.joined(), 1, "{report:?}");
    let nowhere: cluster_manager::JoinSeed = "nowhere.invalid:7000".parse().expect("a seed");
    let error = b.join([nowhere]).await.expect_err("nobody is there").to_string();
    assert!(error.contains("nowhere.invalid:7000: the name cannot be resolved"), "{error}");
    a.shutdown(TIMEOUT).await;
    b.shutdown(TIMEOUT).await;
}

#[tokio::test]
async fn members_are_seen_from_both_sides_with_round_trips() {
    let (a, b) = pair(&authority()).await;
    for (seen_by, other) in [(&a, &b), (&b, &a)] {
        let members = seen_by.members();
        assert_eq!(members.iter().map(|m| m.node.as_str()).collect::<Vec<_>>(), ["a", "b"]);
        assert!(members.iter().all(|m| m.state == State::Alive));
        let info = seen_by.member(other.node().as_str()).expect("known");
        assert_eq!(info.addr, other.this_node().advertised_addr());
        assert!(info.rtt.is_some_and(|rtt| rtt > Duration::ZERO));
        assert_eq!(seen_by.member(seen_by.node().as_str()).and_then(|own| own.rtt), None);
    }
    assert!(a.member("nobody").is_none());
}

/// However late the application begins to read, it receives everything since the start as events, not only as a
/// snapshot.
#[tokio::test]
async fn the_first_event_is_not_missed_by_who_asks_from_the_start() {
    let authority = authority();
    let a = start("a", &authority).await;
    // A node with a discovery joins by itself, on a thread of its own: by the time the handle exists, everything has
    // happened.
    let found = cluster_manager::discovery::FixedDiscovery::new([a.local_addr()]);
    let mut starting = Box::pin(Cluster::local("b", &authority).discover(found).start_subscribed());
    let begun = std::future::poll_fn(|cx| std::task::Poll::Ready(starting.as_mut().poll(cx))).await;
    let probes =
        async || a.metrics().await.samples().iter().find(|s| s.name == "cluster_probes_total").map(|s| s.value);
    while probes().await < Some(1.0) {
        tokio::task::yield_now().await;
    }
    // The start may be complete after the first poll, if the node's thread was scheduled first.
    let started = if let std::task::Poll::Ready(started) = begun { started } else { starting.await };
    let (b, mut events) = started.expect("it starts");
    assert!(b.member("a").is_some(), "it has happened before anybody could ask");
    let mut first = true;
    let joined = |kind: &EventKind| about("joined", "a")(kind);
    loop {
        match tokio::time::timeout(TIMEOUT, events.recv()).await.expect("in time").expect("events") {
            Delivery::Snapshot { seq, state } => {
                assert!(first && seq == 0 && state.member("a").is_none(), "the beginning comes first");
                first = false;
            }
            Delivery::Event { event, .. } if joined(&event.kind) => break,
            other => assert!(matches!(other, Delivery::Event { .. }), "{other:?}"),
        }
    }
    // A subscriber that comes now finds it in the snapshot.
    let Some(Delivery::Snapshot { state, .. }) = b.subscribe().recv().await else { panic!("a snapshot comes first") };
    assert!(state.member("a").is_some());
}

#[tokio::test]
async fn metadata_reaches_the_others() {
    let (a, b) = pair(&authority()).await;
    let mut events = a.subscribe();
    let metadata = Metadata::new([("role".to_owned(), "db".to_owned())]).expect("short");
    b.set_metadata(metadata.clone()).await;
    until(&mut events, "b updated", about("updated", "b")).await;
    assert_eq!(a.member("b").expect("known").metadata, metadata);
}

/// Two parts of a program change one key each, at the same time.
#[tokio::test]
async fn changing_one_metadata_key_keeps_the_others() {
    let (a, b) = pair(&authority()).await;
    let own = |key: &str, value: Option<&str>| [(key.to_owned(), value.map(str::to_owned))];
    let mut events = a.subscribe();
    let (role, load) =
        tokio::join!(b.change_metadata(own("role", Some("db"))), b.change_metadata(own("load", Some("7"))));
    assert_eq!((role, load), (Ok(()), Ok(())));
    let both = |kind: &EventKind| matches!(kind, EventKind::Updated(member) if member.metadata.iter().count() == 2);
    until(&mut events, "both", both).await;
    b.change_metadata(own("load", None)).await.expect("taken");
    let one = |kind: &EventKind| matches!(kind, EventKind::Updated(member) if member.metadata.value("load").is_none());
    until(&mut events, "one of them", one).await;
    assert_eq!(a.member("b").expect("known").metadata.iter().collect::<Vec<_>>(), [("role", "db")]);
    let refused = b.change_metadata(own("", Some("x"))).await.expect_err("a value needs a key");
    assert_eq!(refused.to_string(), "a metadata key must not be empty");
}

#[tokio::test]
async fn a_broadcast_is_an_event_at_the_others_and_too_long_a_one_is_refused() {
    let (a, b) = pair(&authority()).await;
    let mut events = a.subscribe();
    b.broadcast("hello").await.expect("taken");
    until(
        &mut events,
        "the broadcast",
        |kind| matches!(kind, EventKind::Broadcast { node, payload } if node.as_str() == "b" && **payload == *b"hello"),
    )
    .await;
    let error = b.broadcast(vec![0; 201]).await.expect_err("too long");
    assert_eq!(error.to_string(), "the broadcast is 201 bytes long: at most 200 are allowed; send it as a message");
}

/// The application reports that it is unhealthy: the others publish that, and do not declare the node failed.
#[tokio::test]
async fn an_unhealthy_application_is_reported_by_the_other_members() {
    let (a, b) = pair(&authority()).await;
    let mut events = a.subscribe();
    b.this_node().set_healthy(false).await;
    until(&mut events, "the report", about("health_check_failed", "b")).await;
    assert_eq!(a.member("b").expect("known").state, State::Alive);
}

#[tokio::test]
async fn all_seeds_unreachable_is_an_error_that_names_each() {
    let a = start("a", &authority()).await;
    // Port 0 cannot be dialled at all; the node's own address answers, but is the node itself.
    let nowhere: SocketAddr = "127.0.0.9:0".parse().expect("an address");
    let error = a.join([nowhere, a.local_addr()]).await.expect_err("nobody is there");
    assert!(matches!(&error, JoinError::AllFailed { report } if report.seeds.len() == 2));
    let text = error.to_string();
    assert!(text.contains("127.0.0.9:0 cannot be dialled") && text.contains("it is this node's own address"), "{text}");
}

#[tokio::test]
async fn a_link_is_for_live_members_only() {
    let (a, b) = pair(&authority()).await;
    let link = a.link(b.node()).await.expect("a link");
    assert_eq!(link.node(), b.node());
    assert_eq!(a.link(b.node()).await.expect("the same").id(), link.id());
    let nobody = "nobody".parse().expect("a name");
    assert_eq!(a.link(&nobody).await.expect_err("unknown").to_string(), "nobody is not a live member of the cluster");
    // This node does not serve streams: they are refused, and nothing hangs.
    let mut stream = link.open_bi().await.expect("a stream");
    tokio::io::AsyncWriteExt::write_all(&mut stream.send, b"hello?").await.expect("written");
    let mut answer = Vec::new();
    let read = tokio::io::AsyncReadExt::read_to_end(&mut stream.recv, &mut answer);
    tokio::time::timeout(TIMEOUT, read).await.expect("answered").expect_err("reset");
}

#[tokio::test]
async fn shutdown_goes_through_its_phases_once() {
    let (a, b) = pair(&authority()).await;
    let (mut of_a, mut of_b) = (a.subscribe(), b.subscribe());
    let (first, second) = tokio::join!(b.shutdown(TIMEOUT), b.shutdown(TIMEOUT));
    assert_eq!(first, second, "the second call waits for the first");
    assert_eq!(first.phases.iter().map(|phase| phase.phase).collect::<Vec<_>>(), Phase::ALL);
    assert!(first.is_clean(), "{first}");
    assert_eq!(first.phases[0].acks, Some((1, 1)));
    until(&mut of_a, "b left", about("left", "b")).await;
    let ended = async { while of_b.recv().await.is_some() {} };
    tokio::time::timeout(TIMEOUT, ended).await.expect("the events of a node that is down end");
    assert!(b.members().is_empty());
    assert!(matches!(b.join([a.local_addr()]).await, Err(JoinError::ShuttingDown)));
    assert!(UdpSocket::bind(b.local_addr()).is_ok(), "the port is free again");
}

#[tokio::test]
async fn a_shutdown_without_any_time_still_closes_everything() {
    let (a, b) = pair(&authority()).await;
    let report = b.shutdown(Duration::ZERO).await;
    assert_eq!(report.phases.iter().map(|phase| phase.phase).collect::<Vec<_>>(), Phase::ALL);
    assert!(UdpSocket::bind(b.local_addr()).is_ok(), "the port is free");
    drop(a);
}

/// The names of this process's threads.
#[cfg(target_os = "linux")]
fn threads() -> Vec<String> {
    let tasks = std::fs::read_dir("/proc/self/task").expect("readable");
    let name = |task: std::io::Result<std::fs::DirEntry>| std::fs::read_to_string(task.ok()?.path().join("comm")).ok();
    tasks.filter_map(name).map(|name| name.trim().to_owned()).collect()
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_dropped_handle_leaves_the_cluster_and_frees_its_thread_and_socket() {
    let authority = authority();
    let a = start("a", &authority).await;
    let b = start("dropped", &authority).await;
    let mut events = a.subscribe();
    b.join([a.local_addr()]).await.expect("joined");
    until(&mut events, "joined", about("joined", "dropped")).await;
    let addr = b.local_addr();
    drop(b);
    until(&mut events, "left", about("left", "dropped")).await;
    let gone = async {
        while threads().iter().any(|name| name == "cluster dropped") || UdpSocket::bind(addr).is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, gone).await.expect("the thread ends and lets go of the port");
}

#[tokio::test]
async fn a_taken_name_ends_the_join_and_the_loser_announces_no_leave() {
    let authority = authority();
    let (a, b) = pair(&authority).await;
    let second = start("b", &authority).await;
    let mut events = a.subscribe();
    let joined =
        tokio::time::timeout(TIMEOUT, second.membership().join_retrying([a.local_addr()])).await.expect("it ends");
    assert!(matches!(joined, Err(JoinError::ShuttingDown)), "{joined:?}");
    assert_eq!(
        tokio::time::timeout(TIMEOUT, second.name_lost()).await.expect("it is told"),
        b.this_node().advertised_addr()
    );
    second.shutdown(TIMEOUT).await;
    b.shutdown(TIMEOUT).await;
    // The first event about "b" is that the node that held the name has left.
    until(&mut events, "left", |kind| kind.as_str() == "left").await;
}

#[tokio::test]
async fn an_open_stream_does_not_keep_a_node_from_closing() {
    let (a, b) = pair(&authority()).await;
    let link = a.link(b.node()).await.expect("a link");
    let stream = link.open_bi().await.expect("a stream");
    let report = a.shutdown(Duration::from_secs(1)).await;
    assert!(!report.is_clean(), "the stream was still open: {report}");
    assert!(UdpSocket::bind(a.local_addr()).is_ok(), "the port is free all the same");
    assert!(link.open_bi().await.is_err());
    drop(stream);
    let c = Cluster::local("c", &authority()).bind("0.0.0.0:0".parse().expect("an address")).start().await;
    assert!(matches!(c, Err(StartError::NotDialable { .. })), "{c:?}");
}

#[tokio::test]
async fn a_taken_port_has_the_io_error_in_its_chain_once() {
    let holder = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let addr = holder.local_addr().expect("an address");
    let error = Cluster::local("a", &authority()).bind(addr).start().await.expect_err("the port is taken");
    let chain = Vec::from_iter(std::iter::successors(Some(&error as &dyn std::error::Error), |&error| error.source()));
    let cause = chain.iter().find_map(|error| error.downcast_ref::<std::io::Error>()).expect("the system's error");
    assert_eq!(cause.kind(), std::io::ErrorKind::AddrInUse);
    // Not `in_words`, which would hide a repetition.
    let printed = Vec::from_iter(chain.iter().map(ToString::to_string)).join(": ");
    assert_eq!(printed.matches(&cause.to_string()).count(), 1, "{printed}");
    assert!(printed.starts_with(&format!("{addr} cannot be bound")) && printed.contains("choose another"), "{printed}");
}

#[tokio::test]
async fn a_start_that_fails_says_why_and_leaves_nothing() {
    let authority = authority();
    let a = start("a", &authority).await;
    let taken = Cluster::local("fails", &authority).bind(a.local_addr()).start().await.expect_err("the port is taken");
    assert!(matches!(taken, StartError::Bind(_)), "{taken}");
    let bad = Cluster::local("fails", &authority).configure(|config| config.swim.observers = 0).start().await;
    assert_eq!(
        bad.expect_err("nobody looks").to_string(),
        "[membership] observers = 0: it must be 1 to 256: each member needs an observer"
    );
    assert!(Cluster::local("not a name", &authority).start().await.is_err());
    #[cfg(target_os = "linux")]
    assert!(!threads().iter().any(|name| name == "cluster fails"));
}

#[tokio::test]
async fn closing_links_says_whether_there_were_any() {
    let (a, b) = pair(&authority()).await;
    let _lease = a.link(b.node()).await.expect("a link");
    assert!(!a.close_links(&"c".parse().expect("a name")));
    assert!(a.close_links(b.node()));
}

#[tokio::test]
async fn health_has_the_settings_and_the_certificate_of_the_node() {
    const DAY: Duration = Duration::from_secs(86_400);
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let validity = cluster_manager::pool::identity::Validity::days(now, 30);
    let credentials = authority().issue(&"a".parse().expect("a name"), validity).expect("issued");
    let builder = Cluster::builder(credentials, cluster_manager::Profile::Local).configure(|config| {
        config.bind = ([127, 0, 0, 1], 0).into();
        (config.expect, config.readiness) = (Some(3), cluster_manager::config::Readiness::Majority);
    });
    let health = builder.start().await.expect("it starts").health().await;
    assert_eq!((health.expected, health.readiness.to_string()), (Some(3), "majority".to_owned()));
    assert!(health.joining, "two members are missing");
    for span in [health.certificate_left, health.certificate_span] {
        assert!(span.is_some_and(|span| span.abs_diff(DAY * 30) <= DAY), "{span:?}");
    }
    assert!(health.outdated_lists.is_empty() && health.state_set_aside.is_none(), "{health:?}");
}

#[tokio::test]
async fn changes_of_the_view_begin_with_the_members_that_are_present() {
    let (a, b) = pair(&authority()).await;
    let change = tokio::time::timeout(TIMEOUT, a.view_changes().next()).await.expect("in time").expect("a change");
    assert_eq!((change.joined, change.view), (vec![a.node().clone(), b.node().clone()], a.membership().view().id));
}
