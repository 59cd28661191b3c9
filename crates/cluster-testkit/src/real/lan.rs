//! Networks for real processes: places with one address and one cable each, and two switches, all in kernel namespaces
//! that end with the test.
//!
//! The machine's own networks are not touched if the test runs in namespaces of its own:
//!
//! ```sh
//! INTEGRATION_NETWORKS=1 unshare --user --map-root-user --net --mount --pid --fork --kill-child --mount-proc -- TEST-PROGRAM --include-ignored --test-threads=1
//! ```
//!
//! This needs Linux, util-linux, iproute2 and the permission to create user namespaces, but no other privilege.

use std::net::Ipv4Addr;
use std::process::Command;

/// If set, the test runs in namespaces of its own.
pub(crate) const NETWORKS_VARIABLE: &str = "INTEGRATION_NETWORKS";

/// If set, no place receives UDP packets, as behind a strict firewall.
pub const NO_UDP_VARIABLE: &str = "INTEGRATION_NO_UDP";

/// A hardware address that no device has: packets to it are sent, but never arrive.
const NOBODY: &str = "02:00:00:00:00:00";

/// Places `n1`, `n2` and so on, with addresses from 10.77.0.1, connected to switch 0. Switch 1 is for places that are
/// to be separated from them. The test itself has the address 10.77.255.1 on switch 0 and 10.78.255.1 on switch 1.
///
/// # Panics
/// Every method panics if it cannot change the network. The message contains the command and its error.
#[derive(Debug)]
pub struct Lan {
    size: usize,
}

/// Runs a command that must succeed, in a test with its own networks and mounts.
///
/// # Panics
/// The command fails.
pub fn run(line: &str) {
    let mut words = line.split_whitespace();
    let output = Command::new(words.next().unwrap_or_default()).args(words).output();
    let output = output.unwrap_or_else(|error| panic!("`{line}`: {error}"));
    assert!(output.status.success(), "`{line}`: {}", String::from_utf8_lossy(&output.stderr));
}

impl Lan {
    /// Creates `size` places, all connected to switch 0.
    ///
    /// # Panics
    /// The test does not run in namespaces of its own ([`NETWORKS_VARIABLE`] is not set).
    #[must_use]
    pub fn new(size: usize) -> Self {
        let allowed = std::env::var_os(NETWORKS_VARIABLE).is_some();
        assert!(
            allowed,
            "this test changes networks: see crates/cluster-testkit/src/real/lan.rs for how to run it safely"
        );
        // Removes what an earlier test in the same process left behind.
        run("mount -t tmpfs none /run");
        run("mkdir -p /run/netns");
        run("ip link set lo up");
        for (number, switch) in ["switch0", "switch1"].into_iter().enumerate() {
            // The switch may not exist.
            let _ = Command::new("ip").args(["link", "delete", switch]).output();
            run(&format!("ip link add {switch} type bridge"));
            run(&format!("ip link set {switch} up"));
            run(&format!("ip addr add 10.{}.255.1/16 dev {switch}", 77 + number));
        }
        let mut lan = Self { size: 0 };
        for _ in 0..size {
            lan.add();
        }
        lan
    }

    /// Adds a place and returns its number.
    pub fn add(&mut self) -> usize {
        self.size += 1;
        let i = self.size;
        let _ = Command::new("ip").args(["link", "delete", &format!("cable{i}")]).output();
        run(&format!("ip netns add n{i}"));
        run(&format!("ip link add cable{i} type veth peer name eth0 netns n{i}"));
        run(&format!("ip link set cable{i} master switch0 up"));
        run(&format!("ip -n n{i} link set lo up"));
        run(&format!("ip -n n{i} addr add {}/16 dev eth0", Self::ip(i)));
        run(&format!("ip -n n{i} link set eth0 up"));
        if std::env::var_os(NO_UDP_VARIABLE).is_some() {
            // This rule must precede the lookup of local addresses, which is normally rule 0.
            run(&format!("ip -n n{i} rule add prio 5 ipproto udp iif eth0 blackhole"));
            run(&format!("ip -n n{i} rule add prio 10 table local"));
            run(&format!("ip -n n{i} rule del prio 0"));
        }
        i
    }

    /// The number of places.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// The address of a place.
    #[must_use]
    pub fn ip(i: usize) -> Ipv4Addr {
        let [high, low] = u16::try_from(i).unwrap_or(u16::MAX).to_be_bytes();
        Ipv4Addr::new(10, 77, high, low)
    }

    /// Returns a command that runs a program at a place; add the program as the next argument. The child process
    /// becomes the program itself.
    #[must_use]
    pub fn on(i: usize) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &format!("n{i}")]);
        command
    }

    /// Removes the address of a place.
    pub fn take_address(&self, i: usize) {
        run(&format!("ip -n n{i} addr del {}/16 dev eth0", Self::ip(i)));
    }

    /// Unplugs the cable of a place, or plugs it in again.
    pub fn cable(&self, i: usize, plugged: bool) {
        run(&format!("ip link set cable{i} {}", if plugged { "up" } else { "down" }));
    }

    /// Moves a place's cable to another switch. The two switches are not connected.
    pub fn switch(&self, i: usize, switch: usize) {
        run(&format!("ip link set cable{i} master switch{switch}"));
    }

    /// Drops all packets from one place to another from now on, without an error for the sender.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        run(&format!("ip -n n{from} neigh replace {} lladdr {NOBODY} dev eth0 nud permanent", Self::ip(to)));
    }

    /// Drops all packets to a place.
    pub fn deafen(&self, i: usize) {
        (1..=self.size).filter(|from| *from != i).for_each(|from| self.cut_one_way(from, i));
    }

    /// Drops all packets from a place.
    pub fn mute(&self, i: usize) {
        (1..=self.size).filter(|to| *to != i).for_each(|to| self.cut_one_way(i, to));
    }

    /// Restores every path that was cut.
    pub fn mend(&self) {
        (1..=self.size).for_each(|i| run(&format!("ip -n n{i} neigh flush nud permanent dev eth0")));
    }

    /// Sets the longest packet to and from a place, in bytes.
    pub fn widest_packet(&self, i: usize, bytes: u16) {
        run(&format!("ip link set cable{i} mtu {bytes}"));
    }
}
