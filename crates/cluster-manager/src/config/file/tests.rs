//! Valid files, and the errors for invalid ones.

use super::*;
use proptest::prelude::*;

fn error(text: &str) -> String {
    ClusterConfig::from_toml(text).expect_err(text).to_string()
}

#[test]
fn a_file_says_what_differs_from_its_profile() {
    let config = ClusterConfig::from_toml(
        r#"
            profile = "wan"
            bind = "127.0.0.1:7946"
            advertise = "192.0.2.7:7946"
            expect = 3
            readiness = "majority"
            meta = { zone = "a" }
            [membership]
            pause = "20s"
            gossip_fanout = 4
            [links]
            initial_rtt = "80ms"
            [pool]
            idle_timeout = "2m"
            [peers]
            overflow = "refuse"
            backoff = { initial = "1s", max = "10s" }
            breaker = { failures = 3, failure_rate = 0.5, cool_down = "1s", cool_down_max = "1m" }
            "#,
    );
    let config = config.unwrap();
    let wan = ClusterConfig::new(Profile::Wan);
    assert_eq!(config.swim.budget.pause(), Duration::from_secs(20));
    assert_eq!(config.swim.budget.period(), wan.swim.budget.period(), "the profile's stays");
    assert_eq!((config.swim.gossip_fanout, config.swim.observers), (4, wan.swim.observers));
    assert_eq!(config.quic.initial_rtt, Duration::from_millis(80));
    assert_eq!(config.pool.idle_timeout, Duration::from_secs(120));
    assert_eq!(config.peers.overflow, cluster_pool::peer::Overflow::Refuse);
    assert_eq!(config.metadata.value("zone"), Some("a"));
    assert_eq!(config.readiness, Readiness::Majority);
    assert_eq!((config.advertise, config.expect), ("192.0.2.7:7946".parse().ok(), Some(3)));
    assert!(ClusterConfig::from_toml("").is_ok(), "all defaults");
}

/// One MiB in each way that people write it.
#[test]
fn sizes_are_written_with_a_unit_or_as_bytes() {
    for size in ["1048576", "'1 MiB'", "'1MiB'", "'1024 KiB'", "'1048576'"] {
        let text =
            format!("[links]\nstream_window = {size}\n[peers]\nqueue_bytes_max = {size}\nmessage_len_max = {size}");
        let config = ClusterConfig::from_toml(&text).unwrap_or_else(|error| panic!("{size}: {error}"));
        let read = [config.quic.stream_window as usize, config.peers.queue_bytes_max, config.peers.message_len_max];
        assert_eq!(read, [1 << 20; 3], "{size}");
    }
}

/// Every key with invalid values: the message names section, key, value and rule.
#[test]
fn every_setting_out_of_range_is_named_with_what_is_allowed() {
    // Section, then key, then values.
    type Keys = &'static [(&'static str, &'static [&'static str])];
    let cases: &[(&str, Keys)] = &[
        (
            "membership",
            &[
                ("pause", &["'2 days'"]),
                ("period", &["'0s'", "'1ms'", "'25h'"]),
                ("wake", &["'0s'", "'25h'"]),
                ("probe_timeout", &["'0s'", "'2s'", "'11years'"]),
                ("probe_timeout_min", &["'501ms'"]),
                ("gossip_interval", &["'0s'", "'9ms'", "'11years'"]),
                ("gossip_fanout", &["0", "257"]),
                ("sync_interval", &["'0s'", "'11years'"]),
                ("observers", &["0", "257"]),
                ("reap_after", &["'62s'", "'11years'"]),
            ],
        ),
        (
            "links",
            &[
                ("initial_rtt", &["'999us'", "'11s'"]),
                ("stream_window", &["65535", "1073741825", "'8 GiB'"]),
                ("bulk_window", &["65535", "1073741825"]),
                ("mtu_max", &["1199", "65528"]),
                ("threads", &["257"]),
            ],
        ),
        (
            "pool",
            &[
                ("dial_timeout", &["'0s'", "'2years'"]),
                ("dials_max", &["0", "1048577"]),
                ("handshakes_max", &["0", "1048577"]),
                ("streams_served_max", &["0", "1048577"]),
                ("open_streams_max", &["0", "1048577"]),
                ("event_queue_len", &["0", "1048577"]),
                ("first_frame_timeout", &["'0s'", "'2years'"]),
                ("max_total", &["1048577"]),
                ("max_per_peer", &["0", "1048577"]),
                ("max_per_client", &["1048577"]),
                ("max_bulk_per_peer", &["1048577"]),
                ("idle_timeout", &["'0s'", "'2years'"]),
                ("idle_check_interval", &["'0s'", "'2years'"]),
                ("certificate_grace", &["'2years'"]),
            ],
        ),
        (
            "peers",
            &[
                ("queue_len_max", &["0", "1048577"]),
                ("queue_bytes_max", &["0"]),
                ("queue_age_max", &["'0s'", "'2years'"]),
                ("message_len_max", &["0", "1073741825"]),
                ("in_flight_len_max", &["0", "1048577"]),
                ("requests_max", &["0", "1048577"]),
                ("rest_after", &["'0s'", "'2years'"]),
                (
                    "backoff",
                    &[
                        "{ initial = '0s', max = '1s' }",
                        "{ initial = '2s', max = '1s' }",
                        "{ initial = '1s', max = '2days' }",
                    ],
                ),
                (
                    "breaker",
                    &[
                        "{ failures = 0, failure_rate = 0.5, cool_down = '1s', cool_down_max = '1s' }",
                        "{ failures = 1, failure_rate = 1.1, cool_down = '1s', cool_down_max = '1s' }",
                        "{ failures = 1, failure_rate = 0.5, cool_down = '0s', cool_down_max = '1s' }",
                        "{ failures = 1, failure_rate = 0.5, cool_down = '2s', cool_down_max = '1s' }",
                        "{ failures = 1, failure_rate = 0.5, cool_down = '2s', cool_down_max = '2days' }",
                    ],
                ),
            ],
        ),
    ];
    let mut told = String::new();
    for (heading, keys) in cases {
        for (key, values) in *keys {
            for value in *values {
                let text = error(&format!("[{heading}]\n{key} = {value}"));
                assert!(text.starts_with(&format!("[{heading}] ")), "{text}");
                told += &format!("{key} = {value}\n    {text}\n");
            }
        }
    }
    insta::assert_snapshot!(told);
}

/// Settings in which every key outside the sections, and one in each section, differs from its default.
fn customised(profile: &str) -> ClusterConfig {
    let keys = "bind = '10.0.0.1:1'\nadvertise = '10.0.0.2:2'\nadvertise_also = '[fd00::3]:3'\nexpect = 5\n\
        readiness = 'majority'\nroster = ['a']\ntrust_kernel = true\nmeta.role = 'store'\n\
        membership.lifelines = false\nlinks.threads = 2\npool.dials_max = 7\npeers.breaker.failures = 9";
    ClusterConfig::from_toml(&format!("profile = '{profile}'\n{keys}")).unwrap()
}

fn applied(mut config: ClusterConfig, text: &str) -> ClusterConfig {
    config.apply_toml(text).expect(text);
    config
}

#[test]
fn a_file_without_keys_changes_nothing() {
    for text in ["", "[meta]\n[membership]\n[links]\n[pool]\n[peers]"] {
        assert_eq!(format!("{:?}", applied(customised("wan"), text)), format!("{:?}", customised("wan")));
    }
}

#[test]
fn a_key_that_names_its_default_replaces_an_earlier_value() {
    let config = applied(customised("lan"), "trust_kernel = false\nmembership.lifelines = true");
    assert!(!config.trust_kernel && config.swim.lifelines);
}

#[test]
fn a_profile_sets_all_that_differs_between_profiles_and_nothing_else() {
    let mut config = customised("lan");
    for (name, profile) in [("wan", Profile::Wan), ("local", Profile::Local), ("lan", Profile::Lan)] {
        let text = format!("profile = '{name}'");
        let from_defaults = applied(ClusterConfig::new(Profile::Lan), &text);
        assert_eq!(format!("{from_defaults:?}"), format!("{:?}", ClusterConfig::new(profile)));
        config = applied(config, &text);
        assert_eq!(format!("{config:?}"), format!("{:?}", customised(name)));
        assert!(!config.swim.lifelines && config.quic.threads == 2);
    }
}

#[test]
fn keys_of_the_backoff_and_the_breaker_can_be_left_out() {
    for profile in ["lan", "wan", "local"] {
        let peers = |text| ClusterConfig::from_toml(&format!("profile = '{profile}'\n{text}")).unwrap().peers;
        assert_eq!(peers("[peers.backoff]").backoff, peers("").backoff);
        assert_eq!(peers("[peers.breaker]").breaker, peers("").breaker);
        let expected = BackoffConfig::new(Duration::from_secs(1), Duration::from_secs(30), Jitter::Equal);
        assert_eq!(peers("[peers.backoff]\ninitial = '1s'").backoff, expected.unwrap());
    }
}

#[test]
fn invalid_settings_are_reported_with_their_line() {
    insta::assert_snapshot!(
        [
            "[membership]\npaus = '1s'",
            "[pool]\ndials_max = -1",
            "[pool]\ndials_max = 'many'",
            "[peers]\nqueue_bytes_max = '5 pounds'",
            "[peers]\nqueue_bytes_max = -1",
            "[peers]\noverflow = 'explode'",
            "[peers.backoff]\ninital = '1s'",
            "[membership]\npause = '5 parsecs'",
            "profile = 'moon'",
            "bind = 'here'",
            "meta = { '' = 'x' }",
            "nonsense",
        ]
        .map(error)
        .join("\n\n")
    );
}

proptest! {
    /// Any numbers and spans in a file give either a configuration or an error. A configuration that passes can be
    /// used.
    #[test]
    fn no_number_makes_it_panic(
        count in any::<i64>(),
        seconds in any::<u64>(),
        key in 0usize..8,
    ) {
        let keys = [
            ("membership", "observers"), ("membership", "gossip_fanout"), ("pool", "dials_max"), ("pool", "event_queue_len"),
            ("peers", "queue_len_max"), ("peers", "requests_max"), ("peers", "queue_bytes_max"), ("pool", "max_total"),
        ];
        let spans = [
            ("membership", "pause"), ("membership", "period"), ("membership", "wake"), ("membership", "reap_after"),
            ("pool", "dial_timeout"), ("peers", "queue_age_max"), ("links", "initial_rtt"), ("membership", "probe_timeout"),
        ];
        let ((a, b), (c, d)) = (keys[key], spans[key]);
        for text in [format!("[{a}]\n{b} = {count}"), format!("[{c}]\n{d} = '{seconds}s'")] {
            if let Ok(config) = ClusterConfig::from_toml(&text) {
                prop_assert!(config.swim.budget.total() <= Duration::from_secs(3 * 24 * 60 * 60));
                // A configuration that passes can be used.
                let own = cluster_types::Claim::alive(
                    "a".parse().unwrap(),
                    cluster_types::Life::from_raw(1),
                    cluster_types::Incarnation::from_raw(1),
                    "127.0.0.1:1".parse().unwrap(),
                );
                let (cluster, now) = ("test".parse().unwrap(), cluster_types::Instant::ORIGIN);
                let mut swim = cluster_gossip::Swim::new(
                    config.swim, &cluster, own, config.metadata, 1, cluster_types::Seed::new(1), now,
                );
                swim.handle_timeout(now + Duration::from_secs(1));
            }
        }
    }
}

#[test]
fn an_advertised_address_takes_the_bound_port_and_is_refused_without_one() {
    let config = ClusterConfig::from_toml("bind = '0.0.0.0:7000'\nadvertise = '192.0.2.7'").unwrap();
    assert_eq!(config.advertise, Some(([192, 0, 2, 7], 7000).into()));
    let error = ClusterConfig::from_toml("bind = '0.0.0.0:0'\nadvertise = '192.0.2.7'").unwrap_err();
    assert!(display_chain(&error).contains("needs a port"), "{error}");
}
