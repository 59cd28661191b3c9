//! Two network namespaces and the veth pair between them. They have no names, and end with this process.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::ends::Role;

/// Each namespace is kept by a process that waits for the end of its input.
pub(crate) struct Network {
    caller: Child,
    server: Child,
}

impl Network {
    pub(crate) fn create() -> Result<Self> {
        let has = |program: &&str| Command::new(program).arg("-V").output().is_ok();
        ensure!(
            nix::unistd::geteuid().is_root()
                && ["ip", "tc", "ethtool", "unshare", "nsenter", "taskset"].iter().all(has),
            "this benchmark creates network namespaces: run it as root, with iproute2, ethtool and util-linux installed"
        );
        let network = Self { caller: namespace()?, server: namespace()? };
        network.run(Role::Caller, &format!("ip link add v type veth peer name v netns {}", network.server.id()))?;
        for (role, other) in [(Role::Caller, Role::Server), (Role::Server, Role::Caller)] {
            network.run(role, &format!("ip address add {}/24 dev v", role.ip()))?;
            network.run(role, "ip link set v up mtu 1500")?;
            network.run(role, "ip link set lo up")?;
            // The system's default may be BBR, and links use Cubic.
            network.run(role, &format!("ip route add {} dev v congctl cubic", other.ip()))?;
        }
        Ok(network)
    }

    /// A command that runs the program of its further arguments in a role's namespace.
    pub(crate) fn enter(&self, role: Role) -> Command {
        let keeper = if role == Role::Caller { &self.caller } else { &self.server };
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &keeper.id().to_string()]);
        command
    }

    fn run(&self, role: Role, line: &str) -> Result<()> {
        let output = self.enter(role).args(line.split(' ')).output().context("nsenter")?;
        ensure!(output.status.success(), "`{line}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }

    /// With offloads, a batch of packets crosses the pair whole. Without, the kernel splits it, and joins it again.
    pub(crate) fn set_offloads(&self, are_on: bool) -> Result<()> {
        let (splits, joins) = if are_on { ("on", "off") } else { ("off", "on") };
        let line = format!("ethtool -K v tso {splits} tx-udp-segmentation {splits} gro {joins}");
        self.run(Role::Caller, &line).and_then(|()| self.run(Role::Server, &line))
    }

    /// Limits what a role sends while `measure` runs. Its queue holds 1,000 batches, as an interface's does by default.
    pub(crate) fn limited<T>(&self, sender: Role, mbit_per_s: u64, measure: impl FnOnce() -> Result<T>) -> Result<T> {
        self.run(sender, &format!("tc qdisc add dev v root handle 1: tbf rate {mbit_per_s}mbit burst 128k limit 1m"))?;
        self.run(sender, "tc qdisc add dev v parent 1:1 pfifo limit 1000")?;
        let measured = measure()?;
        self.run(sender, "tc qdisc del dev v root")?;
        Ok(measured)
    }
}

fn namespace() -> Result<Child> {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo entered && exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut keeper = command.spawn().context("unshare")?;
    let entered = BufReader::new(keeper.stdout.as_mut().context("no output")?).read_line(&mut String::new())?;
    ensure!(entered > 0, "no network namespace can be created: this needs the capability CAP_SYS_ADMIN");
    Ok(keeper)
}
