//! The files that the released versions wrote and read, kept in `dev/stored`, open whole.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_manager::config::Readiness;
use cluster_manager::failure::breaker::BreakerConfig;
use cluster_manager::failure::{BackoffConfig, Jitter};
use cluster_manager::internal::StateFile;
use cluster_manager::internal::state_file::{Loaded, Remembered};
use cluster_manager::pool::Role;
use cluster_manager::pool::identity::Validity;
use cluster_manager::pool::peer::Overflow;
use cluster_manager::pool::transport::{Congestion, OverTcp};
use cluster_manager::{ClusterConfig, NodeId, Pki, Roster, Token, TokenSource};
use cluster_pool::identity::Tokens;
use cluster_types::Features;

/// Those that have frozen every kind of file. Later ones keep only what they add.
const RELEASES: [&str; 3] = ["0.1", "0.2.0", "0.3.0"];

/// An hour after the latest certificates were issued. The earlier ones are still valid.
const THEN: u64 = 1_798_422_857;

fn stored(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/stored").join(release)
}

/// Opening may change a file, so the tests work on a copy.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in from.read_dir().expect("a directory").map(|entry| entry.expect("an entry")) {
        match entry.path() {
            dir if dir.is_dir() => copy(&dir, &to.join(entry.file_name())),
            file => drop(std::fs::copy(file, to.join(entry.file_name())).expect("copied")),
        }
    }
}

fn copy_of(release: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    copy(&stored(release), dir.path());
    dir
}

fn node(name: &str) -> NodeId {
    name.parse().expect("a name")
}

#[test]
fn state_files_open() {
    let at = |name, addr: &str| Remembered {
        node: node(name),
        addr: addr.parse().unwrap(),
        also_at: None,
        left: false,
        known_by_ms: None,
        features: Features::NONE,
    };
    let (first, second) = (at("db-1", "127.0.0.1:27101"), at("db-2", "127.0.0.1:27102"));
    let with_more = vec![
        Remembered { left: true, ..first.clone() },
        Remembered { also_at: "[::1]:27102".parse().ok(), ..second.clone() },
    ];
    let known = |member: &Remembered| Remembered { known_by_ms: Some(1_798_419_257_744), ..member.clone() };
    let with_times = with_more.iter().map(known).collect();
    for (release, peers) in [("0.1", vec![first, second]), ("0.2.0", with_more), ("0.3.0", with_times)] {
        let dir = copy_of(release);
        let file = StateFile::new(dir.path().join("state.json"), "prod".parse().unwrap(), node("db-3"));
        assert_eq!(file.load().unwrap(), Loaded::Peers(peers), "{release}");
    }
}

/// Of the two members, `db-2` had the application's features 0 and 5.
#[test]
fn a_state_file_of_0_10_0_has_the_features_of_its_members() {
    let dir = copy_of("0.10.0");
    let file = StateFile::new(dir.path().join("state.json"), "prod".parse().unwrap(), node("db-3"));
    let Loaded::Peers(peers) = file.load().unwrap() else { panic!("it was set aside") };
    let features = Vec::from_iter(peers.iter().map(|peer| (peer.node.as_str(), peer.features.application_bits())));
    assert_eq!(features, [("db-1", 0), ("db-2", 0b10_0001)]);
}

#[test]
fn directories_of_keys_open_and_their_authority_still_issues() {
    for release in RELEASES {
        let dir = copy_of(release);
        let pki = Pki::new(dir.path().join("pki"));
        assert_eq!(pki.cluster().unwrap().as_str(), "prod");
        for name in ["db-2", "db-3", "newcomer"] {
            let credentials = pki.load_or_issue(&node(name), THEN).unwrap();
            credentials.check(THEN).unwrap();
            assert_eq!(credentials.identity().uri(), format!("cluster://prod/{name}"));
        }
        for file in ["ca.crt", "ca.key", "db-2.crt", "db-2.key", "db-2.secret"] {
            let read = |dir: &Path| std::fs::read(dir.join("pki").join(file)).unwrap();
            assert!(read(dir.path()) == read(&stored(release)), "{file} of {release} was replaced");
        }
    }
}

#[test]
fn a_revoked_list_still_revokes_by_name_and_by_certificate() {
    let dir = copy_of("0.2.0");
    let pki = Pki::new(dir.path().join("pki"));
    let revoked = pki.revocations().unwrap();
    assert!(revoked.holds(&Role::Node(node("db-9"))));
    let client = |name| Role::Client(node(name));
    let holders = [(Role::Node(node("db-1")), false), (Role::Node(node("db-2")), true)];
    for (holder, is_accepted) in holders.into_iter().chain([(client("intern"), false), (client("ops"), true)]) {
        let credentials = pki.load(holder.clone()).unwrap();
        assert_eq!(revoked.covers(credentials.identity(), credentials.fingerprint()), !is_accepted, "{holder:?}");
    }
}

#[test]
fn a_revoked_list_of_0_3_also_revokes_by_key() {
    let dir = copy_of("0.3.0");
    let pki = Pki::new(dir.path().join("pki"));
    assert!(pki.revocations().unwrap().holds(&Role::Node(node("db-9"))));
    // A new certificate for the same key.
    pki.issue(Role::Client(node("laptop")), THEN).unwrap();
    let reports = pki.report(THEN).unwrap();
    let problems =
        reports.iter().filter_map(|report| Some((report.file.file_stem()?.to_str()?, report.problem.as_deref()?)));
    assert_eq!(Vec::from_iter(problems), ["db-1", "intern", "laptop"].map(|name| (name, "it is revoked")));
}

/// In `token-pki`, 0.3.0 has issued `db-2` from the first token of the file, and `ops` from the second.
#[test]
fn tokens_yield_the_same_authorities() {
    let dir = copy_of("0.3.0");
    let source = TokenSource::from_file(dir.path().join("token")).holder(&node("newcomer"));
    let tokens = source.tokens().unwrap();
    let fingerprints = std::fs::read_to_string(dir.path().join("token.fingerprints")).unwrap();
    assert_eq!(tokens.fingerprints(), Vec::from_iter(fingerprints.lines()));

    let pki = Pki::new(dir.path().join("token-pki"));
    let authorities = dir.path().join("token-pki/ca.crt");
    let newcomer = source.identity().unwrap();
    let is_trusted_both_ways = |tokens: &Tokens| {
        // This also replaces `ca.crt` by the authorities that this version derives.
        pki.issue_from_token(tokens, &newcomer, Validity::days(THEN, 1)).unwrap();
        let old_node = pki.check(Role::Node(node("db-2")), THEN);
        let old_client = pki.check(Role::Client(node("ops")), THEN);
        std::fs::copy(stored("0.3.0").join("token-pki/ca.crt"), &authorities).unwrap();
        let new_node = pki.check(newcomer.role.clone(), THEN);
        [old_node.is_ok(), old_client.is_ok(), new_node.is_ok()]
    };
    assert_eq!(is_trusted_both_ways(&tokens), [true; 3]);
    assert_eq!(is_trusted_both_ways(&tokens.first().clone().into()), [true, false, true]);
    assert_eq!(is_trusted_both_ways(&Token::generate().unwrap().into()), [false; 3]);
}

fn settings(release: &str) -> ClusterConfig {
    ClusterConfig::from_toml(&std::fs::read_to_string(stored(release).join("node.toml")).unwrap()).unwrap()
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[test]
fn every_setting_of_0_1_keeps_its_meaning() {
    for ClusterConfig { bind, advertise, metadata, swim, quic, pool, peers, .. } in RELEASES.map(settings) {
        assert_eq!((bind.to_string(), advertise), ("127.0.0.1:0".to_owned(), "127.0.0.1:9".parse().ok()));
        assert_eq!(metadata.value("role"), Some("db"));
        assert_eq!([swim.budget.pause(), swim.budget.period(), swim.budget.wake()], [7_000, 900, 400].map(ms));
        assert_eq!([swim.probe_timeout, swim.probe_timeout_min, swim.gossip_interval], [450, 35, 150].map(ms));
        assert_eq!([swim.sync_interval, swim.reap_after, quic.initial_rtt], [41_000, 7_200_000, 17].map(ms));
        assert_eq!([swim.gossip_fanout, swim.observers], [5, 7]);
        assert_eq!([pool.dial_timeout, pool.first_frame_timeout], [4_000, 6_000].map(ms));
        assert_eq!([pool.idle_timeout, pool.idle_check_interval], [540_000, 11_000].map(ms));
        assert_eq!([pool.dials_max, pool.handshakes_max, pool.streams_served_max], [21, 22, 230]);
        assert_eq!([pool.event_queue_len, pool.max_total, pool.max_per_peer, pool.max_per_client], [2_400, 250, 3, 5]);
        assert_eq!([peers.queue_len_max, peers.queue_bytes_max, peers.message_len_max], [310, 3_200_000, 340_000]);
        assert_eq!((peers.overflow, peers.requests_max), (Overflow::Refuse, 35));
        assert_eq!([peers.queue_age_max, peers.rest_after], [33_000, 36_000].map(ms));
        assert_eq!(peers.backoff, BackoffConfig::new(ms(37), ms(3_000), Jitter::Equal).unwrap());
        assert_eq!(peers.breaker, BreakerConfig::new(9, 0.75, ms(2_000), ms(39_000), 1).unwrap());
    }
}

#[test]
fn every_setting_that_0_2_added_keeps_its_meaning() {
    for release in &RELEASES[1..] {
        let ClusterConfig { advertise_also, expect, readiness, swim, quic, pool, peers, .. } = settings(release);
        assert_eq!((advertise_also, expect, readiness), ("[::1]:9".parse().ok(), Some(3), Readiness::Majority));
        assert_eq!((swim.lifelines, swim.death_grace), (false, ms(45)));
        assert_eq!(
            (quic.congestion, quic.tcp, quic.mtu_max, quic.threads),
            (Congestion::Bbr, OverTcp::Never, 1_400, 1)
        );
        assert_eq!([quic.stream_window, quic.bulk_window], [3 << 20, 24 << 20]);
        assert_eq!((quic.segmentation_offload, quic.key_log), (false, true));
        assert_eq!((pool.max_bulk_per_peer, pool.certificate_grace), (6, ms(26 * 60_000)));
        assert_eq!([peers.in_flight_len_max, peers.in_flight_bytes_max], [380, 2 << 20]);
    }
}

#[test]
#[cfg(feature = "qlog")]
fn the_setting_qlog_keeps_its_meaning() {
    assert_eq!(ClusterConfig::from_toml("[links]\nqlog = \".\"").unwrap().quic.qlog, Some(".".into()));
}

#[test]
fn every_setting_that_0_3_added_keeps_its_meaning() {
    let ClusterConfig { roster, trust_kernel, swim, pool, .. } = settings("0.3.0");
    assert_eq!(roster, Some(Roster::new(["db-1", "db-2", "db-3"]).unwrap()));
    assert!(trust_kernel);
    assert!(swim.go_on_alone);
    assert_eq!(pool.open_streams_max, 2_700);
}

#[test]
fn every_setting_that_0_4_added_keeps_its_meaning() {
    let ClusterConfig { peers, .. } = settings("0.4.0");
    assert_eq!([peers.request_bytes_max, peers.queue_reserve_bytes], [5 << 20, 7 << 20]);
}
