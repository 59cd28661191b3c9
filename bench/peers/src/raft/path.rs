//! A network namespace in which the nodes are 10 ms apart, there and back. Their clients are next to them.

use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use crate::links::paths::wire::{End, enter};

const ONE_WAY: Duration = Duration::from_millis(5);

pub(crate) const NODES: [Ipv4Addr; 3] =
    [Ipv4Addr::new(10, 8, 0, 1), Ipv4Addr::new(10, 8, 0, 2), Ipv4Addr::new(10, 8, 0, 3)];

fn ip(words: &str) -> Result<(), String> {
    let done = Command::new("ip").args(words.split(' ')).status().map_err(|e| format!("ip: {e}"))?;
    if done.success() { Ok(()) } else { Err(format!("ip {words} failed")) }
}

/// Moves the calling thread there, with the threads and processes that it starts later.
pub(crate) fn lay() -> Result<(), String> {
    let mut device = enter(End::Near, "reno")?;
    // Packets between two of the addresses leave through the device, and come back through it later.
    ip("rule add pref 100 lookup local")?;
    ip("rule del pref 0")?;
    ip("route add default dev path table 7")?;
    for from in NODES {
        ip(&format!("address add {from}/32 dev lo"))?;
        for to in NODES.into_iter().filter(|to| *to != from) {
            ip(&format!("rule add pref 10 iif lo from {from} to {to} lookup 7"))?;
        }
    }
    for (setting, value) in [("path/accept_local", "1"), ("path/rp_filter", "0"), ("all/rp_filter", "0")] {
        std::fs::write(format!("/proc/sys/net/ipv4/conf/{setting}"), value).map_err(|e| format!("{setting}: {e}"))?;
    }
    let (mut back, (put, take)) = (device.try_clone().map_err(|e| e.to_string())?, sync_channel(100_000));
    std::thread::spawn(move || {
        let mut packet = [0; 2_048];
        while device.read(&mut packet).is_ok_and(|len| put.send((Instant::now(), packet[..len].to_vec())).is_ok()) {}
    });
    std::thread::spawn(move || {
        for (sent, packet) in take {
            std::thread::sleep((sent + ONE_WAY).saturating_duration_since(Instant::now()));
            // Fails for packets that are not IPv4.
            let _ = back.write_all(&packet);
        }
    });
    Ok(())
}
