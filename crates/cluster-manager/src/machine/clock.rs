//! The only place that reads the clocks. This clock follows tokio's, so a paused runtime also pauses the cluster's
//! time. Unlike tokio's, it keeps running while the machine is suspended: a node that was away for a minute has to know
//! it.

use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use std::{fmt, io};

use cluster_types::Instant;

/// The wall clock and other facts about the machine. Time spans are never computed from the wall clock, only from the
/// monotonic clock.
///
/// ```
/// use cluster_manager::host::WallClock;
/// use cluster_manager::pool::identity::Validity;
/// use cluster_manager::pool::{QuicConfig, QuicTransport};
/// use cluster_manager::{Cluster, Host, Profile};
/// use std::sync::Arc;
/// use std::time::{Duration, UNIX_EPOCH};
///
/// const HOUR: Duration = Duration::from_secs(3_600);
///
/// // For a test of a machine whose clock is wrong.
/// #[derive(Debug)]
/// struct HourFast;
///
/// impl WallClock for HourFast {
///     fn unix_ms(&self) -> u64 {
///         (UNIX_EPOCH.elapsed().unwrap() + HOUR).as_millis() as u64
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let now = UNIX_EPOCH.elapsed()?;
/// let credentials = Cluster::local_authority("demo")?.issue(&"a".parse()?, Validity::days(now.as_secs(), 30))?;
/// let transport = QuicTransport::bind(([127, 0, 0, 1], 0).into(), QuicConfig::default(), &credentials)?;
///
/// let host = Host { wall_clock: Arc::new(HourFast), ..Host::system(Arc::new(transport))? };
/// let cluster = Cluster::builder(credentials, Profile::Local).start_on(host)?;
/// assert!(cluster.life().boot() > now + HOUR - Duration::from_secs(1));
/// # Ok(())
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
pub trait WallClock: Send + Sync + fmt::Debug {
    /// Milliseconds since 1970.
    fn unix_ms(&self) -> u64;

    /// How long the machine has been suspended since it booted, in total. Default: never. The node treats a suspension
    /// as a gap, as if its process had been stopped. The answer must never be too high, because that moves the node's clock
    /// ahead for good.
    fn suspended(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether an address belongs to this machine now. Default: always. A node whose address has gone reports it in its
    /// [health](crate::health::Health::address_gone).
    fn has_address(&self, _ip: IpAddr) -> bool {
        true
    }

    /// How long a CPU quota has kept this process from running, in total. Default: never. A node whose quota is too
    /// small is slow, and reports it in its [health](crate::health::Health::withheld).
    fn withheld(&self) -> Duration {
        Duration::ZERO
    }
}

/// The two clocks that reveal a suspension are read one after the other, so a smaller difference does not count.
const SUSPENDED_MIN_MS: u64 = 50;

/// A process's monotonic clock, which reads [`Instant::START`] when the process starts, and the wall clock at that
/// moment. Clones are the same clock.
#[derive(Debug, Clone)]
pub(crate) struct Clock {
    start: tokio::time::Instant,
    start_unix_ms: u64,
    wall: Arc<dyn WallClock>,
    /// How long the machine had been suspended before the start.
    suspended_before: Duration,
    /// How long it has been suspended since, in milliseconds: this clock is ahead of tokio's by that much.
    suspended_ms: Arc<AtomicU64>,
}

impl Clock {
    /// A clock that starts now.
    pub(crate) fn start(wall: Arc<dyn WallClock>) -> Self {
        Self {
            start: tokio::time::Instant::now(),
            start_unix_ms: wall.unix_ms(),
            suspended_before: wall.suspended(),
            suspended_ms: Arc::default(),
            wall,
        }
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::START + self.start.elapsed() + self.suspended()
    }

    /// How long the machine has been suspended since the start.
    fn suspended(&self) -> Duration {
        let ms = self.wall.suspended().saturating_sub(self.suspended_before).as_millis();
        let (ms, known) = (u64::try_from(ms).unwrap_or(u64::MAX), self.suspended_ms.load(Ordering::Relaxed));
        // Only a new suspension counts: this clock never goes back.
        if ms >= known.saturating_add(SUSPENDED_MIN_MS) {
            self.suspended_ms.fetch_max(ms, Ordering::Relaxed);
        }
        Duration::from_millis(self.suspended_ms.load(Ordering::Relaxed))
    }

    /// How long a CPU quota has kept this process from running.
    pub(crate) fn withheld(&self) -> Duration {
        self.wall.withheld()
    }

    /// Whether an address belongs to this machine.
    pub(crate) fn has_address(&self, ip: IpAddr) -> bool {
        self.wall.has_address(ip)
    }

    /// The wall clock now, in milliseconds since 1970.
    pub(crate) fn unix_ms(&self) -> u64 {
        self.wall.unix_ms()
    }

    /// The latest plausible wall clock time: a wall clock that was set back proves nothing about others.
    pub(crate) fn latest_unix_ms(&self) -> u64 {
        let passed = u64::try_from(self.now().since_start().as_millis()).unwrap_or(u64::MAX);
        self.unix_ms().max(self.start_unix_ms.saturating_add(passed))
    }

    /// The wall clock at the start, in milliseconds since 1970.
    pub(crate) const fn start_unix_ms(&self) -> u64 {
        self.start_unix_ms
    }

    /// The wall clock at [`Instant::ORIGIN`], before the process started.
    pub(crate) fn origin_unix_ms(&self) -> u64 {
        let before = Instant::START.since_origin().as_millis();
        self.start_unix_ms.saturating_sub(u64::try_from(before).unwrap_or(u64::MAX))
    }

    /// The tokio instant at which this clock reads `instant`.
    pub(crate) fn at(&self, instant: Instant) -> tokio::time::Instant {
        // A century from now stands for never: beyond it, the runtime's own arithmetic would overflow.
        let since = instant.since_start().saturating_sub(self.suspended()).min(Duration::from_secs(3_155_760_000));
        self.start + since
    }
}

/// The system's wall clock.
#[derive(Debug)]
pub(crate) struct SystemWallClock;

impl WallClock for SystemWallClock {
    fn unix_ms(&self) -> u64 {
        unix_ms()
    }

    #[cfg(target_os = "linux")]
    fn suspended(&self) -> Duration {
        use rustix::time::{ClockId, clock_gettime};
        let since = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
        time_suspended(|| since(ClockId::Boottime), || since(ClockId::Monotonic))
    }

    #[cfg(target_vendor = "apple")]
    fn suspended(&self) -> Duration {
        use nix::libc::{CLOCK_MONOTONIC_RAW, CLOCK_UPTIME_RAW};
        let since = |clock| nix::time::ClockId::from_raw(clock).now().map(Duration::from).unwrap_or_default();
        // `std::time::Instant` is the second one.
        time_suspended(|| since(CLOCK_MONOTONIC_RAW), || since(CLOCK_UPTIME_RAW))
    }

    fn has_address(&self, ip: IpAddr) -> bool {
        // Other errors say nothing about the address.
        !UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    }

    #[cfg(target_os = "linux")]
    fn withheld(&self) -> Duration {
        super::quota::withheld_by_the_system()
    }
}

/// How far a clock that runs during a suspension is ahead of one that does not. A pause of this thread between the two
/// readings must not count: a voter whose clock jumps ahead frees a name while its holder still acts.
#[cfg(any(target_os = "linux", target_vendor = "apple", test))]
fn time_suspended(total: impl Fn() -> Duration, running: impl Fn() -> Duration) -> Duration {
    const ATTEMPTS_MAX: usize = 100;
    const PAUSE_MAX: Duration = Duration::from_millis(1);
    let mut suspended = Duration::ZERO;
    for _ in 0..ATTEMPTS_MAX {
        // In this order, a pause gives too little. That would hide a suspension, so the reading is then repeated.
        let before = total();
        suspended = suspended.max(before.saturating_sub(running()));
        if total().saturating_sub(before) <= PAUSE_MAX {
            break;
        }
    }
    suspended
}

/// Milliseconds since 1970, zero before.
pub(crate) fn unix_ms() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine that is suspended on demand.
    #[derive(Debug, Default)]
    struct Laptop(AtomicU64);

    impl WallClock for Laptop {
        fn unix_ms(&self) -> u64 {
            1
        }

        fn suspended(&self) -> Duration {
            Duration::from_micros(self.0.load(Ordering::Relaxed))
        }
    }

    /// The test itself takes less than half a second.
    #[test]
    fn time_goes_on_while_the_machine_is_suspended_and_never_back() {
        let laptop = Arc::new(Laptop(AtomicU64::new(3_600_000_000)));
        let clock = Clock::start(Arc::clone(&laptop) as _);
        let since_start = || clock.now().since_start().as_millis();
        assert!(since_start() < 500, "what was before the start is nobody's gap");
        for (suspended_us, shown) in [
            (3_600_000_040, 0),
            (3_660_000_100, 60_000),
            // The two clocks were read at slightly different moments.
            (3_659_999_900, 60_000),
            (3_661_000_000, 61_000),
        ] {
            laptop.0.store(suspended_us, Ordering::Relaxed);
            assert!((shown..shown + 500).contains(&since_start()), "{suspended_us}");
        }
        // The runtime's timers stood still as well.
        let in_a_minute = clock.at(clock.now() + Duration::from_secs(60)) - tokio::time::Instant::now();
        assert!(in_a_minute.abs_diff(Duration::from_secs(60)) < Duration::from_millis(500), "{in_a_minute:?}");
    }

    /// A machine that was once suspended for an hour, and stops the process for 3 s before some readings of its clocks.
    #[derive(Debug, Default)]
    struct Stopping {
        /// A bit for each reading.
        stops: AtomicU64,
        running_secs: AtomicU64,
    }

    impl Stopping {
        fn read(&self) -> Duration {
            let stops = self.stops.load(Ordering::Relaxed);
            self.stops.store(stops >> 1, Ordering::Relaxed);
            self.running_secs.fetch_add(3 * (stops & 1), Ordering::Relaxed);
            Duration::from_secs(self.running_secs.load(Ordering::Relaxed))
        }
    }

    impl WallClock for Stopping {
        fn unix_ms(&self) -> u64 {
            1
        }

        fn suspended(&self) -> Duration {
            time_suspended(|| self.read() + Duration::from_secs(3_600), || self.read())
        }
    }

    #[test]
    fn no_pause_between_two_readings_counts_as_a_suspension() {
        for stops in 0..1 << 12 {
            let clock = Clock::start(Arc::new(Stopping { stops: stops.into(), ..Stopping::default() }));
            for _ in 0..6 {
                assert_eq!(clock.suspended(), Duration::ZERO, "{stops:b}");
            }
        }
    }

    #[test]
    fn the_system_says_for_how_long_it_was_suspended() {
        let (first, then) = (SystemWallClock.suspended(), SystemWallClock.suspended());
        assert!(then.abs_diff(first) < Duration::from_secs(1), "{first:?} {then:?}");
    }

    #[test]
    fn a_clock_knows_the_addresses_of_its_machine() {
        // The second one is reserved for documentation (RFC 5737).
        let (own, foreign) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([203, 0, 113, 77]));
        let system = Clock::start(Arc::new(SystemWallClock));
        let binds_any_address = UdpSocket::bind((foreign, 0)).is_ok();
        assert!(system.has_address(own));
        assert_eq!(system.has_address(foreign), binds_any_address, "only with `ip_nonlocal_bind`");
        assert!(Clock::start(Arc::<Laptop>::default()).has_address(foreign), "by default, every address");
    }
}
