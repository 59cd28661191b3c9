//! The pool's settings, with their defaults and checks.
//!
//! The reference of the agent's settings is generated from the comments of the fields, so each ends with its default
//! and its range. A new field also needs a rule in [`PoolConfig::check`], and a key in the `config/file.rs` of
//! `cluster-manager`, which reads the settings file. A test of `cluster-agent` tries the stated default and range on
//! that parser, and compares `docs/reference/settings.md` with the comments. The stated defaults are thus those of a
//! node, which uses [`PoolConfig::new`] with a `max_total` of 1024. With `UPDATE_DOCS=1`, the test rewrites that page.

use std::time::Duration;

use cluster_failure::ConfigError;

/// Settings of a [`ConnectionPool`](super::ConnectionPool).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PoolConfig {
    /// How long a connection attempt may take, including its handshake. If it is too low, slow paths never connect; if
    /// it is too high, callers wait for dead peers.
    /// Default: `5s`. Range: above `0s`, up to `365d`.
    pub dial_timeout: Duration,
    /// How many outgoing handshakes may run at once, which limits their CPU time. Further ones wait. One that is
    /// unanswered after 1 s no longer counts.
    /// Default: `64`. Range: `1` to `1048576`.
    pub dials_max: usize,
    /// How many incoming handshakes may run at once; one address may have half of them. Further peers are refused, and
    /// retry. While 32 or more run, a peer must first prove its address, which costs it a round trip.
    /// Default: `256`. Range: `1` to `1048576`.
    pub handshakes_max: usize,
    /// How many incoming streams of one data link are served at once. Further ones wait in the transport. Streams that
    /// a router has passed to a handler do not count, nor do those that messages or small requests share.
    /// Default: `128`. Range: `1` to `1048576`.
    pub streams_served_max: usize,
    /// How many streams, streaming calls and gRPC calls one side of a link may have open. Further ones wait. Give all
    /// members the same value. A client has at most 100 on each connection.
    /// Default: `10000`. Range: `1` to `1048576`.
    pub open_streams_max: usize,
    /// How many datagrams and other events may wait for the pool's owner, which in a node is the membership loop.
    /// Further datagrams are dropped. The default holds a burst of gossip from all links.
    /// Default: `4096`. Range: `1` to `1048576`.
    pub event_queue_len: usize,
    /// A partly received request on a control link is dropped when no more of it arrives for this long. Allow several
    /// round trips, so that lost packets can be retransmitted.
    /// Default: `3s`. Range: above `0s`, up to `365d`.
    pub first_frame_timeout: Duration,
    /// How many data connections may be open with members, whichever side dialled them. Clients may have as many again.
    /// At the limit, a new one replaces the one of its kind that has been idle longest, or is refused if none is idle.
    /// The default is a node's; `PoolConfig::new` has 50.
    /// Default: `1024`. Range: `0` to `1048576`.
    pub max_total: usize,
    /// How many data connections may be open to one peer: the shared one, and those from
    /// [`open_new`](super::ConnectionPool::open_new).
    /// Default: `1`. Range: `1` to `1048576`.
    pub max_per_peer: usize,
    /// How many large transfers ([`open_bulk`](super::ConnectionPool::open_bulk)) may run with one peer. Each has a
    /// connection, in addition to `max_per_peer`.
    /// Default: `4`. Range: `0` to `1048576`.
    pub max_bulk_per_peer: usize,
    /// How many data connections one client may have. All processes that present the same certificate count as one
    /// client.
    /// Default: `32`. Range: `0` to `1048576`.
    pub max_per_client: usize,
    /// A data connection that has been unused for this long is closed. An open connection costs memory, and a new one a
    /// handshake.
    /// Default: `60s`. Range: above `0s`, up to `365d`.
    pub idle_timeout: Duration,
    /// How often the pool looks for idle connections.
    /// Default: `30s`. Range: above `0s`, up to `365d`.
    pub idle_check_interval: Duration,
    /// How long a link stays in use after the certificate of either side has expired, so that a late renewal causes no
    /// outage. The link is then closed, even if no new one can be made. If a node has issued the certificate to itself
    /// from a token, only control links are closed.
    /// Default: `1h`. Range: `0s` to `365d`.
    pub certificate_grace: Duration,
}

/// More than any process can have of anything. The comments of the fields and the texts in `check` repeat this number.
const COUNT_MAX: usize = 1 << 20;

/// Longer than any process waits for anything.
const SPAN_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

impl Default for PoolConfig {
    fn default() -> Self {
        Self {
            dial_timeout: Duration::from_secs(5),
            dials_max: 64,
            handshakes_max: 256,
            streams_served_max: 128,
            open_streams_max: 10_000,
            event_queue_len: 4_096,
            first_frame_timeout: Duration::from_secs(3),
            max_total: 50,
            max_per_peer: 1,
            max_per_client: 32,
            max_bulk_per_peer: 4,
            idle_timeout: Duration::from_secs(60),
            idle_check_interval: Duration::from_secs(30),
            certificate_grace: Duration::from_secs(3_600),
        }
    }
}

impl PoolConfig {
    /// The defaults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks that a pool can work with these settings.
    ///
    /// # Errors
    /// The first setting that cannot work, and why.
    pub fn check(&self) -> Result<(), ConfigError> {
        let counts = [
            ("dials_max", self.dials_max, "it must be 1 to 1048576: with 0 no peer can be dialled"),
            ("handshakes_max", self.handshakes_max, "it must be 1 to 1048576: with 0 no peer can connect"),
            ("streams_served_max", self.streams_served_max, "it must be 1 to 1048576: with 0 no peer is served"),
            ("open_streams_max", self.open_streams_max, "it must be 1 to 1048576: with 0 no stream can be opened"),
            ("event_queue_len", self.event_queue_len, "it must be 1 to 1048576: with 0 nothing is received"),
            ("max_per_peer", self.max_per_peer, "it must be 1 to 1048576: with 0 no message can be sent"),
        ];
        for (field, given, rule) in counts {
            if !(1..=COUNT_MAX).contains(&given) {
                return Err(ConfigError { field, given: given.to_string(), rule });
            }
        }
        let limits = [
            ("max_total", self.max_total),
            ("max_per_client", self.max_per_client),
            ("max_bulk_per_peer", self.max_bulk_per_peer),
        ];
        if let Some((field, given)) = limits.into_iter().find(|(_, given)| *given > COUNT_MAX) {
            return Err(ConfigError { field, given: given.to_string(), rule: "it must be at most 1048576" });
        }
        let spans = [
            ("dial_timeout", self.dial_timeout),
            ("first_frame_timeout", self.first_frame_timeout),
            ("idle_timeout", self.idle_timeout),
            ("idle_check_interval", self.idle_check_interval),
        ];
        for (field, given) in spans {
            if given.is_zero() || given > SPAN_MAX {
                return Err(ConfigError {
                    field,
                    given: format!("{given:?}"),
                    rule: "it must be above zero and at most a year",
                });
            }
        }
        if self.certificate_grace > SPAN_MAX {
            let given = format!("{:?}", self.certificate_grace);
            return Err(ConfigError { field: "certificate_grace", given, rule: "it must be at most a year" });
        }
        Ok(())
    }

    /// Sets how long links stay in use after their certificates have expired.
    #[must_use]
    pub const fn with_certificate_grace(mut self, grace: Duration) -> Self {
        self.certificate_grace = grace;
        self
    }

    /// Sets the limit of data connections with all members, and that with all clients.
    #[must_use]
    pub const fn with_max_total(mut self, max: usize) -> Self {
        self.max_total = max;
        self
    }

    /// Sets the limit of data connections to one peer.
    #[must_use]
    pub const fn with_max_per_peer(mut self, max: usize) -> Self {
        self.max_per_peer = max;
        self
    }

    /// Closes connections that have been unused for `timeout`; looks for them every `interval`.
    #[must_use]
    pub const fn with_idle(mut self, timeout: Duration, interval: Duration) -> Self {
        self.idle_timeout = timeout;
        self.idle_check_interval = interval;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_as_documented() {
        let config = PoolConfig::new();
        assert_eq!((config.max_total, config.max_per_peer, config.max_per_client), (50, 1, 32));
        assert_eq!(config.max_bulk_per_peer, 4);
        assert_eq!((config.dials_max, config.handshakes_max, config.streams_served_max), (64, 256, 128));
        assert_eq!((config.dial_timeout.as_secs(), config.first_frame_timeout.as_secs()), (5, 3));
        assert_eq!((config.idle_timeout.as_secs(), config.idle_check_interval.as_secs()), (60, 30));
        assert!(config.check().is_ok());
    }

    /// A value at its limit is accepted, and the error names a setting that is one beyond it.
    #[test]
    fn limits_are_as_documented() {
        type Count = fn(&mut PoolConfig) -> &mut usize;
        let counts: [(&str, usize, Count); 9] = [
            ("dials_max", 1, |c| &mut c.dials_max),
            ("handshakes_max", 1, |c| &mut c.handshakes_max),
            ("streams_served_max", 1, |c| &mut c.streams_served_max),
            ("open_streams_max", 1, |c| &mut c.open_streams_max),
            ("event_queue_len", 1, |c| &mut c.event_queue_len),
            ("max_per_peer", 1, |c| &mut c.max_per_peer),
            ("max_total", 0, |c| &mut c.max_total),
            ("max_per_client", 0, |c| &mut c.max_per_client),
            ("max_bulk_per_peer", 0, |c| &mut c.max_bulk_per_peer),
        ];
        let with = |count: Count, value: usize| {
            let mut config = PoolConfig::new();
            *count(&mut config) = value;
            config.check().map_err(|error| error.field)
        };
        for (field, least, count) in counts {
            assert_eq!((with(count, least), with(count, 1 << 20)), (Ok(()), Ok(())), "{field}");
            assert_eq!(with(count, (1 << 20) + 1), Err(field));
            if least == 1 {
                assert_eq!(with(count, 0), Err(field));
            }
        }
        type Span = fn(&mut PoolConfig) -> &mut Duration;
        let spans: [(&str, Span); 4] = [
            ("dial_timeout", |c| &mut c.dial_timeout),
            ("first_frame_timeout", |c| &mut c.first_frame_timeout),
            ("idle_timeout", |c| &mut c.idle_timeout),
            ("idle_check_interval", |c| &mut c.idle_check_interval),
        ];
        let year = Duration::from_secs(31_536_000);
        for (field, span) in spans {
            for (value, works) in [
                (Duration::from_nanos(1), true),
                (year, true),
                (Duration::ZERO, false),
                (year + Duration::from_nanos(1), false),
            ] {
                let mut config = PoolConfig::new();
                *span(&mut config) = value;
                assert_eq!(config.check().map_err(|error| error.field), if works { Ok(()) } else { Err(field) });
            }
        }
    }
}
