//! Messages between agents, renewed and revoked keys, and members found through a file.

use rustix::io::Errno;
use rustix::process::Signal;

use crate::agent::{Site, cluster, text};

#[test]
fn a_text_is_written_by_its_receiver_and_an_echo_comes_back() {
    let site = Site::new("prod");
    let mut agents = site.cluster(2, &["--admin", "127.0.0.1:0"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    let sent = cluster(&["send", "n2", "are you well?", "--admin", &admin, "--priority", "high"]);
    assert!(sent.status.success(), "{}", text(&sent.stderr));
    assert_eq!(text(&sent.stdout), "delivered to n2\n");
    let message = agents[1].until("the text", |line| line["event"] == "message");
    assert_eq!((&message["node"], &message["text"]), (&"n1".into(), &"are you well?".into()));
    let asked = cluster(&["request", "n2", "ping", "--admin", &admin]);
    assert_eq!((asked.status.code(), text(&asked.stdout).as_str()), (Some(0), "ping\n"), "{}", text(&asked.stderr));

    let itself = cluster(&["request", "n1", "ping", "--admin", &admin]);
    assert_eq!((itself.status.code(), text(&itself.stdout).as_str()), (Some(0), "ping\n"), "{}", text(&itself.stderr));
    let failed = cluster(&["send", "n9", "x", "--admin", &admin]);
    let reason = "error: n9 is not a live member of the cluster (it was certainly not handled)\n";
    assert_eq!((failed.status.code(), text(&failed.stderr).as_str()), (Some(1), reason));
    // It is stopped, but not for long enough to be declared failed: the fate of the request is unknown.
    agents[1].signal(Signal::STOP);
    let failed = cluster(&["request", "n2", "ping", "--admin", &admin, "--timeout", "300ms"]);
    agents[1].signal(Signal::CONT);
    assert_eq!(failed.status.code(), Some(1));
    assert!(
        text(&failed.stderr).contains("no reply from n2 within 300ms (it may have been handled)"),
        "{}",
        text(&failed.stderr)
    );
}

#[test]
fn keys_are_read_again_and_who_is_revoked_is_let_in_no_more() {
    let site = Site::new("prod");
    let mut agents = site.cluster_on_fixed_ports(3, &["--admin", "127.0.0.1:0"]);
    let pki = site.pki();
    let pki = pki.to_str().expect("a path");
    let (seed, admin) = (agents[0].bind.clone(), agents[0].admin.clone().expect("an admin address"));

    // The first agent gets a new certificate: its links stay open, and new members see the new certificate.
    let issued = cluster(&["pki", "issue", pki, "--name", "n1"]);
    assert!(issued.status.success(), "{}", text(&issued.stderr));
    agents[0].signal(Signal::HUP);
    agents[0].until_error("key and certificate were reloaded");
    let mut fourth = site.agent("n4", &["--join", &seed]);
    fourth.until_event("joined", "n1");
    assert!(!agents[0].has_said("link_down"));

    // A damaged key is reported, and the previous one stays in use. A damaged certificate is issued again, because the
    // authority's key is there.
    let key = site.pki().join("n1.key");
    let good = std::fs::read(&key).expect("it is there");
    std::fs::write(&key, "damaged").expect("written");
    agents[0].signal(Signal::HUP);
    agents[0].until_error("the previous ones stay in use");
    std::fs::write(&key, good).expect("written");
    std::fs::write(site.pki().join("n1.crt"), "damaged").expect("written");
    agents[0].signal(Signal::HUP);
    agents[0].until_error("the changes are in effect");
    let mut fifth = site.agent("n5", &["--join", &seed]);
    fifth.until_event("joined", "n1");

    for agent in [&mut agents[0], &mut fourth, &mut fifth] {
        agent.until_event("link_up", "n3");
    }
    let revoked = cluster(&["pki", "revoke", pki, "--name", "n3"]);
    assert!(text(&revoked.stdout).starts_with("n3 is revoked in "), "{}", text(&revoked.stdout));
    let again = cluster(&["pki", "revoke", pki, "--name", "n3"]);
    assert_eq!(text(&again.stdout), "n3 is already revoked\n");
    let mistyped = cluster(&["pki", "revoke", pki, "--name", "n33"]);
    assert!(text(&mistyped.stderr).contains("n33.crt: is the name right?"), "{}", text(&mistyped.stderr));
    for agent in [&mut agents[0], &mut fourth, &mut fifth] {
        agent.signal(Signal::HUP);
        agent.until("the end of its link", |line| line["event"] == "link_down" && line["node"] == "n3");
    }
    let third = agents.remove(2);
    let bind = third.bind.clone();
    third.signal(Signal::KILL);
    third.wait();
    // It returns with keys that used to be valid, and every member rejects it.
    let mut third = site.spawn("n3", &bind, &["--join", &seed]).ready();
    let refused = third.until("a refusal", |line| line["event"] == "join_failed");
    assert!(refused["reason"].as_str().is_some_and(|reason| reason.contains("revoked")), "{refused}");
    let health = cluster(&["health", "--admin", &admin]);
    assert!(health.status.success(), "{}", text(&health.stdout));
}

/// Its process runs and answers, so an operator would search in vain for what blocks it.
#[test]
fn a_revoked_member_is_not_reported_as_hanging() {
    let site = Site::new("prod");
    let mut agents = site.cluster(3, &["--profile", "local"]);
    // n1 is the first by name, so the others wait a moment for it to dial, and may ask its kernel before they dial it
    // themselves.
    let _first = agents.remove(0);
    for agent in &mut agents {
        agent.until_event("link_up", "n1");
    }
    let revoked = cluster(&["pki", "revoke", site.pki().to_str().expect("a path"), "--name", "n1"]);
    assert!(revoked.status.success(), "{}", text(&revoked.stderr));
    agents.iter().for_each(|agent| agent.signal(Signal::HUP));
    for agent in &mut agents {
        let failed = agent.until("its failure", |line| line["event"] == "failed" && line["node"] == "n1");
        assert!(failed["evidence"]["accusation"].is_string(), "{failed}");
        assert!(failed["evidence"]["finding"].is_null(), "{failed}");
    }
}

/// A node's directory to which its certificate has not been copied.
#[test]
fn the_missing_certificate_error_says_how_to_issue_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let [authority, node] = ["authority", "node"].map(|name| dir.path().join(name));
    let made = cluster(&["pki", "init", authority.to_str().expect("a path"), "--cluster", "prod"]);
    assert!(made.status.success(), "{}", text(&made.stderr));
    std::fs::create_dir(&node).expect("a directory");
    std::fs::copy(authority.join("ca.crt"), node.join("ca.crt")).expect("copied");
    let node = node.to_str().expect("a path");
    let refused = cluster(&["agent", "--name", "n9", "--bind", "127.0.0.1:0", "--pki", node]);
    let told = text(&refused.stderr);
    assert!(!refused.status.success() && told.contains("cluster pki issue DIR --name n9"), "{told}");
    assert!(!told.contains("pki init"), "there is an authority: {told}");
}

#[test]
fn members_are_found_where_a_file_says() {
    let site = Site::new("prod");
    let seeds = site.dir.path().join("seeds");
    let discover = format!("file:{}", seeds.display());
    let mut first = site.agent("n1", &["--discover", &discover]);
    let mut second = site.agent("n2", &["--discover", &discover]);
    std::fs::write(site.dir.path().join("seeds.new"), format!("{}\n{} # ours\n", first.bind, second.bind))
        .expect("written");
    std::fs::rename(site.dir.path().join("seeds.new"), seeds).expect("placed");
    first.until_event("joined", "n2");
    second.until_event("joined", "n1");
}

#[test]
fn a_settings_file_is_checked_without_starting_anything() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("node.toml");
    let file = file.to_str().expect("a path");
    let pki = dir.path().join("keys");
    let pki = pki.to_str().expect("a path");
    assert!(cluster(&["pki", "init", pki, "--cluster", "prod"]).status.success());
    let mut told = String::new();
    for content in [
        &format!("name = 'n1'\nbind = '127.0.0.1:7001'\npki = '{pki}'\n[membership]\npause = '10s'"),
        "bind = '0.0.0.0:7001'",
        // From a network reserved for documentation, so no machine has it.
        "bind = '192.0.2.1:7001'",
        "advertise = '10.0.0.1:0'",
        "advertise-also = '[::]:7001'",
        "pki = '/nowhere'",
        "state = '/nowhere/state.json'",
        "profile = 'wan'",
        "name = 'a b'",
        "bnid = '127.0.0.1:1'",
        "admin = '0.0.0.0:80'",
        "discover = ['consul:db']",
        "[peers]\nqueue_len_max = 0",
        "[membership]\npause = 'long'",
    ] {
        std::fs::write(file, content).expect("written");
        let checked = cluster(&["config", "check", file]);
        let said = text(&checked.stdout) + &text(&checked.stderr);
        let code = checked.status.code().expect("it ends");
        let content = content.replace(pki, "KEYS");
        told +=
            &format!("{content}\n  => {code}: {}\n", said.replace(file, "FILE").trim_end().replace('\n', "\n     "));
    }
    // Each system has its own words and number for this error.
    let told = told.replace(&std::io::Error::from(Errno::ADDRNOTAVAIL).to_string(), "EADDRNOTAVAIL");
    insta::assert_snapshot!(told);
    let missing = cluster(&["config", "check", "/nowhere.toml"]);
    assert!(text(&missing.stderr).contains("/nowhere.toml cannot be read"), "{}", text(&missing.stderr));
}

#[test]
fn shells_are_told_how_to_complete() {
    for (shell, sign) in
        [("bash", "complete -F _cluster"), ("zsh", "#compdef cluster"), ("fish", "complete -c cluster")]
    {
        let script = cluster(&["completions", shell]);
        assert!(script.status.success() && text(&script.stdout).contains(sign), "{shell}");
    }
}

#[test]
fn a_certificate_for_a_revoked_key_is_issued_with_a_warning() {
    let site = Site::new("prod");
    let dir = site.pki();
    let pki = dir.to_str().expect("a path");
    let warnings = |args: &[&str]| {
        let done = cluster(args);
        assert!(done.status.success(), "{done:?}");
        text(&done.stderr)
    };
    let issue = ["pki", "issue", pki, "--name", "n1"];
    assert_eq!(warnings(&issue), "");
    let shown = text(&cluster(&["pki", "show", &format!("{pki}/n1.crt")]).stdout);
    let key = shown.split_whitespace().find(|word| word.starts_with("key-sha256:")).expect("a fingerprint");
    std::fs::write(dir.join("revoked"), key).expect("written");
    assert_eq!(warnings(&["pki", "csr", pki, "--name", "n1"]), "");
    for warning in [warnings(&issue), warnings(&["pki", "sign", pki, &format!("{pki}/n1.csr")])] {
        assert!(warning.contains("n1.crt cannot be used: it is revoked"), "{warning}");
    }
    std::fs::remove_file(dir.join("n1.key")).expect("removed");
    assert_eq!(warnings(&issue), "");

    // A key that was made on its own machine is not revoked, whichever key lies beside the authority.
    let machine = format!("{pki}/machine");
    assert_eq!(warnings(&["pki", "csr", &machine, "--name", "n1", "--cluster", "prod"]), "");
    assert_eq!(warnings(&["pki", "sign", pki, &format!("{machine}/n1.csr")]), "");
}
