//! A real Prometheus scrapes nodes in trouble. The alerts of shards and durable state are in `durable/alerts.rs`, and
//! those for killed members and voters in `deploy/check.sh`.

use std::time::{Duration, UNIX_EPOCH};

use cluster_admin::{Admin, Role};
use cluster_manager::pool::transport::LinkClass;
use cluster_manager::{Channel, Cluster, Message, Pki, message_fn, pool, request_fn};
use outside_tools::skip_without;
use rustix::process::Signal;
use serde_json::Value;

use crate::agent::{Agent, Site, TIMEOUT, rest, within};
use crate::prometheus::{Prometheus, RULES};

const ADMIN: [&str; 2] = ["--admin", "127.0.0.1:0"];
const DAY: Duration = Duration::from_secs(86_400);

/// Waits until each target has been scraped a few times, and checks that no alert is pending or fires.
fn scraping_healthy(targets: &[String]) -> Prometheus {
    let prometheus = Prometheus::start(RULES, targets);
    let all_are_scraped = format!("count(count_over_time(cluster_live[1m]) > 2) == {}", targets.len());
    within(TIMEOUT, || prometheus.finds(&all_are_scraped));
    within(TIMEOUT, || match prometheus.query("ALERTS")?.as_slice() {
        [] => Ok(()),
        alerts => Err(Value::from(alerts).to_string()),
    });
    prometheus
}

fn targets(agents: &[Agent]) -> Vec<String> {
    agents.iter().map(|agent| agent.admin.clone().unwrap()).collect()
}

/// Each has to fire once, since some end before others begin. A silent link lasts for half of the time allowed.
fn until_all_have_fired(prometheus: &Prometheus, alerts: &[&str], mut trouble: impl FnMut()) {
    let mut silent = alerts.to_vec();
    within(2 * TIMEOUT, || {
        trouble();
        silent.retain(|alert| prometheus.fires(alert).is_err());
        if silent.is_empty() { Ok(()) } else { Err(format!("{silent:?} did not fire")) }
    });
}

#[test]
fn handlers_that_hang_or_panic_expired_messages_and_malformed_gossip_raise_their_alerts() {
    const HANGS: Channel = Channel(10);
    const PANICS: Channel = Channel(11);
    skip_without!(PROMETHEUS);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let authority = Cluster::local_authority("prod").unwrap();
    let [a, b] = ["a", "b"].map(|name| runtime.block_on(Cluster::local(name, &authority).start()).unwrap());
    runtime.block_on(b.join([a.local_addr()])).unwrap();
    b.router().on_message(HANGS, message_fn(|_, _| std::future::pending())).unwrap();
    b.router().on_request(PANICS, request_fn(|_, _| async { panic!("on purpose") })).unwrap();
    let admins = [&a, &b].map(|node| {
        runtime.block_on(Admin::builder().loopback("127.0.0.1:0".parse().unwrap(), Role::Read).start(node)).unwrap()
    });
    let prometheus = scraping_healthy(&admins.each_ref().map(|admin| admin.addresses().remove(0)));

    drop(runtime.block_on(a.send(b.node(), Message::new(HANGS, ""))).unwrap());
    runtime.block_on(a.request(b.node(), PANICS, "", TIMEOUT)).unwrap_err();
    b.links().of_class(LinkClass::Control)[0].send_datagram("?").unwrap();
    let alerts = ["ClusterCallsStuck", "ClusterHandlerPanicked", "ClusterFalseClaims", "ClusterMessagesLost"];
    until_all_have_fired(&prometheus, &alerts, || {
        drop(runtime.block_on(a.send(b.node(), Message::new(HANGS, "").with_time_to_live(Duration::ZERO))));
    });
}

#[tokio::test]
async fn nodes_that_have_not_met_an_old_certificate_and_no_node_at_all_raise_their_alerts() {
    skip_without!(PROMETHEUS);
    let site = Site::new("prod");
    let (pki, issued) = (Pki::new(site.pki()), UNIX_EPOCH.elapsed().unwrap() - 99 * DAY);
    for name in ["n1", "n2"] {
        pki.issue_for(pool::Role::Node(name.parse().unwrap()), issued.as_secs(), 100 * DAY).unwrap();
    }
    // With it, an agent would renew its own certificate.
    std::fs::remove_file(site.pki().join("ca.key")).unwrap();
    let agents = ["n1", "n2"].map(|name| site.agent(name, &[&ADMIN[..], &["--expect", "2"]].concat()));
    let prometheus = Prometheus::start(RULES, &targets(&agents));
    let of_members = ["ClusterSplit", "ClusterNodeNotReady", "ClusterWithoutMajority"];
    let of_certificates = ["ClusterCertificateExpires", "ClusterCertificateNotRenewed"];
    until_all_have_fired(&prometheus, &[&of_members[..], &of_certificates].concat(), || ());

    within(TIMEOUT, || prometheus.finds("absent(ALERTS{alertname='ClusterNotSeen'})"));
    drop(agents);
    within(TIMEOUT, || prometheus.fires("ClusterNotSeen"));
}

/// Its local health delays its verdicts, so it still wants the links when they time out.
#[tokio::test]
async fn a_starved_node_whose_members_hang_raises_the_alerts_for_its_local_health_and_its_links() {
    skip_without!(PROMETHEUS);
    let site = Site::new("prod");
    let agents = site.cluster(3, &ADMIN);
    let prometheus = scraping_healthy(&targets(&agents[..1]));
    agents[1..].iter().for_each(|agent| agent.signal(Signal::STOP));
    until_all_have_fired(&prometheus, &["ClusterNodeOverloaded"], || {
        agents[0].signal(Signal::STOP);
        rest(Duration::from_millis(500));
        agents[0].signal(Signal::CONT);
    });
    until_all_have_fired(&prometheus, &["ClusterLinksDown"], || ());
}
