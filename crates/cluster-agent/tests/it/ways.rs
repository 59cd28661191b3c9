//! Who may ask an agent, over which path, and what they may do.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Output, Stdio};

use outside_tools::KilledOnDrop;

use crate::agent::{Site, TIMEOUT, cluster, cluster_command, text};

/// Every user of the machine can reach an address, but only the agent's own user can open its socket.
#[test]
fn an_address_is_for_looking_and_a_socket_for_everything() {
    let site = Site::new("prod");
    let socket = site.dir.path().join("admin");
    let socket = socket.to_str().expect("a plain path");
    let mut command = cluster_command();
    command.env_remove("CLUSTER_ADMIN_ROLE");
    let places = format!("127.0.0.1:0,{socket}");
    let agent = site.spawn_with(command, "a", "127.0.0.1:0", &["--admin", &places]).ready();
    let address = agent.admin.clone().expect("an address");

    assert!(text(&cluster(&["members", "--admin", &address]).stdout).contains("a     alive"));
    let refused = cluster(&["meta", "role=db", "--admin", &address]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stderr).contains("it is read-only: give the agent a socket as well"), "{refused:?}");
    assert_eq!(text(&cluster(&["meta", "--admin", &address]).stdout), "", "nothing has changed, and this asks too");

    assert_eq!(text(&cluster(&["meta", "role=db", "--admin", socket]).stdout), "role=db\n");
    // The agent's own environment variable works for the commands, too.
    let left = cluster_command().args(["leave"]).env("CLUSTER_ADMIN", &places).output().expect("it runs");
    assert_eq!(text(&left.stdout), "the agent is leaving\n");
    assert_eq!(agent.wait().0, Some(0));
    assert!(!std::path::Path::new(socket).exists());
}

/// An agent without an admin address, and clients with certificates.
fn with_clients() -> (Site, crate::agent::Agent) {
    let site = Site::new("prod");
    for client in ["watcher", "ops"] {
        let pki = site.pki();
        let issued = cluster(&["pki", "issue", pki.to_str().expect("a path"), "--client", client]);
        assert!(issued.status.success(), "{issued:?}");
    }
    let agent = site.agent("a", &["--operator", "ops"]);
    (site, agent)
}

#[test]
fn clients_ask_from_other_machines_and_operators_change_things() {
    let (site, agent) = with_clients();
    let pki = site.pki();
    let ask = |args: &[&str], client: &[&str]| -> Output {
        let way = ["--remote", &agent.bind, "--pki", pki.to_str().expect("a path")];
        cluster(&[args, &way, client].concat())
    };
    let members = ask(&["members"], &["--as", "watcher"]);
    assert!(text(&members.stdout).contains("a     alive"), "{members:?}");
    let top = ask(&["top", "--once"], &["--as", "watcher"]);
    assert!(text(&top.stdout).contains("prod, as a sees it: 1 alive; a is "), "{top:?}");
    let refused = ask(&["meta", "role=db"], &["--as", "watcher"]);
    assert!(text(&refused.stderr).contains("start the agent with --operator watcher"), "{refused:?}");
    let unnamed = ask(&["members"], &[]);
    assert_eq!(unnamed.status.code(), Some(2));
    assert!(text(&unnamed.stderr).contains("--as is missing"), "{unnamed:?}");
    let unknown = ask(&["members"], &["--as", "nobody"]);
    assert!(text(&unknown.stderr).contains("nobody"), "{unknown:?}");

    assert_eq!(text(&ask(&["meta", "role=db"], &["--as", "ops"]).stdout), "role=db\n");
    assert_eq!(text(&ask(&["leave"], &["--as", "ops"]).stdout), "the agent is leaving\n");
    assert_eq!(agent.wait().0, Some(0));
}

#[test]
fn the_page_of_an_agent_comes_to_this_machine() {
    let (site, agent) = with_clients();
    let mut command = cluster_command();
    command.args(["page", "--remote", &agent.bind, "--as", "ops", "--pki"]).arg(site.pki());
    let mut showing = KilledOnDrop(command.stdout(Stdio::piped()).spawn().expect("it starts"));
    let mut line = String::new();
    BufReader::new(showing.0.stdout.take().expect("piped")).read_line(&mut line).expect("it says where");
    let mut parts = line.split("http://").nth(1).expect("a URL").split('/');
    let (place, secret) = (parts.next().expect("an address"), parts.next().expect("a secret"));
    let ask = |question: &str| {
        let mut stream = TcpStream::connect(place).expect("it listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a limit");
        stream.write_all(question.as_bytes()).expect("it is read");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("text");
        answer
    };
    let page = ask(&format!("GET /{secret}/ HTTP/1.1\r\nHost: {place}\r\n\r\n"));
    assert!(page.starts_with("HTTP/1.1 200") && page.contains("</html>"), "{page}");
    assert!(ask(&format!("GET /{secret}/members HTTP/1.1\r\nHost: {place}\r\n\r\n")).contains("\"alive\""));
    // Another user of the machine finds the port, but not the URL.
    assert_eq!(secret.len(), 32, "{line}");
    for start in [String::new(), format!("/{}", &secret[..31]), format!("/{}x", &secret[..31]), format!("/{secret}0")] {
        for route in ["/", "/members", "/kv"] {
            let answer = ask(&format!("GET {start}{route} HTTP/1.1\r\nHost: {place}\r\n\r\n"));
            assert!(answer.starts_with("HTTP/1.1 403"), "{start}{route}: {answer}");
        }
    }
    // The operator's certificate opens nothing more than a reader's.
    for route in ["/debug/log", "/debug/settings", "/doctor/pairs", "/explain/../debug/log", "/debug/log?/members"] {
        let answer = ask(&format!("GET /{secret}{route} HTTP/1.1\r\nHost: {place}\r\n\r\n"));
        assert!(answer.starts_with("HTTP/1.1 403"), "{route}: {answer}");
    }
    for route in ["/doctor", "/healthz", &format!("/explain/{}", agent.name)] {
        assert!(
            ask(&format!("GET /{secret}{route} HTTP/1.1\r\nHost: {place}\r\n\r\n")).starts_with("HTTP/1.1 200"),
            "{route}"
        );
    }
    // The page is read-only for the browser, whatever the certificate permits.
    let post = format!("POST /{secret}/leave HTTP/1.1\r\nHost: {place}\r\nContent-Length: 0\r\n\r\n");
    assert!(ask(&post).starts_with("HTTP/1.1 405"), "{}", ask(&post));
    assert!(ask(&format!("GET /{secret}/members HTTP/1.1\r\nHost: evil.example\r\n\r\n")).starts_with("HTTP/1.1 403"));
}

/// A flag overrides environment variables that point to another agent.
#[test]
fn a_flag_wins_over_variables_that_lead_elsewhere() {
    let (site, agent) = with_clients();
    let here = site.agent("b", &["--admin", "127.0.0.1:0"]);
    let mut command = cluster_command();
    command.env("CLUSTER_REMOTE", &agent.bind).env("CLUSTER_PKI", site.pki()).env("CLUSTER_AS", "ops");
    let told = command.args(["meta", "role=db", "--admin", here.admin.as_deref().expect("an address")]).output();
    assert_eq!(text(&told.expect("it runs").stdout), "role=db\n");
    let mut command = cluster_command();
    command.env("CLUSTER_CERT", "none").env("CLUSTER_KEY", "none").env("CLUSTER_CA", "none");
    let pki = site.pki();
    let args = ["meta", "--remote", &agent.bind, "--as", "ops", "--pki", pki.to_str().expect("a path")];
    let told = command.args(args).output().expect("it runs");
    assert!(told.status.success() && told.stdout == b"", "the other one has nothing to say of itself: {told:?}");
}
