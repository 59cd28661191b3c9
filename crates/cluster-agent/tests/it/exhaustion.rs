//! An agent without free descriptors, or with hardly any CPU time: it keeps running, reports the problem, and recovers.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use outside_tools::wait;
use rustix::process::Signal;

use crate::admin::get;
use crate::agent::{Site, TIMEOUT, checked, cluster, cluster_command_by, text};

/// The agent's descriptor limit: it needs about thirty, and the rest are fewer than its admin server admits
/// connections.
const DESCRIPTORS: &str = "48";

#[test]
fn an_agent_without_descriptors_lives_says_so_and_recovers() {
    let site = Site::new("prod");
    let mut first = site.agent("n1", &[]);
    let state = site.dir.path().join("n2.json");
    let limited = format!("ulimit -n {DESCRIPTORS} && exec \"$0\" \"$@\"");
    let limited = cluster_command_by("sh", &["-c", &limited]);
    let state = state.to_str().expect("a path");
    let args = ["--join", &first.bind.clone(), "--admin", "127.0.0.1:0", "--state", state];
    let mut second = site.spawn_with(limited, "n2", "127.0.0.1:0", &args).ready();
    second.until_event("joined", "n1");
    first.until_event("link_up", "n2");
    let admin = second.admin.clone().expect("an admin address");

    // Silent connections are closed after five seconds, so new ones keep arriving until the agent reports the problem.
    let held: Vec<TcpStream> = (0..200).map(|_| TcpStream::connect(&admin).expect("the system queues it")).collect();
    second.until_error("cannot accept connections");
    // It cannot read its keys, either, so the previous ones stay in use.
    second.signal(Signal::HUP);
    second.until_error("the previous ones stay in use");

    // Membership keeps working: a new member joins, and both see each other.
    let third = site.agent("n3", &["--join", &first.bind.clone()]);
    second.until_event("joined", "n3");
    second.until_event("link_up", "n3");
    let mut third = third;
    third.until_event("link_up", "n2");

    drop(held);
    let members = wait::until_blocking(TIMEOUT, Duration::ZERO, || {
        let members = cluster(&["members", "--admin", &admin]);
        members.status.success().then(|| text(&members.stdout)).ok_or("it does not recover")
    });
    assert_eq!(members.lines().count(), 4, "{members}");
    second.signal(Signal::HUP);
    second.until_error("key and certificate were reloaded");
    for agent in [&mut first, &mut second, &mut third] {
        for event in ["failed", "suspected", "link_down"] {
            assert!(!agent.has_said(event), "{} said {event}: {:#?}", agent.name, agent.said);
        }
    }
    second.signal(Signal::TERM);
    assert_eq!(second.wait().0, Some(0));
    checked(
        3,
        "48 descriptors, all in use: said, nobody suspected, a newcomer linked; answers and reads its keys afterwards",
    );
}

/// A control group limited to a fifth of a CPU. Removed on drop, when its processes must have ended.
struct Quota(PathBuf);

impl Quota {
    /// `None` if this user may not create control groups.
    fn new() -> Option<Self> {
        let name = format!("cluster-test-{}", std::process::id());
        let [new, old] = ["/sys/fs/cgroup", "/sys/fs/cgroup/cpu"].map(|root| Path::new(root).join(&name));
        let group = [new, old].into_iter().find(|group| {
            // A directory outside the control group file system stays empty.
            let is_group = std::fs::create_dir(group).is_ok() && group.join("cgroup.procs").exists();
            let is_limited = is_group
                && [("cpu.max", "20000 100000"), ("cpu.cfs_quota_us", "20000")]
                    .iter()
                    .any(|(file, quota)| std::fs::write(group.join(file), quota).is_ok());
            if !is_limited {
                let _ = std::fs::remove_dir(group);
            }
            is_limited
        });
        group.map(Self)
    }

    fn hold(&self, process: u32) {
        std::fs::write(self.0.join("cgroup.procs"), process.to_string()).expect("it can be moved there");
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // A group that remains does no harm.
        let _ = std::fs::remove_dir(&self.0);
    }
}

#[test]
#[ignore = "takes 20 s, and a user who may make control groups: cargo xtask integration quota"]
fn an_agent_that_a_quota_of_cpu_holds_up_lives_and_says_so() {
    let Some(quota) = Quota::new() else {
        return checked(0, "no control group can be made here: nothing was tried");
    };
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &["--admin", "127.0.0.1:0"]);
    quota.hold(agents[1].id());
    let admin = agents[1].admin.clone().expect("an admin address");
    // Constant requests, which need more CPU time than the quota allows.
    let told = wait::until_blocking(TIMEOUT, Duration::ZERO, || {
        assert_eq!(get(&admin, "/metrics").0, 200);
        let health = get(&admin, "/healthz").1;
        if health.contains("a CPU quota throttled this process for") { Ok(health) } else { Err(health) }
    });
    for agent in &mut agents {
        for event in ["failed", "suspected", "link_down"] {
            assert!(!agent.has_said(event), "{} said {event} ({told}): {:#?}", agent.name, agent.said);
        }
    }
    for agent in agents {
        agent.signal(Signal::TERM);
        assert_eq!(agent.wait().0, Some(0));
    }
    checked(3, "a fifth of a CPU for one that needs more: said, nobody suspected");
}
