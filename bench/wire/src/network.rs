//! Two network namespaces and the veth pair between them, or three in a row. They have no names, and end with this process.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::ends::{Role, word};

const ROLES: [Role; 2] = [Role::Caller, Role::Server];

/// Each namespace is kept by a process that waits for the end of its input.
pub(crate) struct Network {
    caller: Child,
    server: Child,
    /// Forwards between the two, as the host of the caller's container does.
    host: Option<Child>,
}

impl Network {
    pub(crate) fn create(has_host: bool) -> Result<Self> {
        let has = |program: &&str| Command::new(program).arg("-V").output().is_ok();
        ensure!(
            nix::unistd::geteuid().is_root()
                && ["ip", "tc", "ethtool", "unshare", "nsenter", "taskset"].iter().all(has),
            "this benchmark creates network namespaces: run it as root, with iproute2, ethtool and util-linux installed"
        );
        let host = has_host.then(namespace).transpose()?;
        let network = Self { caller: namespace()?, server: namespace()?, host };
        if let Some(host) = &network.host {
            run(host, "sysctl -q net.ipv4.ip_forward=1 net.ipv4.conf.all.proxy_arp=1")?;
            for role in ROLES {
                let (name, keeper) = (word(&role), network.keeper(role).id());
                run(host, &format!("ip link add {name} up type veth peer name v netns {keeper}"))?;
                run(host, &format!("ip address add 10.7.0.254/32 dev {name}"))?;
                run(host, &format!("ip route add {} dev {name}", role.ip()))?;
            }
        } else {
            run(&network.caller, &format!("ip link add v type veth peer name v netns {}", network.server.id()))?;
        }
        for (role, other) in [(Role::Caller, Role::Server), (Role::Server, Role::Caller)] {
            let keeper = network.keeper(role);
            run(keeper, &format!("ip address add {}/24 dev v", role.ip()))?;
            run(keeper, "ip link set v up mtu 1500")?;
            run(keeper, "ip link set lo up")?;
            // The system's default may be BBR, and links use Cubic.
            run(keeper, &format!("ip route add {} dev v congctl cubic", other.ip()))?;
        }
        Ok(network)
    }

    const fn keeper(&self, role: Role) -> &Child {
        match role {
            Role::Caller => &self.caller,
            Role::Server => &self.server,
        }
    }

    /// A command that runs the program of its further arguments in a role's namespace.
    pub(crate) fn enter(&self, role: Role) -> Command {
        enter(self.keeper(role))
    }

    /// With offloads, a batch of packets crosses the pair whole. Without, the kernel splits it, and joins it again.
    pub(crate) fn set_offloads(&self, are_on: bool) -> Result<()> {
        let (splits, joins) = if are_on { ("on", "off") } else { ("off", "on") };
        let line = format!("ethtool -K v tso {splits} tx-udp-segmentation {splits} gro {joins}");
        ROLES.into_iter().try_for_each(|role| run(self.keeper(role), &line))
    }

    /// Limits what a role sends while `measure` runs. Its queue holds 1,000 batches, as an interface's does by default.
    pub(crate) fn limited<T>(&self, sender: Role, mbit_per_s: u64, measure: impl FnOnce() -> Result<T>) -> Result<T> {
        let (keeper, device) = match (&self.host, sender) {
            (Some(host), Role::Caller) => (host, word(&Role::Server)),
            _ => (self.keeper(sender), "v".to_owned()),
        };
        run(
            keeper,
            &format!("tc qdisc add dev {device} root handle 1: tbf rate {mbit_per_s}mbit burst 128k limit 1m"),
        )?;
        run(keeper, &format!("tc qdisc add dev {device} parent 1:1 pfifo limit 1000"))?;
        let measured = measure()?;
        run(keeper, &format!("tc qdisc del dev {device} root"))?;
        Ok(measured)
    }
}

fn enter(keeper: &Child) -> Command {
    let mut command = Command::new("nsenter");
    command.args(["--net", "--target", &keeper.id().to_string()]);
    command
}

fn run(keeper: &Child, line: &str) -> Result<()> {
    let output = enter(keeper).args(line.split(' ')).output().context("nsenter")?;
    ensure!(output.status.success(), "`{line}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

fn namespace() -> Result<Child> {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo entered && exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut keeper = command.spawn().context("unshare")?;
    let entered = BufReader::new(keeper.stdout.as_mut().context("no output")?).read_line(&mut String::new())?;
    ensure!(entered > 0, "no network namespace can be created: this needs the capability CAP_SYS_ADMIN");
    Ok(keeper)
}
