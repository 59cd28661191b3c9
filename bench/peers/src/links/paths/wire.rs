//! A path between two network namespaces of this process. It replaces netem, which not every kernel has, by one thread
//! per direction, and treats TCP and UDP alike.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// How a path treats packets, in each direction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Path {
    pub(super) bits_per_s: f64,
    pub(super) delay: Duration,
    /// One packet in this many is lost.
    pub(super) loses_one_in: Option<u32>,
    /// Every fourth packet is delayed by up to this much.
    pub(super) overtaken_by: Duration,
}

/// Packets that would wait longer than this at the bottleneck are dropped.
const QUEUE: Duration = Duration::from_millis(25);

/// One of the two namespaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Near,
    Far,
}

impl End {
    pub(super) const fn ip(self) -> [u8; 4] {
        match self {
            Self::Near => [10, 7, 0, 1],
            Self::Far => [10, 7, 0, 2],
        }
    }
}

/// Moves the calling thread into a new network namespace with this TCP congestion control, and returns the end of the
/// path in that namespace.
pub(crate) fn enter(end: End, congestion: &str) -> Result<File, String> {
    // SAFETY: the call takes no pointer, and only changes where this thread creates its sockets.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
        return Err(format!("no network namespace: {}; it takes root", std::io::Error::last_os_error()));
    }
    std::fs::write("/proc/sys/net/ipv4/tcp_congestion_control", congestion)
        .map_err(|e| format!("{congestion}: {e}"))?;
    let device = tun().map_err(|e| format!("/dev/net/tun: {e}"))?;
    let [a, b, c, d] = end.ip();
    let address = format!("{a}.{b}.{c}.{d}/24");
    for args in [
        &["link", "set", "lo", "up"][..],
        &["address", "add", &address, "dev", "path"],
        &["link", "set", "path", "up", "mtu", "1500"],
    ] {
        let done = Command::new("ip").args(args).status().map_err(|e| format!("ip: {e}"))?;
        if !done.success() {
            return Err(format!("ip {} failed", args.join(" ")));
        }
    }
    Ok(device)
}

fn tun() -> std::io::Result<File> {
    /// `struct ifreq` of <linux/if.h>, as far as it is used.
    #[repr(C)]
    struct Request {
        name: [u8; 16],
        flags: libc::c_short,
        rest: [u8; 22],
    }
    let device = OpenOptions::new().read(true).write(true).open("/dev/net/tun")?;
    let mut name = [0; 16];
    name[..4].copy_from_slice(b"path");
    let flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    let mut request = Request { name, flags, rest: [0; 22] };
    // SAFETY: the request has the size that the kernel expects, and lives until the call returns.
    match unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } {
        0 => Ok(device),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Carries packets between the two ends, until the process ends.
pub(super) fn join(near: &File, far: &File, path: Path) {
    for (from, to, seed) in [(near, far, 1), (far, near, 2)] {
        let (mut from, to) = (from.try_clone().expect("a descriptor"), to.try_clone().expect("a descriptor"));
        // More than a long path holds.
        let (put, take) = sync_channel(100_000);
        std::thread::spawn(move || {
            let (mut draws, mut free_at) = (StdRng::seed_from_u64(seed), Instant::now());
            let mut packet = vec![0; 2_048];
            while let Ok(len) = from.read(&mut packet) {
                let now = Instant::now();
                free_at = free_at.max(now);
                let is_lost = path.loses_one_in.is_some_and(|one_in| draws.random_range(0..one_in) == 0);
                if is_lost || free_at - now > QUEUE {
                    continue;
                }
                free_at += Duration::from_secs_f64(len as f64 * 8.0 / path.bits_per_s);
                let late = if draws.random_range(0..4) == 0 {
                    path.overtaken_by.mul_f64(draws.random())
                } else {
                    Duration::ZERO
                };
                if put.send((free_at + path.delay + late, packet[..len].to_vec())).is_err() {
                    return;
                }
            }
        });
        std::thread::spawn(move || deliver(&take, to));
    }
}

fn deliver(take: &Receiver<(Instant, Vec<u8>)>, mut to: File) {
    let mut waiting = BinaryHeap::new();
    let mut number = 0_u64;
    loop {
        let next = waiting.peek().map(|Reverse((at, ..)): &Reverse<(Instant, u64, Vec<u8>)>| *at);
        let wait = next.map_or(Duration::from_secs(1), |at| at.saturating_duration_since(Instant::now()));
        match take.recv_timeout(wait) {
            Ok((at, packet)) => {
                number += 1;
                waiting.push(Reverse((at, number, packet)));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        while waiting.peek().is_some_and(|Reverse((at, ..))| *at <= Instant::now()) {
            if let Some(Reverse((_, _, packet))) = waiting.pop() {
                // Fails if the interface is gone.
                let _ = to.write_all(&packet);
            }
        }
    }
}
