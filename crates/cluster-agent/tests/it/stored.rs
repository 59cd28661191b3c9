//! What the released agents wrote and read, kept in `dev/stored`, still means the same.

mod settings;

use std::collections::BTreeMap;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use cluster_manager::{Cluster, HandlerError, NodeId, Pki, Profile};
use cluster_shards::{Service, Shard, Shards};
use serde::Deserialize;

use crate::agent::{Site, TIMEOUT, cluster, text, within};
use crate::shards::Ping;

/// The weights of the servers `s1` to `s4` in `shard_owners.txt`.
pub(crate) const WEIGHTS: [u32; 4] = [1, 1, 2, 2];

fn stored(release: &str, file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/stored").join(release).join(file)
}

fn lines_of(release: &str, file: &str) -> Vec<String> {
    let text = std::fs::read_to_string(stored(release, file)).expect(file);
    assert!(!text.is_empty(), "{file} is empty");
    text.lines().map(str::to_owned).collect()
}

/// The owner of each shard of the group `counts`.
pub(crate) fn shard_owners() -> Vec<String> {
    lines_of("0.4.0", "shard_owners.txt")
}

/// Stores hold their data by shard.
#[tokio::test]
async fn keys_keep_their_shards() {
    let authority = Cluster::local_authority("prod").expect("an authority");
    let cluster = Cluster::local("a", &authority).start().await.expect("it starts");
    for line in lines_of("0.4.0", "shard_of.jsonl") {
        let KeysOfGroup { count, shards } = serde_json::from_str(&line).expect(&line);
        let group = Shards::<Ping>::new(&cluster, &format!("of-{count}"), count).expect("a group");
        for (key, shard) in shards {
            assert_eq!(group.shard_of(&key), shard, "{key:?} among {count} shards");
        }
    }
}

#[derive(Deserialize)]
struct KeysOfGroup {
    count: u32,
    shards: BTreeMap<String, u32>,
}

/// Versions that disagreed would pass shards to and fro.
#[test]
fn shards_keep_their_owners() {
    let site = Site::new("prod");
    let voter = site.agent("v1", &["--roster=v1", "--profile=local"]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let owners = shard_owners();
    let count = u32::try_from(owners.len()).expect("a small number");
    let mut servers = Vec::new();
    for (number, weight) in (1..).zip(WEIGHTS) {
        let name = NodeId::new(&format!("s{number}")).expect("a name");
        let now = UNIX_EPOCH.elapsed().expect("a time").as_secs();
        let credentials = Pki::new(site.pki()).load_or_issue(&name, now).expect("a certificate");
        let builder = Cluster::builder(credentials, Profile::Local).bind(([127, 0, 0, 1], 0).into());
        let cluster = runtime.block_on(builder.seeds([&voter.bind]).start()).expect("it starts");
        let group = Shards::new(&cluster, "counts", count).expect("a group");
        group.serve(Stateless, weight).expect("it serves");
        servers.push((cluster, group));
    }
    let (_, group) = &servers[0];
    let owner_of = |shard| {
        let key = (0..u32::MAX).map(|n| format!("key-{n}")).find(|key| group.shard_of(key) == shard)?;
        Some(group.owner(&key)?.to_string())
    };
    within(TIMEOUT, || {
        let found: Vec<String> = (0..count).map(|shard| owner_of(shard).unwrap_or_default()).collect();
        if found == owners { Ok(()) } else { Err(format!("the owners are {found:?}")) }
    });
}

struct Stateless;

impl Service for Stateless {
    type Request = Ping;
    type State = ();

    async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<(), HandlerError> {
        Ok(())
    }

    async fn handle(&self, _: &Shard, (): &mut (), _: Ping) -> Result<(), HandlerError> {
        Ok(())
    }
}

/// The tokens of that voter were decades ahead of the clock, so only its file can keep them rising.
#[test]
fn a_voter_that_0_4_0_has_recovered_goes_on_above_its_tokens() {
    // The agent dials the members in its file, so they get a port that this test owns, and that never answers.
    let port = outside_tools::free_port().expect("a port");
    let _udp = UdpSocket::bind(("127.0.0.1", port)).expect("it is free");
    let _tcp = TcpListener::bind(("127.0.0.1", port)).expect("it is free");
    let mut state = lines_of("0.4.0", "state-recovered.json").join("\n");
    for former in [27101, 27102, 27103] {
        state = state.replace(&format!("127.0.0.1:{former}"), &format!("127.0.0.1:{port}"));
    }
    let site = Site::new("prod");
    let file = site.dir.path().join("state.json");
    std::fs::write(&file, state).expect("written");
    let voter =
        site.agent("db-3", &["--roster=db-3", "--admin=127.0.0.1:0", "--state", file.to_str().expect("a path")]);
    let admin = voter.admin.as_deref().expect("an admin address");
    let job = cluster(&["lock", "job", "--timeout=30s", "--admin", admin, "--", "printenv", "CLUSTER_LOCK_TOKEN"]);
    assert!(text(&job.stdout).trim().parse().is_ok_and(|token: u64| token > 4_000_000_000_000_001), "{job:?}");
}
