//! quinn's settings. Every value that differs from quinn's default is set here, with its reason.

use std::collections::hash_map::RandomState;
use std::fmt;
use std::hash::{BuildHasher, Hasher};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::ConfigError;
use cluster_identity::NodeSecret;
use cluster_identity::internal::{NodeSecretInternals, hkdf, hmac};
use quinn::{ClientConfig, EndpointConfig, IdleTimeout, ServerConfig, TransportConfig, VarInt};
use quinn_proto::congestion::{BbrConfig, ControllerFactory};

use super::connection_ids::{Announced, ConnectionIds, first_of_dial};
use super::headroom::CompoundConfig;
use super::observed::ObservedConfig;
use super::packet_len::{self, ETHERNET};
use super::tls::Tls;
use super::window::{DATAGRAMS_WAITING, FlooredConfig};
use crate::quic::streams::{STREAMS_AT_FIRST, STREAMS_RESERVED, STRIPES};
use crate::transport::LinkClass;

/// The wall-clock time since 1970, for checking certificates.
pub type UnixTime = Arc<dyn Fn() -> Duration + Send + Sync>;

/// A connection on which nothing was received for this long has ended. Well above the failure timeout P, so that a
/// tolerated pause closes nothing.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The same for data connections. They have no probes, yet a silent path must be detected within 10 s. The idle timer
/// restarts with the first packet sent after the last one received, so a death goes unnoticed for at most the
/// keep-alive interval plus the idle timeout: 9.3 s. A pause of 5 s is tolerated.
pub(crate) const DATA_IDLE_TIMEOUT: Duration = Duration::from_secs(7);

/// Data connections are kept alive by pings (control links have their probes) at a third of the idle timeout, so that
/// two pings may be lost. The side that dialled sends them.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_millis(2_300);

/// Streams that the peer may have open on a control link. It needs four, but with fewer than eight quinn announces each
/// freed stream at once, which costs every request two more packets.
pub(crate) const CONTROL_STREAMS: u32 = 8;
const CONTROL_UNI_STREAMS: u32 = 4;

/// One-way streams are limited further: they are rarely used, and each permitted one costs memory.
pub(crate) const fn uni_streams(streams: u32) -> u32 {
    match streams {
        0..8 => streams,
        8..STREAMS_RESERVED => 8,
        // A busy link may have many long answers at once, beside the 64 streams that may have begun on its request lane.
        _ => 144,
    }
}

/// The congestion control of data connections: how they react to losses and delays.
///
/// Neither choice keeps small requests from waiting behind a transfer in deep buffers. On such a path, limit the rate
/// at which you write. Do the same with `Cubic` behind a policer, which drops packets without a queue.
///
/// With `Cubic`, a transfer speeds up slowly on a lossy path, and collapses above 5 % loss. Use `Bbr` there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
#[non_exhaustive]
pub enum Congestion {
    /// Slows down after each loss (RFC 9438). If losses go on although there is no queue, it departs from the RFC and
    /// speeds up until there is one. On such a path it takes more than TCP would.
    #[default]
    Cubic,
    /// Sends as fast as packets arrive, and keeps queues short (BBR, Cardwell et al., 2016; quinn calls its
    /// implementation experimental). For long and for lossy paths.
    Bbr,
}

impl Congestion {
    fn factory(self) -> Arc<dyn ControllerFactory + Send + Sync> {
        match self {
            Self::Cubic => Arc::new(CompoundConfig),
            Self::Bbr => Arc::<BbrConfig>::default(),
        }
    }
}

/// When links use TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
#[non_exhaustive]
pub enum OverTcp {
    /// For large traffic between members on short and direct paths, and for all packets while nothing comes back over
    /// UDP.
    #[default]
    Auto,
    /// Always, for every connection that this node dials: for networks that are known to block UDP.
    Always,
    /// Never.
    Never,
}

/// Settings of a QUIC endpoint.
///
/// ```
/// use cluster_transport::{Congestion, OverTcp, QuicConfig};
///
/// // For long paths, through networks that let no UDP pass.
/// let config = QuicConfig { congestion: Congestion::Bbr, tcp: OverTcp::Always, ..QuicConfig::default() };
/// assert!(config.check().is_ok());
///
/// let config = QuicConfig { mtu_max: 1_000, ..QuicConfig::default() };
/// assert_eq!(config.check().unwrap_err().field, "mtu_max");
/// ```
#[derive(Clone)]
pub struct QuicConfig {
    /// The round-trip time assumed before the first measurement. Too low a value repeats the first packets needlessly
    /// on long paths, and too high a value delays a handshake whose first packet is lost.
    /// Default: `50ms`; wan `333ms`. Range: `1ms` to `10s`.
    pub initial_rtt: Duration,
    /// The congestion control of data connections. `bbr` is faster on lossy paths, but may crowd out other traffic.
    /// Default: `cubic`. Range: `cubic` or `bbr`.
    pub congestion: Congestion,
    /// The flow-control window of one stream, which is the most that it carries in a round trip. The streams from one
    /// member share 192 windows, or 192 MiB if that is more.
    /// Default: `1 MiB`. Range: `64 KiB` to `1 GiB`.
    pub stream_window: u32,
    /// The flow-control window of a large transfer. Set it to the bandwidth times the round-trip time: the default
    /// allows 1 Gbit/s at 250 ms. More than 32 times `stream_window` has no effect.
    /// Default: `32 MiB`. Range: `64 KiB` to `1 GiB`.
    pub bulk_window: u32,
    /// The largest UDP payload to try, in bytes. More than Ethernet's 1,452 is tried only if the system's route to the
    /// peer allows it. Where the route is unknown, as outside Linux, the default means 1,452, and any other value is
    /// tried. Control links stay at 1,200.
    /// Default: `16000`. Range: `1200` to `65527`.
    pub mtu_max: u16,
    /// Whether the system splits large sends into packets (GSO), which saves CPU time. A few network cards and tunnels
    /// drop such sends. A link then falls back to single packets, and `false` saves it the losses by which it finds out.
    /// Default: `true`. Range: `true` or `false`.
    pub segmentation_offload: bool,
    /// Whether to write TLS session keys to the file that the variable `SSLKEYLOGFILE` names, for tools such as
    /// Wireshark. Anyone who has that file can read all traffic.
    /// Default: `false`. Range: `true` or `false`.
    pub key_log: bool,
    /// When links use TCP, to the same port. With `auto`, large traffic between members does so on short and direct
    /// paths, and all packets do while UDP does not get through.
    /// Default: `auto`. Range: `auto`, `always` or `never`.
    pub tcp: OverTcp,
    /// Dedicated threads for data links and their handlers. With 0, they run on the runtime that started the node,
    /// which gives the lowest latency. With threads, handlers that compute or block delay neither the application nor
    /// probes, and large transfers are encrypted on several cores. This applies only to transports from
    /// `QuicTransport::bind`, as a node's is.
    /// Default: `0`. Range: `0` to `256`.
    pub threads: usize,
    /// Where each connection writes a qlog trace of its packets, losses and congestion window. This costs time, and the
    /// files grow without limit, so use it only to examine a slow path. It needs the Cargo feature `qlog`.
    /// Default: none. Range: any directory.
    pub qlog: Option<PathBuf>,
    /// Seeds quinn's random numbers; `None` in production. Set in simulations, where packet sizes must be reproducible.
    pub rng_seed: Option<[u8; 32]>,
    /// The wall-clock time for checking certificates and Retry tokens; `None` for the system's.
    pub unix_time: Option<UnixTime>,
}

impl fmt::Debug for QuicConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuicConfig")
            .field("initial_rtt", &self.initial_rtt)
            .field("congestion", &self.congestion)
            .field("stream_window", &self.stream_window)
            .field("bulk_window", &self.bulk_window)
            .field("mtu_max", &self.mtu_max)
            .field("segmentation_offload", &self.segmentation_offload)
            .field("threads", &self.threads)
            .finish_non_exhaustive()
    }
}

impl Default for QuicConfig {
    fn default() -> Self {
        Self {
            initial_rtt: Duration::from_millis(50),
            congestion: Congestion::default(),
            stream_window: 1024 * 1024,
            bulk_window: 32 * 1024 * 1024,
            mtu_max: packet_len::DEFAULT_MAX,
            segmentation_offload: true,
            key_log: false,
            tcp: OverTcp::default(),
            threads: 0,
            qlog: None,
            rng_seed: None,
            unix_time: None,
        }
    }
}

pub(super) const WINDOW_MIN: u32 = 64 * 1024;
const WINDOW_MAX: u32 = 1024 * 1024 * 1024;

pub(super) const INITIAL_RTT_MAX: Duration = Duration::from_secs(10);
pub(super) const THREADS_MAX: usize = 256;

/// On a data link, a packet counts as lost when a later one has arrived and it is half a round trip late: by time and
/// not by count, as in RACK (RFC 8985). Being overtaken by three packets means little if several paths share the
/// traffic, and each false loss halves the speed.
const OVERTAKEN_MAX: u32 = 1_000;
const LATE_BY: f32 = 1.5;

/// A window that is never used up.
const UNLIMITED: u64 = 1 << 50;

/// The clock by which the tokens of Retry packets expire.
struct TokenTime(UnixTime);

impl quinn::TimeSource for TokenTime {
    fn now(&self) -> std::time::SystemTime {
        std::time::UNIX_EPOCH + (self.0)()
    }
}

/// A start value that no other process has. It need not be secret.
fn unique_seed() -> u64 {
    RandomState::new().build_hasher().finish()
}

impl QuicConfig {
    /// Checks that a transport can work with these settings.
    ///
    /// # Errors
    /// The first setting that cannot work, and why.
    pub fn check(&self) -> Result<(), ConfigError> {
        if !(Duration::from_millis(1)..=INITIAL_RTT_MAX).contains(&self.initial_rtt) {
            let rule =
                "it must be 1 ms to 10 s: shorter repeats every first packet, longer waits for those that are lost";
            return Err(ConfigError { field: "initial_rtt", given: format!("{:?}", self.initial_rtt), rule });
        }
        for (field, given) in [("stream_window", self.stream_window), ("bulk_window", self.bulk_window)] {
            if !(WINDOW_MIN..=WINDOW_MAX).contains(&given) {
                let rule =
                    "it must be 65536 to 1073741824 bytes: with less a stream waits for its reader at every turn";
                return Err(ConfigError { field, given: given.to_string(), rule });
            }
        }
        if !(1_200..=65_527).contains(&self.mtu_max) {
            let rule = "it must be 1200 to 65527 bytes: QUIC needs 1200, and UDP carries no more";
            return Err(ConfigError { field: "mtu_max", given: self.mtu_max.to_string(), rule });
        }
        if let Some(dir) = &self.qlog
            && !cfg!(feature = "qlog")
        {
            let rule = "this build cannot write qlog traces: build it with feature `qlog`";
            return Err(ConfigError { field: "qlog", given: dir.display().to_string(), rule });
        }
        if self.threads > THREADS_MAX {
            let rule = "it must be 0 to 256: more threads than cores wait for each other";
            return Err(ConfigError { field: "threads", given: self.threads.to_string(), rule });
        }
        Ok(())
    }

    /// Connection ids and reset tokens are derived from the node secret. After a restart, packets for old connections
    /// are therefore answered with valid resets, and peers notice within a round trip.
    pub(super) fn endpoint(&self, secret: &NodeSecret) -> EndpointConfig {
        let reset_key = hmac::Key::new(hmac::HMAC_SHA256, &secret.derive("quic stateless reset"));
        let mut config = EndpointConfig::new(Arc::new(reset_key));
        let cid_key = secret.derive("quic connection ids");
        let first =
            self.rng_seed.map_or_else(unique_seed, |seed| u64::from_le_bytes(*seed.first_chunk().unwrap_or(&[0; 8])));
        config.cid_generator(move || Box::new(ConnectionIds::new(&cid_key, first)));
        config.rng_seed(self.rng_seed);
        // The longest packet that peers may send. A checked config is within QUIC's range, so the call succeeds.
        let _ = config.max_udp_payload_size(self.mtu_max.max(ETHERNET));
        config
    }

    pub(super) fn server(&self, tls: &Tls, secret: &NodeSecret) -> ServerConfig {
        let token_key = hkdf::Salt::new(hkdf::HKDF_SHA256, b"").extract(&secret.derive("quic tokens"));
        let mut config = ServerConfig::new(Arc::clone(&tls.server) as _, Arc::new(token_key));
        if let Some(time) = &self.unix_time {
            config.time_source(Arc::new(TokenTime(Arc::clone(time))));
        }
        // The class is known only after the hello; a data connection gets its streams then.
        config.transport_config(Arc::new(self.transport(LinkClass::Control, Announced::Nothing, None)));
        config
    }

    /// The configuration of one inbound connection. Whatever it announces, it has a control link's limits until its
    /// hello.
    pub(super) fn accepting(
        &self,
        server: &ServerConfig,
        announced: Announced,
        route_mtu: Option<u32>,
    ) -> Arc<ServerConfig> {
        let mut transport = self.transport(LinkClass::Control, announced, route_mtu);
        self.trace(&mut transport, "accepted");
        let mut config = server.clone();
        config.transport_config(Arc::new(transport));
        Arc::new(config)
    }

    pub(super) fn client(&self, tls: &Tls, class: LinkClass, nth: u64, route_mtu: Option<u32>) -> ClientConfig {
        let crypto = if class == LinkClass::Control { &tls.control_client } else { &tls.data_client };
        let mut config = ClientConfig::new(Arc::clone(crypto) as _);
        let seed = self.rng_seed;
        config.initial_dst_cid_provider(Arc::new(move || first_of_dial(class, seed, nth)));
        let mut transport = self.transport(class, Announced::of(class), route_mtu);
        self.trace(&mut transport, class.as_str());
        config.transport_config(Arc::new(transport));
        config
    }

    /// Bytes that may be unread on a whole connection.
    pub(super) fn link_window(&self, class: LinkClass, client: bool) -> VarInt {
        match (class, client) {
            // There may be many clients.
            (_, true) => self.stream_window.into(),
            (LinkClass::Bulk, false) => self.bulk_window.into(),
            // The pool limits what unread streams hold. A window would let some streams stop the others.
            (LinkClass::Control | LinkClass::Data | LinkClass::Private, false) => {
                VarInt::from_u64(UNLIMITED).unwrap_or(VarInt::MAX)
            }
        }
    }

    /// Bytes that may be unread on one stream of a large transfer, where our own credit replaces the window of the
    /// connection. Data that is read ahead would escape that window.
    pub(super) fn stripe_window(&self) -> u32 {
        (self.bulk_window / STRIPES).max(WINDOW_MIN).min(self.stream_window)
    }

    /// Bytes that may be unacknowledged on a connection on which each side may have so many streams. With less, full
    /// streams would keep the others from writing.
    pub(super) fn send_window(&self, streams: u32) -> u64 {
        u64::from(self.stream_window) * u64::from(STREAMS_RESERVED + 2 * streams.saturating_sub(STREAMS_RESERVED))
    }

    /// The bounds of the same for a large transfer.
    pub(super) fn bulk_send_windows(&self) -> (u64, u64) {
        (self.stream_window.into(), self.send_window(STREAMS_RESERVED))
    }

    fn transport(&self, class: LinkClass, announced: Announced, route_mtu: Option<u32>) -> TransportConfig {
        let mut config = TransportConfig::default();
        let (streams, keep_alive, idle) = match class {
            LinkClass::Control => (CONTROL_STREAMS, None, IDLE_TIMEOUT),
            LinkClass::Data | LinkClass::Private | LinkClass::Bulk => {
                (STREAMS_AT_FIRST, Some(KEEP_ALIVE), DATA_IDLE_TIMEOUT)
            }
        };
        config.max_concurrent_bidi_streams(VarInt::from_u32(streams));
        let one_way = if class == LinkClass::Control { CONTROL_UNI_STREAMS } else { uni_streams(streams) };
        let for_credit = u32::from(announced == Announced::Data);
        config.max_concurrent_uni_streams(VarInt::from_u32(one_way + for_credit));
        config.keep_alive_interval(keep_alive);
        // The shorter timeout of the two sides applies.
        let idle = IdleTimeout::try_from(idle).expect("seconds fit a variable-length integer of milliseconds");
        config.max_idle_timeout(Some(idle));
        config.initial_rtt(self.initial_rtt);
        // quinn's default is unlimited, so a peer could make this side buffer without end. An inbound connection may
        // get more after its hello.
        config.receive_window(self.link_window(class, class == LinkClass::Control));
        config.stream_receive_window(VarInt::from_u32(self.stream_window));
        config.send_window(self.send_window(STREAMS_RESERVED));
        // Streams of one priority take turns. Otherwise, a stream that always has more data is served alone, whatever
        // the priority of the others.
        config.send_fairness(true);
        // On a control link, a peer that comes back is heard at once, whatever was lost before. An inbound connection
        // counts as a control link until its hello.
        let inner: Arc<dyn ControllerFactory + Send + Sync> = match class {
            LinkClass::Control => Arc::new(FlooredConfig::over(self.congestion.factory())),
            LinkClass::Data | LinkClass::Private | LinkClass::Bulk => self.congestion.factory(),
        };
        config.congestion_controller_factory(Arc::new(ObservedConfig { inner, initial_rtt: self.initial_rtt }));
        if announced == Announced::Data {
            config.packet_threshold(OVERTAKEN_MAX);
            config.time_threshold(LATE_BY);
        }
        // A control link has little use for longer packets, and the search would cost more than its handshake.
        config.mtu_discovery_config(
            (announced != Announced::Control).then(|| packet_len::search(self.mtu_max, route_mtu)),
        );
        config.enable_segmentation_offload(self.segmentation_offload);
        config.datagram_send_buffer_size(DATAGRAMS_WAITING);
        config
    }
}

const _: () = assert!(KEEP_ALIVE.as_millis() * 3 <= DATA_IDLE_TIMEOUT.as_millis());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_and_qlog_are_checked() {
        let works = |threads| QuicConfig { threads, ..QuicConfig::default() }.check().is_ok();
        assert_eq!([256, 257].map(works), [true, false]);
        assert_eq!(
            QuicConfig { qlog: Some("dir".into()), ..QuicConfig::default() }.check().is_ok(),
            cfg!(feature = "qlog")
        );
    }

    #[test]
    fn endpoints_start_their_ids_apart_and_take_jumbo_frames() {
        assert_ne!(unique_seed(), unique_seed());
        let jumbo = QuicConfig { mtu_max: 8_952, ..QuicConfig::default() }.endpoint(&NodeSecret::from_bytes([0; 32]));
        assert_eq!(jumbo.get_max_udp_payload_size(), 8_952);
    }

    #[test]
    fn retry_tokens_follow_the_given_clock() {
        let now = quinn::TimeSource::now(&TokenTime(Arc::new(|| Duration::from_secs(9))));
        assert_eq!(now.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs(), 9);
    }
}
