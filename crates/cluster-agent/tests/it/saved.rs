//! Files and variables as people save them: the agent reads what is meant, or refuses once, with the cause.

use std::process::{Command, Stdio};
use std::time::Duration;

use outside_tools::openssl::{BOTH_USAGES, Openssl};
use outside_tools::skip_without;
use outside_tools::wait::{self, ensure};
use rustix::process::Signal;

use crate::admin::get;
use crate::agent::{Agent, Site, TIMEOUT, cluster, cluster_command, text};

/// Waits until a state is reached.
#[track_caller]
pub(crate) fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    wait::until_blocking(TIMEOUT, Duration::from_millis(20), || ensure(is_so(), what));
}

/// The authority `ca` with the members `a` and `b`.
fn authority() -> Openssl {
    let files = Openssl::new();
    files.root("ca", "ec:P-256");
    ["a", "b"].iter().for_each(|name| files.member(name, "ca", "ec:P-256", &format!("URI:cluster://prod/{name}")));
    files
}

/// An agent with a settings file of these lines. The address and the keys of `name` are added unless they are there.
fn agent_with(files: &Openssl, name: &str, lines: &str) -> Command {
    let usual = [
        ("bind", "127.0.0.1:0".into()),
        ("cert", format!("{name}.crt")),
        ("key", format!("{name}.key")),
        ("ca", "ca.crt".into()),
    ];
    let unsaid = usual.iter().filter(|(key, _)| !lines.lines().any(|line| line.starts_with(&format!("{key} "))));
    let settings: String = unsaid.map(|(key, value)| format!("{key} = '{value}'\n")).collect();
    files.write(&format!("{name}.toml"), settings + lines);
    let mut command = cluster_command();
    command.args(["agent", "--events", "json", "--config", &format!("{name}.toml")]).current_dir(files.dir());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Both `config check` and a start must refuse these settings. Returns what each says.
fn refusals(files: &Openssl, lines: &str) -> [String; 2] {
    let start = agent_with(files, "a", lines);
    let checked = cluster_command().args(["config", "check", "a.toml"]).current_dir(files.dir()).output();
    let checked = checked.expect("it runs");
    assert!(!checked.status.success(), "{lines}: {}", text(&checked.stdout));
    let (code, _, log) = Agent::new("a", start).wait();
    assert!(matches!(code, Some(1 | 2)), "{lines}: {code:?} {log}");
    [text(&checked.stderr), log]
}

#[track_caller]
fn assert_refused(files: &Openssl, lines: &str, cause: &str) {
    for said in refusals(files, lines) {
        assert!(said.matches(cause).count() == 1 && said.len() < 500, "{lines}: {cause}: {:.600}", said);
    }
}

fn said_by(args: &[&str]) -> String {
    let output = cluster(args);
    text(&output.stdout) + &text(&output.stderr)
}

fn assert_kept_out(files: &Openssl, by: &Agent) {
    let mut b = Agent::new("b", agent_with(files, "b", &format!("join = ['{}']", by.bind))).ready();
    let first = b.until("how its join went", |line| line["event"] == "join_failed" || line["event"] == "joined");
    assert!(first["reason"].as_str().is_some_and(|reason| reason.contains("revoked")), "{first}");
}

#[test]
fn a_list_that_a_crash_has_zeroed_lifts_no_revocation() {
    skip_without!(OPENSSL);
    let files = authority();
    files.write("revoked", "b\n");
    let a = Agent::new("a", agent_with(&files, "a", "revoked = 'revoked'\nadmin = '127.0.0.1:0'")).ready();
    files.write("revoked", "\0\0");
    let said = said_by(&["reload", "--admin", a.admin.as_deref().expect("an address")]);
    assert!(said.contains("a crash has left zeros"), "{said}");
    assert_kept_out(&files, &a);
    assert_refused(&files, "revoked = 'revoked'", "a crash has left zeros");
}

#[test]
fn a_list_that_cannot_be_verified_stops_a_start_and_lets_nobody_back_in() {
    skip_without!(OPENSSL);
    let files = authority();
    files.root("other", "ec:P-256");
    files.write("other.crl", files.revocation_list("other", &[]));
    files.write("ours.crl", files.revocation_list("ca", &["b"]));
    assert_refused(
        &files,
        "crl = ['other.crl']",
        "other.crl cannot be used: the revocation list of CN=other cannot be verified",
    );
    let digest = if cfg!(any(feature = "aws-lc-rs", feature = "fips")) { "sha1" } else { "sha512" };
    files.run(&format!("ca -config ca.cnf -cert ca.crt -keyfile ca.key -gencrl -crldays 7 -md {digest} -out odd.crl"));
    assert_refused(&files, "crl = ['odd.crl']", "its signature algorithm is not supported");

    files.write("revoked", "");
    let a = Agent::new("a", agent_with(&files, "a", "crl = ['ours.crl']\nrevoked = 'revoked'\nadmin = '127.0.0.1:0'"))
        .ready();
    let admin = a.admin.as_deref().expect("an address");
    let good = files.read("ours.crl");
    files.write("ours.crl", files.read("other.crl"));
    files.write("revoked", "c");
    for _again in 0..3 {
        assert!(said_by(&["reload", "--admin", admin]).contains("CN=other cannot be verified"));
        assert_eq!(said_by(&["health", "--admin", admin]).matches("CN=other cannot be verified").count(), 1);
    }
    assert_kept_out(&files, &a);
    files.write("ours.crl", good);
    let said = said_by(&["reload", "--admin", admin]);
    assert!(
        said.ends_with("\nrevoked: node c, 1 certificate on the list of CN=ca\n") && !said.contains("newly"),
        "{said}"
    );
    assert!(!said_by(&["health", "--admin", admin]).contains("verified"));
}

#[test]
fn a_reload_and_a_check_say_whom_a_pasted_list_revokes() {
    skip_without!(OPENSSL);
    let files = authority();
    files.write("revoked", "old\n");
    let a = Agent::new("a", agent_with(&files, "a", "revoked = 'revoked'\nadmin = '127.0.0.1:0'")).ready();
    files.run("x509 -in b.crt -outform DER -out b.der");
    files.run("dgst -sha256 -r -out b.sum b.der");
    let digits = text(&files.read("b.sum")[..64]);
    files.write("revoked", format!("# gone\rold\r{digits}\rclient/ops\r"));
    let said = said_by(&["reload", "--admin", a.admin.as_deref().expect("an address")]);
    assert_kept_out(&files, &a);
    let new = format!("fingerprint or node {}…", &digits[..6]);
    let all = format!("revoked: {new}, node old, client ops\n");
    assert_eq!(said, format!("reloaded: the changes are in effect\nnewly revoked: {new}, client ops\n{all}"));
    let checked = cluster_command().args(["config", "check", "a.toml"]).current_dir(files.dir()).output();
    assert!(text(&checked.expect("it runs").stdout).ends_with(&all));
}

#[test]
fn a_reload_and_the_log_say_whom_a_replaced_list_lets_back_in() {
    skip_without!(OPENSSL);
    let files = authority();
    files.write("revoked", "old\nkept\n");
    let a = Agent::new("a", agent_with(&files, "a", "revoked = 'revoked'\nadmin = '127.0.0.1:0'")).ready();
    files.write("revoked", "kept\nnew\n");
    let said = said_by(&["reload", "--admin", a.admin.as_deref().expect("an address")]);
    assert!(said.contains("\nrevocations lifted: node old\n"), "{said}");
    a.until_error("revocations were lifted");
}

#[test]
fn a_file_that_cannot_be_read_lifts_nothing_and_holds_up_no_other() {
    skip_without!(OPENSSL);
    let files = authority();
    files.member("c", "ca", "ec:P-256", "URI:cluster://prod/c");
    files.write("one.crl", files.revocation_list("ca", &["c"]));
    files.write("two.crl", files.revocation_list("ca", &[]));
    files.write("revoked", "old");
    let lines = "crl = ['one.crl', 'two.crl']\nrevoked = 'revoked'\nadmin = '127.0.0.1:0'";
    let a = Agent::new("a", agent_with(&files, "a", lines)).ready();
    let admin = a.admin.as_deref().expect("an address");
    let good = files.read("one.crl");
    files.write("one.crl", "");
    files.write("revoked", "<html>");
    files.write("two.crl", files.revocation_list("ca", &["b"]));
    let names_both = |verb| {
        let said = said_by(&[verb, "--admin", admin]);
        said.contains("one.crl cannot be used") && said.contains("revoked cannot be used")
    };
    (0..3).for_each(|_again| assert!(names_both("reload")));
    eventually("health names the files", || names_both("health"));
    assert_kept_out(&files, &a);
    files.write("one.crl", good);
    files.write("revoked", "old");
    let said = said_by(&["reload", "--admin", admin]);
    assert!(said.contains("revoked: node old, 1 certificate") && !said.contains("newly"), "{said}");
}

#[test]
fn a_reload_names_new_serial_numbers_and_a_check_says_what_it_cannot_verify() {
    skip_without!(OPENSSL);
    let files = authority();
    files.run("x509 -req -in a.csr -CA ca.crt -CAkey ca.key -set_serial 0x1234 -extfile a.ext -out next.crt");
    files.write("ours.crl", files.revocation_list("ca", &["b"]));
    let a = Agent::new("a", agent_with(&files, "a", "crl = 'ours.crl'\nadmin = '127.0.0.1:0'")).ready();
    files.write("ours.crl", files.revocation_list("ca", &["next"]));
    let said = said_by(&["reload", "--admin", a.admin.as_deref().expect("an address")]);
    assert!(said.contains("newly revoked: serial 1234 on the list of CN=ca\n"), "{said}");
    files.write("bare.toml", "crl = 'ours.crl'");
    let checked = cluster_command().args(["config", "check", "bare.toml"]).current_dir(files.dir()).output();
    assert!(text(&checked.expect("it runs").stdout).contains("crl is not verified"));
}

#[test]
fn files_that_are_too_long_are_refused_with_their_limit() {
    skip_without!(OPENSSL);
    let files = authority();
    std::fs::File::create(files.path("huge")).and_then(|file| file.set_len(1 << 30)).expect("a sparse file");
    for (key, mib) in [("revoked", 16), ("ca", 16), ("cert", 16), ("key", 16), ("crl", 64), ("state", 64)] {
        assert_refused(&files, &format!("{key} = 'huge'"), &format!("it is longer than {mib} MiB"));
    }
    assert_refused(&files, "ca = '/dev/zero'", "it is longer than 16 MiB");
    assert!(said_by(&["agent", "--config", "/dev/zero"]).contains("it is longer than 1 MiB"));
    files.write("long", "x".repeat(100_000));
    assert_refused(&files, "revoked = 'long'", "line 1: \"xxx");
}

#[test]
fn a_value_of_100_kb_does_not_hide_why_it_is_refused() {
    let long = "x".repeat(100_000);
    let by_variable = cluster_command().arg("agent").env("CLUSTER_NAME", &long).output().expect("it runs");
    for (said, cause, len_max) in [
        (said_by(&["agent", "--name", &long]), "the name is 100000 bytes long", 500),
        (text(&by_variable.stderr), "the name is 100000 bytes long", 500),
        (said_by(&["explain", &"x ".repeat(50_000)]), "the name is 100000 bytes long", 500),
        (said_by(&["agent", "--metrics", &long]), "give an IP address with a port", 500),
        (said_by(&["agent", "--config", &long]), "name too long", 5_000),
    ] {
        assert!(said.contains(cause) && said.len() < len_max, "{cause}: {} bytes: {said:.600}", said.len());
    }
}

#[test]
fn certificates_and_lists_of_no_use_are_refused_once_with_the_cause() {
    skip_without!(OPENSSL);
    let files = authority();
    files.run("pkcs12 -export -in a.crt -inkey a.key -passout pass: -out a.p12");
    files.run("crl2pkcs7 -nocrl -certfile ca.crt -out ca.p7b");
    files.run("pkcs8 -topk8 -in a.key -passout pass:word -outform DER -out locked.der");
    files.run("base64 -in a.key -out a.b64");
    files.write("cut.key", &files.read("a.key")[..100]);
    files.write("index", "");
    files.write("ca.cnf", "[ca]\ndefault_ca=all\n[all]\ndatabase=index\ndefault_md=default\n");
    files.run("ca -config ca.cnf -cert ca.crt -keyfile ca.key -gencrl -crldays 7 -out old.crl");
    files.run("x509 -req -in a.csr -CA ca.crt -CAkey ca.key -sha1 -extfile a.ext -out odd.crt");
    files.intermediate("narrow", "ca", "ec:P-256", "nameConstraints=critical,permitted;URI:prod");
    files.certificate("b", "narrow", &format!("subjectAltName=URI:cluster://prod/b\n{BOTH_USAGES}"), 1);
    files.write("b.crt", files.joined(&["b.crt", "narrow.crt"]));
    files.write("old.der", without_version(&files));
    for (lines, cause) in [
        ("cert = 'a.p12'", "unpack it with `openssl pkcs12"),
        ("key = 'a.p12'", "unpack it with `openssl pkcs12"),
        ("ca = 'ca.p7b'", "unpack it with `openssl pkcs7"),
        ("key = 'locked.der'", "protected by a password"),
        ("key = 'a.b64'", "base64 -d"),
        ("key = 'cut.key'", "it is truncated"),
        ("cert = 'old.der'", "the certificate has version 1"),
        ("crl = ['old.crl']", "it has version 1"),
        ("cert = 'odd.crt'", "have it signed with SHA-256"),
        ("cert = 'b.crt'\nkey = 'b.key'", "CN=narrow has name constraints on URIs, which are not supported"),
    ] {
        assert_refused(&files, lines, cause);
    }
}

/// The certificate of `a` as version 1, which not every openssl can make.
fn without_version(files: &Openssl) -> Vec<u8> {
    files.run("x509 -in a.crt -outform DER -out a.der");
    let der = files.read("a.der");
    let at = der.windows(5).position(|field| field == [0xa0, 3, 2, 1, 2]).expect("a version");
    let mut old = [&der[..at], &der[at + 5..]].concat();
    // The lengths of the body and of the whole, which end just before it and at byte 4.
    for end in [at, 4] {
        let less = (u16::from_be_bytes([old[end - 2], old[end - 1]]) - 5).to_be_bytes();
        old[end - 2..end].copy_from_slice(&less);
    }
    old
}

#[test]
fn keys_are_read_indented_and_as_windows_saves_them() {
    skip_without!(OPENSSL);
    let files = authority();
    let indented: String = text(&files.read("a.key")).lines().map(|line| format!("    {line}\n")).collect();
    files.write("a.key", format!("key: |\n{indented}"));
    let wide = format!("\u{feff}{}", text(&files.read("a.crt")).replace('\n', "\r\n"));
    files.write("a.crt", Vec::from_iter(wide.encode_utf16().flat_map(u16::to_le_bytes)));
    files.write("ca.crt", text(&files.read("ca.crt")).replace('\n', " "));
    assert_eq!(Agent::new("a", agent_with(&files, "a", "")).ready().name, "a");
}

#[test]
fn a_check_refuses_the_places_that_a_start_refuses() {
    skip_without!(OPENSSL);
    let files = authority();
    std::fs::create_dir(files.path("directory")).expect("a directory");
    files.write("damaged.secret", "zz");
    let long = format!("admin = './{}'", "x".repeat(200));
    let free =
        std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port").to_string();
    let twice = format!("admin = '{free}'\nmetrics = '{free}'");
    for (lines, named) in [
        ("admin = './s/'", "./s/"),
        ("admin = ['./s', './s']", "./s"),
        (&twice, &free),
        ("state = 'directory'", "directory cannot be used"),
        ("state = 'damaged.json'", "damaged.secret"),
        ("admin = 'missing/admin'", "missing"),
        ("admin = './a.crt'", "a.crt"),
        (&long, "xxx"),
        // From a network reserved for documentation, so no machine has it.
        ("metrics = '192.0.2.1:0'", "192.0.2.1"),
    ] {
        refusals(&files, lines).iter().for_each(|said| assert!(said.contains(named), "{lines}: {said}"));
    }
}

#[test]
fn variables_are_read_as_an_env_file_means_them() {
    let site = Site::new("prod");
    let mut a = site.agent("a", &[]);
    let mut command = cluster_command();
    command.env("CLUSTER_META", "role=db, rack=r1,\r").env("\u{feff}CLUSTER_ZONE", "\"room 1\" \r");
    command.env("CLUSTER_JOIN", format!("{0}, {0},", a.bind)).env("CLUSTER_PROFILE", "lan\r");
    command
        .env("CLUSTER_ADMIN", "http://127.0.0.1:0/ ")
        .env("CLUSTER_LOG_FORMAT", "'text'")
        .env("CLUSTER_EXPECT", "\r");
    let b = site.spawn_with(command, "b", "127.0.0.1:0", &[]).ready();
    a.until_event("joined", "b");
    let asked = cluster_command()
        .arg("meta")
        .env("CLUSTER_ADMIN", format!("{}\r", b.admin.as_deref().expect("an address")))
        .output();
    assert_eq!(text(&asked.expect("it runs").stdout), "rack=r1\nrole=db\nzone=room 1\n");
    for (zone, cause) in
        [("\"a", "a quote that is not closed"), ("a # the rack", "the `#` in CLUSTER_ZONE is part of the value")]
    {
        let said = text(&cluster_command().arg("agent").env("CLUSTER_ZONE", zone).output().expect("it runs").stderr);
        assert!(said.contains(cause), "{said}");
    }
}

#[test]
fn pairs_in_a_variable_lose_their_quotes_and_a_doubt_is_told() {
    let (site, mut command) = (Site::new("prod"), cluster_command());
    command.env("CLUSTER_META", "\"tags=a,b\", rack=\"r1\"\nrole=db x=1");
    let a = site.spawn_with(command, "a", "127.0.0.1:0", &["--admin", "127.0.0.1:0"]).ready();
    assert_eq!(
        said_by(&["meta", "--admin", a.admin.as_deref().expect("an address")]),
        "rack=r1\nrole=db x=1\ntags=a,b\n"
    );
    a.signal(Signal::TERM);
    assert!(a.wait().2.contains("warning: CLUSTER_META has `=` after a blank"));
}

#[test]
fn control_characters_in_values_and_paths_stay_text() {
    const FORGED: &str = "x\nFORGED\u{1b}[2J";
    let site = Site::new("prod");
    let seeds = format!("file:{}/{}", site.dir.path().display(), FORGED);
    let settings = site.dir.path().join("settings.toml");
    std::fs::write(&settings, format!("discover = [{}]", serde_json::json!(seeds))).expect("written");
    let meta = format!("note={FORGED}");
    let agent =
        site.agent("a", &["--admin", "127.0.0.1:0", "--meta", &meta, "--config", settings.to_str().expect("a path")]);
    let admin = agent.admin.clone().expect("an address");
    eventually("discovery fails", || get(&admin, "/healthz").1.contains("FORGED"));
    let mut said = Vec::from(["meta", "members", "health", "doctor"].map(|verb| said_by(&[verb, "--admin", &admin])));
    said.extend([said_by(&["config", "check", FORGED]), said_by(&["pki", "show", FORGED])]);
    said.extend([said_by(&["agent", "--discover", &seeds]), said_by(&["agent", &format!("--{FORGED}")])]);
    agent.signal(Signal::TERM);
    said.push(agent.wait().2);
    for said in said {
        assert!(said.contains("x\\nFORGED") && !said.contains("\nFORGED") && !said.contains('\u{1b}'), "{said}");
    }
}

#[cfg(unix)]
#[test]
fn the_openssl_recipe_runs_as_written() {
    skip_without!(OPENSSL);
    let page = include_str!("../../../../docs/operations/security.md");
    let recipe = page.split("## openssl").nth(1).and_then(|rest| rest.split("```sh").nth(1)?.split("```").next());
    // Any free port, and no shell left over when the agent is ended.
    let recipe = recipe.expect("a recipe").replace(":7946", ":0").replace("cluster agent", "exec cluster agent");
    let (files, mut command) = (Openssl::new(), Command::new("sh"));
    let programs = std::path::Path::new(env!("CARGO_BIN_EXE_cluster")).parent().expect("a directory").display();
    let path = format!("{programs}:{}", std::env::var("PATH").expect("a path"));
    // What `cluster pki csr` prints is not an event.
    let script = format!("exec 3>&1 >&2\n{} >&3", recipe.trim_end());
    command.args(["-ec", &script]).env("PATH", path).env("CLUSTER_EVENTS", "json").current_dir(files.dir());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    assert_eq!(Agent::new("db-1", command).until("ready", |_| true)["node"], "db-1");
}

#[test]
fn a_state_file_is_written_behind_its_symbolic_link() {
    let site = Site::new("prod");
    let link = site.dir.path().join("state.json");
    std::fs::create_dir(site.dir.path().join("disk")).expect("made");
    std::os::unix::fs::symlink("disk/state.json", &link).expect("linked");
    let _agent = site.agent("a", &["--profile", "local", "--roster", "a", "--state", link.to_str().expect("a path")]);
    eventually("the state is written", || link.exists());
    assert!(link.is_symlink());
}
