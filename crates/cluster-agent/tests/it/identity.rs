//! Agents with certificates of another authority, and changes of certificates in a running cluster: they are renewed,
//! their authorities are replaced, they are revoked, and they expire.

mod expiry;
mod load;
mod token;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use outside_tools::openssl::{BOTH_USAGES, Openssl};
use outside_tools::skip_without;
use rustix::process::Signal;
use serde_json::Value;

use crate::admin::number;
use crate::agent::{Agent, Site, checked, cluster, cluster_command, rest, text};
use load::Load;

/// A directory mounted as in Kubernetes: its files are links through `..data`, which is switched to the next version in
/// one step.
struct Mounted {
    dir: PathBuf,
    version: u32,
}

const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

impl Mounted {
    fn new(dir: PathBuf, contents: [Vec<u8>; 3]) -> Self {
        std::fs::create_dir(&dir).expect("a directory");
        let mut mounted = Self { dir, version: 0 };
        mounted.replace(contents);
        for file in FILES {
            std::os::unix::fs::symlink(Path::new("..data").join(file), mounted.dir.join(file)).expect("a link");
        }
        mounted
    }

    fn replace(&mut self, contents: [Vec<u8>; 3]) {
        self.version += 1;
        let version = format!("..version-{}", self.version);
        std::fs::create_dir(self.dir.join(&version)).expect("a directory");
        for (file, content) in FILES.iter().zip(contents) {
            std::fs::write(self.dir.join(&version).join(file), content).expect("written");
        }
        let next = self.dir.join("..data-next");
        std::os::unix::fs::symlink(version, &next).expect("a link");
        std::fs::rename(next, self.dir.join("..data")).expect("moved");
    }
}

/// Five members with certificates as SPIRE issues them, below an intermediate authority.
struct Mesh {
    files: Openssl,
    mounted: Vec<Mounted>,
    agents: Vec<Agent>,
}

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

fn all_linked(agents: &mut [Agent]) {
    for agent in agents {
        for other in NAMES.into_iter().filter(|name| *name != agent.name).collect::<Vec<_>>() {
            agent.until_event("link_up", other);
        }
    }
}

impl Mesh {
    /// A new key and certificate for a member, signed by `by`, and the authorities in `trusted`.
    fn contents(files: &Openssl, name: &str, by: &str, trusted: &[&str]) -> [Vec<u8>; 3] {
        files.member(name, by, "ec:P-256", &format!("URI:spiffe://example.org/db/{name}"));
        let chain = files.joined(&[&format!("{name}.crt"), &format!("{by}.crt")]);
        [chain, files.read(&format!("{name}.key")), files.joined(trusted)]
    }

    fn start() -> Self {
        let files = Openssl::new();
        files.root("root", "ec:P-384");
        files.intermediate("first", "root", "ec:P-256", "");
        let mounted = NAMES.map(|name| {
            Mounted::new(files.path(&format!("{name}-mounted")), Self::contents(&files, name, "first", &["root.crt"]))
        });
        // An empty list.
        files.write("revoked.crl", files.revocation_list("first", &[]));
        let mut mesh = Self { files, mounted: Vec::from(mounted), agents: Vec::new() };
        for at in 0..NAMES.len() {
            let agent = mesh.spawn(at).ready();
            mesh.agents.push(agent);
        }
        all_linked(&mut mesh.agents);
        mesh
    }

    fn spawn(&self, at: usize) -> Agent {
        let mut command = cluster_command();
        let dir = &self.mounted[at].dir;
        command.args(["agent", "--bind", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--events", "json"]);
        command.args(["--cluster", "prod", "--identity", "spiffe://example.org/db/*"]);
        for (flag, file) in ["--cert", "--key", "--ca"].into_iter().zip(FILES) {
            command.arg(flag).arg(dir.join(file));
        }
        command.arg("--crl").arg(self.files.path("revoked.crl"));
        if let Some(seed) = self.agents.first() {
            command.args(["--join", &seed.bind]);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Agent::new(NAMES[at], command)
    }

    /// Gives every member a new certificate, one after the other.
    fn renew(&mut self, by: &str, trusted: &[&str]) {
        for (name, mounted) in NAMES.iter().zip(&mut self.mounted) {
            mounted.replace(Self::contents(&self.files, name, by, trusted));
        }
        self.read_now();
    }

    /// Every member keeps its certificate, but trusts other authorities.
    fn trust(&mut self, trusted: &[&str]) {
        for mounted in &mut self.mounted {
            let [certificate, key, _] = FILES.map(|file| std::fs::read(mounted.dir.join(file)).expect("it is there"));
            mounted.replace([certificate, key, self.files.joined(trusted)]);
        }
        self.read_now();
    }

    fn read_now(&self) {
        self.agents.iter().for_each(|agent| agent.signal(Signal::HUP));
        self.agents.iter().for_each(|agent| agent.until_error("key and certificate were reloaded"));
    }
}

/// Leaf, intermediate and root are replaced under load, and one member is revoked. No other member loses a request or a
/// link, or is declared failed.
#[test]
#[ignore = "takes half a minute: cargo xtask integration identity"]
fn a_foreign_authority_is_exchanged_from_the_leaf_to_the_root_under_load() {
    skip_without!(OPENSSL);
    let mut mesh = Mesh::start();
    let load = Load::begin(&mesh.agents);
    let settled = || rest(Duration::from_secs(2));
    settled();
    mesh.renew("first", &["root.crt"]);
    settled();
    mesh.files.intermediate("second", "root", "rsa:2048", "");
    mesh.renew("second", &["root.crt"]);
    settled();
    // The next root is first trusted next to the old one, then used for signing, then the only one.
    mesh.files.root("next", "ec:P-256");
    mesh.files.intermediate("third", "next", "ec:P-256", "");
    mesh.trust(&["root.crt", "next.crt"]);
    settled();
    mesh.renew("third", &["root.crt", "next.crt"]);
    settled();
    mesh.trust(&["next.crt"]);
    // Links made under the old root are re-established.
    rest(Duration::from_secs(8));
    for agent in &mut mesh.agents {
        let downs: Vec<Value> = agent.catch_up().iter().filter(|line| line["event"] == "link_down").cloned().collect();
        assert_eq!(downs, Vec::<Value>::new(), "{}", agent.name);
    }

    load.exclude("n5");
    mesh.files.write("revoked.crl", mesh.files.revocation_list("third", &["n5"]));
    mesh.read_now();
    for agent in &mut mesh.agents[..4] {
        let reason = agent.until_event("link_down", "n5")["reason"].as_str().map(str::to_owned);
        assert!(reason.is_some_and(|reason| reason.contains("certificate revoked")), "{}", agent.name);
    }
    settled();
    let answered = load.end();
    for agent in &mut mesh.agents[..4] {
        let wronged = |line: &&Value| line["event"] == "failed" && line["node"] != "n5";
        assert_eq!(agent.catch_up().iter().filter(wronged).count(), 0, "{}", agent.name);
    }
    checked(5, &format!("leaf, intermediate and root exchanged, one revoked: {answered} requests, none lost"));
}

/// The agents themselves renew certificates with such a short life, about every 20 s. A link outlives its certificate
/// briefly and is then re-established, again and again.
fn certificates_of_half_a_minute(length: Duration) {
    let site = Site::new("prod");
    let pki = site.pki();
    for name in NAMES {
        let issued = cluster(&["pki", "issue", pki.to_str().expect("a path"), "--name", name, "--for", "30s"]);
        assert!(issued.status.success(), "{}", text(&issued.stderr));
    }
    let settings = site.dir.path().join("settings.toml");
    std::fs::write(&settings, "[pool]\ncertificate_grace = '2s'\n").expect("written");
    let config = settings.to_str().expect("a path").to_owned();
    let mut agents = site.cluster(5, &["--admin", "127.0.0.1:0", "--config", &config]);
    all_linked(&mut agents);
    let load = Load::begin(&agents);
    rest(length);
    let answered = load.end();
    let (mut renewals, mut dials) = (0.0, 0.0);
    for agent in &mut agents {
        let admin = agent.admin.clone().expect("an admin address");
        let own = |series: &str| number(&admin, &format!("{series}{{node=\"{}\"}}", agent.name)).expect("a number");
        let renewed = own("cluster_certificate_renewals_total");
        assert!(renewed >= (length.as_secs() / 30) as f64, "{}: {renewed}", agent.name);
        assert!(own("cluster_certificate_seconds") > 0.0, "{}", agent.name);
        assert_eq!(own("cluster_certificate_renewal_failures_total"), 0.0, "{}", agent.name);
        renewals += renewed;
        dials += own("cluster_pool_dials_total");
        let wronged = |line: &&Value| line["event"] == "failed" || line["event"] == "link_down";
        let wrongs: Vec<Value> = agent.catch_up().iter().filter(wronged).cloned().collect();
        assert_eq!(wrongs, Vec::<Value>::new(), "{}", agent.name);
    }
    // Ten pairs of members, whose links have outlived their certificates more than once.
    assert!(dials >= 30.0, "{dials} dials");
    checked(
        5,
        &format!("{renewals} renewals and {dials} links in {} s, {answered} requests, none lost", length.as_secs()),
    );
}

#[test]
#[ignore = "takes 75 s: cargo xtask integration identity"]
fn certificates_of_half_a_minute_renew_themselves() {
    certificates_of_half_a_minute(Duration::from_secs(70));
}

/// The long version, for the integration run that takes minutes.
pub(crate) fn certificates_of_half_a_minute_for_long() {
    certificates_of_half_a_minute(Duration::from_secs(300));
}

/// Errors in the files are reported before anything starts, with the file, the problem and the remedy. A read-only
/// directory is sufficient.
#[test]
fn files_of_another_authority_are_all_that_an_agent_needs() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.member("db-1", "root", "rsa:2048", "DNS:localhost,DNS:db-1.db.example.org");
    files.key("other", "ec:P-256");
    let start = |key: &str, more: &[&str]| {
        let mut command = cluster_command();
        command.args(["agent", "--bind", "127.0.0.1:0", "--events", "json"]);
        command.args(["--cluster", "prod", "--identity", "*.db.example.org"]).args(more);
        for (flag, file) in [("--cert", "db-1.crt"), ("--key", key), ("--ca", "root.crt")] {
            command.arg(flag).arg(files.path(file));
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    };
    let refused = |key: &str, more: &[&str]| {
        let ended = start(key, more).output().expect("it runs");
        assert!(!ended.status.success());
        text(&ended.stderr)
    };
    let told = refused("other.key", &[]);
    assert!(told.contains("other.key cannot be used: the key does not match the certificate"), "{told}");
    let told = refused("db-1.key", &["--name", "db-2"]);
    assert!(told.contains("the certificate is for cluster://prod/db-1, not for db-2"), "{told}");

    let state = files.path("state");
    std::fs::create_dir(&state).expect("a directory");
    let state = state.join("cluster.state");
    let before = std::fs::read_dir(files.dir()).expect("it can be read").count();
    let agent = Agent::new("db-1", start("db-1.key", &["--state", state.to_str().expect("a path")])).ready();
    assert_eq!(
        std::fs::read_dir(files.dir()).expect("it can be read").count(),
        before,
        "nothing is written beside the keys"
    );
    assert!(state.with_extension("secret").exists(), "what makes a restart known is kept beside the state");
    agent.signal(Signal::TERM);
    assert_eq!(agent.wait().0, Some(0));
}

/// 4,096-bit RSA keys make the longest signatures. A member accused with them is declared failed as fast as any other.
#[test]
fn members_with_the_longest_keys_judge_like_others() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.key("n1", "rsa:4096");
    let mut agents: Vec<Agent> = Vec::new();
    for name in &NAMES[..4] {
        if *name != "n1" {
            std::fs::copy(files.path("n1.key"), files.path(&format!("{name}.key"))).expect("copied");
        }
        files.certificate(name, "root", &format!("subjectAltName=URI:cluster://prod/{name}\n{BOTH_USAGES}"), 5);
        let mut command = cluster_command();
        command.args(["agent", "--bind", "127.0.0.1:0", "--events", "json", "--profile", "local"]);
        for (flag, file) in [("--cert", format!("{name}.crt")), ("--key", "n1.key".into()), ("--ca", "root.crt".into())]
        {
            command.arg(flag).arg(files.path(&file));
        }
        if let Some(seed) = agents.first() {
            command.args(["--join", &seed.bind]);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        agents.push(Agent::new(name, command).ready());
    }
    for agent in &mut agents {
        for other in NAMES[..4].iter().filter(|name| **name != agent.name).collect::<Vec<_>>() {
            agent.until_event("link_up", other);
        }
    }
    let last = agents.pop().expect("four");
    last.signal(Signal::KILL);
    for agent in &mut agents {
        let evidence = agent.until_event("failed", "n4")["evidence"].clone();
        let accusers = evidence["accusers"].as_array().map_or(0, Vec::len);
        assert!(accusers >= 2, "{}: {evidence}", agent.name);
    }
}

/// A certificate request is created on the node, signed on the authority's machine, and the result is checked.
#[test]
fn a_key_never_leaves_its_machine() {
    let site = Site::new("prod");
    let (authority, node) = (site.pki(), site.dir.path().join("node"));
    let path = |path: &Path| path.to_str().expect("a path").to_owned();
    let says = |args: &[&str]| {
        let ran = cluster(args);
        assert!(ran.status.success(), "{args:?}: {}", text(&ran.stderr));
        text(&ran.stdout)
    };
    let refused = cluster(&["pki", "csr", &path(&node), "--name", "n1"]);
    assert!(text(&refused.stderr).contains("--cluster"), "{}", text(&refused.stderr));
    let told = says(&["pki", "csr", &path(&node), "--name", "n1", "--cluster", "prod"]);
    assert!(told.contains("n1.csr: have it signed for servers and clients"), "{told}");
    // With the hour, whole days are left also after the next second has begun.
    let told = says(&["pki", "sign", &path(&authority), &path(&node.join("n1.csr")), "--for", "30days 1h"]);
    assert!(told.starts_with("signed cluster://prod/n1: "), "{told}");
    for file in ["n1.crt", "ca.crt"] {
        std::fs::copy(authority.join(file), node.join(file)).expect("copied");
    }
    let told = says(&["pki", "show", &path(&node)]);
    assert!(told.contains("cluster://prod/n1\n") && told.contains("30 days left") && !told.contains("WRONG"), "{told}");
    let agent = Agent::new("n1", {
        let mut command = cluster_command();
        command.args(["agent", "--name", "n1", "--bind", "127.0.0.1:0", "--events", "json"]).arg("--pki").arg(&node);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    });
    drop(agent.ready());

    says(&["pki", "issue", &path(&authority), "--client", "loader"]);
    says(&["pki", "revoke", &path(&authority), "--client", "loader"]);
    let shown = cluster(&["pki", "show", &path(&authority), "--json"]);
    assert_eq!(shown.status.code(), Some(1));
    assert!(text(&shown.stderr).contains("1 of 3 certificates cannot be used"), "{}", text(&shown.stderr));
    let reports: Vec<Value> = serde_json::from_slice(&shown.stdout).expect("JSON");
    let loader =
        reports.iter().find(|report| report["names"][0] == "cluster://prod/client/loader").expect("it is there");
    assert_eq!(loader["problem"], "it is revoked");
}
