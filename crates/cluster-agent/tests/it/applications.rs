//! An application that is started from the environment, and operated like an agent: `tests/programs/application.rs`.

pub(crate) mod embedded;

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use crate::admin::{get, http};
use crate::agent::{Agent, Site, TIMEOUT, built, cluster, command_of, has, new_token, text, within};

fn application(site: &Site) -> Command {
    let mut command = command_of(&built("examples/application"));
    command.current_dir(site.dir.path()).env("CLUSTER_PKI", site.pki()).env("CLUSTER_NAME", "app");
    command.env("CLUSTER_BIND", "127.0.0.1:0").env("CLUSTER_ADMIN", "127.0.0.1:0");
    command
}

/// The application and its admin address.
fn start(site: &Site, variables: &[(&str, &str)]) -> (Agent, String) {
    let mut command = application(site);
    command.envs(variables.iter().copied());
    let app = Agent::run("app", command);
    let admin = app.admin.clone().unwrap();
    (app, admin)
}

fn tell(site: &Site, what: &str, is_so: bool) {
    let path = site.dir.path().join(what);
    if is_so { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
}

fn until_ready(admin: &str) {
    within(TIMEOUT, || has(get(admin, "/readyz").1, r#""ready":true"#));
}

fn until_unready(admin: &str, kind: &str) {
    within(TIMEOUT, || has(get(admin, "/readyz").1, &format!(r#""kind":"{kind}""#)));
    assert_eq!(get(admin, "/readyz").0, 503);
}

#[test]
fn a_database_or_its_url_in_the_place_of_the_state_file_is_refused_and_neither_moved_nor_shown() {
    let site = Site::new("prod");
    let files =
        [("wallet.db", &b"SQLite format 3\0\x10\0"[..]), ("wallet.db-wal", b""), ("wallet.db-shm", b"\x18\xe2")];
    for (name, bytes) in files {
        fs::write(site.dir.path().join(name), bytes).unwrap();
    }
    let urls = ["postgres://app:secret@db/app", "host=db password=secret", "mysql://app:secret@db", "sqlite:wallet.db"];
    for (state, words) in
        files.map(|(name, _)| (name, "SQLite database")).into_iter().chain(urls.map(|url| (url, "is a URL")))
    {
        let mut command = application(&site);
        command.env("CLUSTER_STATE", state).stdout(Stdio::piped()).stderr(Stdio::piped());
        let (code, _, log) = Agent::new("app", command).wait();
        let log = format!("{log:?}");
        assert!(
            code != Some(0) && log.contains(words) && !log.contains(":secret") && !log.contains("=secret"),
            "{state}: {log}"
        );
    }
    for (name, bytes) in files {
        assert_eq!(fs::read(site.dir.path().join(name)).unwrap(), bytes);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_supervisor_with_an_abstract_socket_is_told_of_the_start() {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let site = Site::new("prod");
    let name = site.dir.path().to_str().unwrap();
    let supervisor = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).unwrap()).unwrap();
    supervisor.set_read_timeout(Some(TIMEOUT)).unwrap();
    let _app = start(&site, &[("NOTIFY_SOCKET", &format!("@{name}"))]);
    let mut message = [0; 64];
    let len = supervisor.recv(&mut message).unwrap();
    assert_eq!(text(&message[..len]), "READY=1\n");
}

#[test]
fn it_is_ready_once_it_runs_and_while_its_check_passes() {
    let site = Site::new("prod");
    tell(&site, "starting", true);
    let (app, admin) = start(&site, &[]);
    until_unready(&admin, "starting");
    tell(&site, "starting", false);
    until_ready(&admin);
    let own = fs::read_to_string(site.dir.path().join("address")).unwrap();
    assert_eq!(get(&own, "/internal/readyz").0, 200);
    assert_eq!(get(&own, "/internal/members").0, 404);

    tell(&site, "store-down", true);
    until_unready(&admin, "check_failed");
    let (status, body) = get(&own, "/internal/readyz");
    assert!(status == 503 && !body.contains("refuses"), "{body}");
    assert_eq!(get(&own, "/internal/healthz").0, 200);
    has(get(&own, "/internal/metrics").1, "cluster_ready{node=\"app\"} 0").unwrap();
    let agent = site.agent("n1", &["--join", &app.bind, "--admin", "127.0.0.1:0"]);
    let finding = r#""kind":"check_failed","nodes":["app"]"#;
    within(TIMEOUT, || has(get(agent.admin.as_ref().unwrap(), "/doctor").1, finding));
    tell(&site, "store-down", false);
    until_ready(&admin);
}

#[test]
fn its_listeners_answer_while_its_runtime_hangs_and_say_so() {
    let site = Site::new("prod");
    let seed = site.agent("n1", &[]);
    let (_app, admin) = start(&site, &[("CLUSTER_JOIN", &seed.bind)]);
    until_ready(&admin);
    tell(&site, "hang", true);
    until_unready(&admin, "application_hangs");
    for path in ["/", "/metrics", "/members", "/explain/n1", "/leaders"] {
        assert_eq!(get(&admin, path).0, 200, "{path}");
    }
    for path in ["/shards", "/kv", "/doctor", "/doctor/pairs"] {
        let (status, body) = get(&admin, path);
        assert!(status == 503 && body.contains("application hangs"), "{path}: {body}");
    }
    tell(&site, "hang", false);
    until_ready(&admin);
    assert_eq!(get(&admin, "/doctor").0, 200);
}

#[test]
fn a_signal_can_announce_a_restart_also_during_the_start_while_the_command_still_leaves() {
    for (is_starting, event) in [(false, "away"), (true, "away"), (false, "left")] {
        let site = Site::new("prod");
        let mut seed = site.agent("n1", &[]);
        tell(&site, "restarts", true);
        if is_starting {
            tell(&site, "starting", true);
        }
        let (app, admin) = start(&site, &[("CLUSTER_JOIN", &seed.bind)]);
        seed.until_event("joined", "app");
        if !is_starting {
            until_ready(&admin);
        }
        if event == "away" {
            app.signal(Signal::TERM);
        } else {
            assert!(cluster(&["leave", "--admin", &admin]).status.success());
        }
        seed.until_event(event, "app");
    }
}

#[test]
fn it_turns_unready_and_drains_before_it_leaves() {
    for event in ["left", "away"] {
        let site = Site::new("prod");
        let mut seed = site.agent("n1", &["--admin", "127.0.0.1:0"]);
        let (app, admin) = start(&site, &[("CLUSTER_JOIN", &seed.bind)]);
        until_ready(&admin);
        seed.until_event("joined", "app");
        tell(&site, "draining", true);
        if event == "left" {
            app.signal(Signal::TERM);
        } else {
            assert!(cluster(&["leave", "--restart-within=60s", "--admin", &admin]).status.success());
        }
        until_unready(&admin, "leaving");
        let asked = cluster(&["request", "app", "there", "--admin", seed.admin.as_ref().unwrap()]);
        assert_eq!(text(&asked.stdout), "there\n");
        assert!(!seed.has_said(event));
        tell(&site, "draining", false);
        seed.until_event(event, "app");
        assert_eq!(app.wait().0, Some(0));
    }
}

#[test]
fn a_drain_ends_at_its_timeout_or_at_a_second_signal() {
    let site = Site::new("prod");
    tell(&site, "draining", true);
    let (app, admin) = start(&site, &[]);
    until_ready(&admin);
    app.signal(Signal::TERM);
    until_unready(&admin, "leaving");
    app.signal(Signal::TERM);
    has(app.wait().2, "second signal").unwrap();

    tell(&site, "impatient", true);
    let (app, admin) = start(&site, &[]);
    until_ready(&admin);
    app.signal(Signal::TERM);
    let (code, said, errors) = app.wait();
    assert!(code == Some(1) && errors.contains("did not end within 10ms"), "{errors}");
    assert_eq!(said.last().unwrap()["event"], "shutdown");
}

#[test]
fn it_ends_when_another_process_has_its_name() {
    let site = Site::new("prod");
    let mut seed = site.agent("n1", &[]);
    let _first = site.agent("app", &["--join", &seed.bind]);
    seed.until_event("joined", "app");
    let (code, _, errors) = start(&site, &[("CLUSTER_JOIN", &seed.bind)]).0.wait();
    assert!(code == Some(1) && errors.contains("choose another CLUSTER_NAME"), "{errors}");
}

#[test]
fn it_takes_no_socket_and_no_signal_unasked() {
    let site = Site::new("prod");
    tell(&site, "starting", true);
    let mut command = application(&site);
    command.env_remove("CLUSTER_ADMIN").env_remove("CLUSTER_PKI").env("CLUSTER_TOKEN", new_token());
    command.env("CLUSTER_RUNTIME_DIR", site.dir.path());
    let app = Agent::run("app", command);
    assert_eq!(app.admin, None);
    app.signal(Signal::TERM);
    assert_eq!(app.wait().0, None, "the signal has ended it");
}

/// Starts the application, and holds it before `run` until the seed knows it.
fn starting(site: &Site) -> (Agent, Agent, String) {
    let mut seed = site.agent("n1", &[]);
    tell(site, "starting", true);
    let (app, admin) = start(site, &[("CLUSTER_JOIN", &seed.bind)]);
    seed.until_event("joined", "app");
    (seed, app, admin)
}

#[test]
fn a_signal_before_it_runs_lets_it_leave_first() {
    for (signal, reaches_run) in [(Signal::TERM, false), (Signal::INT, false), (Signal::TERM, true)] {
        let site = Site::new("prod");
        let (mut seed, app, _) = starting(&site);
        app.signal(signal);
        if reaches_run {
            tell(&site, "starting", false);
        }
        seed.until_event("left", "app");
        assert_eq!(app.wait().0, reaches_run.then_some(0));
    }
}

#[test]
fn a_handler_of_its_own_keeps_the_signals_before_it_runs() {
    let site = Site::new("prod");
    tell(&site, "handles-signals", true);
    let (mut seed, app, admin) = starting(&site);
    for said in ["listening", "caught 1", "caught 2"] {
        app.until_error(said);
        if said != "caught 2" {
            app.signal(Signal::TERM);
        }
    }
    tell(&site, "starting", false);
    until_ready(&admin);
    assert!(!seed.has_said("left"));
}

#[test]
fn its_successor_is_let_in_while_it_drains() {
    let site = Site::new("prod");
    let mut seed = site.agent("n1", &[]);
    let (app, admin) = start(&site, &[("CLUSTER_JOIN", &seed.bind)]);
    until_ready(&admin);
    tell(&site, "draining", true);
    app.signal(Signal::TERM);
    until_unready(&admin, "leaving");
    let mut successor = site.agent("app", &["--join", &seed.bind, "--admin", "127.0.0.1:0"]);
    successor.until("a refusal", |line| line["event"] == "join_failed");
    tell(&site, "draining", false);
    seed.until_event("left", "app");
    until_ready(successor.admin.as_ref().unwrap());
}

#[test]
fn a_seed_that_advertises_a_wrong_address_is_told_so() {
    let site = Site::new("prod");
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let wrong = silent.local_addr().unwrap().to_string();
    let (app, admin) = start(&site, &[("CLUSTER_ADVERTISE", &wrong)]);
    let _member = site.agent("n1", &["--join", &app.bind]);
    let said = format!("n1 does not reach this node at {wrong}");
    within(TIMEOUT, || has(get(&admin, "/readyz").1, &said));
}

#[test]
fn its_variables_override_its_settings_file_and_a_reader_changes_nothing() {
    let site = Site::new("prod");
    fs::write(site.dir.path().join("app.toml"), "zone = 'a'\nmeta = { role = 'web' }").unwrap();
    let variables = [("CLUSTER_CONFIG", "app.toml"), ("CLUSTER_ZONE", "\"b\"\r"), ("CLUSTER_ADMIN_ROLE", "")];
    let (_app, admin) = start(&site, &variables);
    has(get(&admin, "/members").1, r#""meta":{"role":"web","zone":"b"}"#).unwrap();
    let description: Value = serde_json::from_str(&get(&admin, "/openapi.json").1).unwrap();
    for (path, methods) in description["paths"].as_object().unwrap() {
        if methods["post"].is_object() && path != "/request" {
            assert_eq!(http(&admin, "POST", path, "{}").0, 403, "{path}");
        }
    }
}

#[test]
fn a_mistyped_variable_gets_a_warning() {
    let site = Site::new("prod");
    let (app, _) = start(&site, &[("CLUSTER_JION", "x"), ("CLUSTER_SIZE", "3"), ("CLUSTER_AS", "ops")]);
    app.signal(Signal::KILL);
    assert_eq!(app.wait().2, "warning: CLUSTER_JION is not a setting: did you mean CLUSTER_JOIN?");
}

#[test]
fn an_error_names_the_variable_or_the_port() {
    let site = Site::new("prod");
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let [tcp_addr, udp_addr] = [tcp.local_addr(), udp.local_addr()].map(|addr| addr.unwrap().to_string());
    let token = new_token();
    for (variable, value, words) in [
        ("CLUSTER_PROFILE", "moon", "'moon' for 'CLUSTER_PROFILE'"),
        ("CLUSTER_EXPECT", &token, "CLUSTER_EXPECT"),
        ("CLUSTER_BIND", "", "CLUSTER_BIND is missing"),
        ("CLUSTER_PKI", "", "CLUSTER_TOKEN_FILE"),
        ("CLUSTER_CONFIG", "absent.toml", "the CLUSTER_CONFIG file absent.toml cannot be read"),
        ("CLUSTER_ADMIN", "absent/admin", "CLUSTER_ADMIN: the admin socket absent/admin"),
        ("CLUSTER_METRICS", &tcp_addr, &format!("CLUSTER_METRICS: the metrics address {tcp_addr}")),
        ("CLUSTER_METRICS", ":8002", "such as 127.0.0.1:8002"),
        ("CLUSTER_BIND", &udp_addr, &udp_addr),
    ] {
        let error = text(&application(&site).env(variable, value).output().unwrap().stderr);
        // That is how an error looks that `main` has returned.
        assert!(error.starts_with("Error: ") && error.contains(words), "{error}");
        assert!(![" --", "flag", &token].iter().any(|wrong| error.contains(wrong)), "{error}");
    }
}
