//! The command line is consistent, documented, and names bad arguments.

use cluster_admin::internal::list::Pairs;

use super::*;
use clap::CommandFactory;

#[test]
fn the_command_line_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn help_says_everything() {
    // Wrapped for a terminal of this width, wherever the test runs.
    const WIDTH: usize = 100;
    let mut command = help::with_groups(Cli::whole(), Some(WIDTH)).term_width(WIDTH);
    let mut help = command.render_long_help().to_string();
    for name in [
        "agent",
        "members",
        "explain",
        "health",
        "doctor",
        "send",
        "request",
        "events",
        "join",
        "forget",
        "meta",
        "kv",
        "broadcast",
        "lock",
        "log",
        "leave",
        "top",
        "page",
        "debug",
        "demo",
    ] {
        let mut sub = command.find_subcommand(name).expect("it exists").clone().term_width(WIDTH);
        help += &format!("\n=== {name} ===\n{}", sub.render_help());
    }
    insta::assert_snapshot!(help);
}

#[test]
fn only_the_long_help_of_a_nested_command_has_the_flags_for_an_identity() {
    for [command, nested] in [["kv", "get"], ["durable", "keys"], ["layout", "apply"]] {
        let help =
            |flag| Cli::whole().try_get_matches_from(["cluster", command, nested, flag]).unwrap_err().to_string();
        assert_eq!(["-h", "--help"].map(|flag| help(flag).contains("--token-file")), [false, true], "{command}");
    }
}

#[test]
fn a_zone_is_taken_as_it_is_given() {
    for zone in ["'s-Hertogenbosch", "rack 19\"", " a "] {
        let parsed = Cli::try_parse_from(["cluster", "agent", "--zone", zone]).expect("accepted").command;
        assert!(matches!(parsed, Command::Agent(args) if args.zone.as_deref() == Some(zone)), "{zone}");
    }
}

#[test]
fn bad_arguments_are_named() {
    let error = |args: &[&str]| {
        let args = ["cluster"].iter().chain(args);
        Cli::try_parse_from(args).expect_err("must be refused").to_string()
    };
    assert!(error(&["agent", "--admin", "10.0.0.1:80"]).contains("is not a loopback address"));
    assert!(error(&["agent", "--name", "a/b"]).contains("'/' at byte 1 of the name"));
    assert!(error(&["agent", "--profile", "moon"]).contains("use lan, wan or local"));
    assert!(error(&["agent", "--meta", "zone"]).contains("it must be KEY=VALUE"));
    let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    assert_eq!("a=1,b=x,y,c=".parse(), Ok(Pairs(vec![pair("a", "1"), pair("b", "x,y"), pair("c", "")])));
    assert!(error(&["agent", "--discover", "consul:x"]).contains("use dns:NAME:PORT"));
    assert!(error(&["send", "b", "hi", "--admin", "127.0.0.1:1", "--timeout", "soon"]).contains("--timeout"));
    assert!(error(&["pki", "revoke", "dir"]).contains("<--name <NAME>|--client <NAME>>"));
    assert!(error(&["layout", "apply"]).contains("--add <STORE>|--remove <STORE>"));
    assert!(error(&["layout", "create", "a", "--from-members", "role=store"]).contains("cannot be used with"));
    assert!(error(&["layout", "--admin", "./a", "abandon", "--if-version", "2"]).contains("abandon"));
    assert!(error(&["demo", "--nodes", "2"]).contains("2 is not in 3..=64"));
}
