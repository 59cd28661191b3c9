//! The parts of the help that belong to no argument: the groups of commands, and the examples.

use clap::Command;

/// Every command by its task, which completes the heading "Commands to".
pub(crate) const GROUPS: [(&str, &[&str]); 9] = [
    ("try it out and run a node", &["demo", "agent", "join", "leave", "forget", "config"]),
    ("manage tokens and certificates", &["token", "pki", "reload"]),
    ("see the state of a cluster", &["members", "health", "top", "page", "events", "targets"]),
    ("troubleshoot", &["doctor", "explain", "log", "debug"]),
    ("send messages", &["send", "request", "broadcast"]),
    ("share data and follow changes", &["meta", "kv", "watch", "owner"]),
    ("use locks and manage voters", &["lock", "leaders", "roster", "recover"]),
    ("operate shards and stored data", &["shards", "drain", "undrain", "durable", "layout"]),
    ("set up a shell and get help", &["completions", "man"]),
];

const EXAMPLES: [(&str, &[&str]); 8] = [
    ("agent", &["--token-file token --expect 1", "--token-file token --join 10.0.0.1 --expect 2"]),
    ("lock", &["backup -- ./backup.sh", "nightly --try --hold-at-least 5m -- ./report.sh"]),
    ("token", &["new > token", "issue keys --client alice --token-file token"]),
    ("pki", &["init keys --cluster prod", "issue keys --name n1"]),
    ("members", &["--json", "--admin 127.0.0.1:7947"]),
    ("leave", &["--restart-within 30s"]),
    ("drain", &["--wait 1m"]),
    ("layout", &["create a b c", "apply --add d --remove c --wait 1h", "apply --replace b", "abandon --if-version 2"]),
];

pub(super) fn with_examples(whole: Command) -> Command {
    whole.mut_subcommands(|command| {
        let Some((name, examples)) = EXAMPLES.iter().find(|(name, _)| *name == command.get_name()) else {
            return command;
        };
        let lines = Vec::from_iter(examples.iter().map(|example| format!("  cluster {name} {example}")));
        command.after_help(format!("Examples:\n{}", lines.join("\n")))
    })
}

/// Clap has only one heading for commands, so each group is rendered apart and becomes part of the template.
/// The lines are wrapped at `width`, or else for the terminal.
pub(super) fn with_groups(whole: Command, width: Option<usize>) -> Command {
    let style = *whole.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (index, (task, names)) in GROUPS.iter().enumerate() {
        let entries = names.iter().map(|&name| Command::new(name).about(about(&whole, name)));
        let is_last = index + 1 == GROUPS.len();
        let mut group =
            Command::new("group").subcommands(entries).disable_help_subcommand(!is_last).help_template("{subcommands}");
        if let Some(width) = width {
            group = group.term_width(width);
        }
        template += &format!("{style}Commands to {task}:{style:#}\n{}\n", group.render_help().ansi());
    }
    whole.help_template(format!("{template}{style}Options:{style:#}\n{{options}}"))
}

/// The description of a command, in one line.
pub(crate) fn about(whole: &Command, name: &str) -> String {
    whole.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    #[test]
    fn each_visible_command_is_in_exactly_one_group() {
        let whole = Cli::whole();
        let visible = whole.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible = Vec::from_iter(visible.map(Command::get_name));
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn each_example_is_shown_and_accepted() {
        for (name, examples) in EXAMPLES {
            let help = Cli::whole().try_get_matches_from(["cluster", name, "--help"]).unwrap_err().to_string();
            for example in examples {
                let line = format!("cluster {name} {example}");
                assert!(help.contains(&line), "{line}");
                let words = line.split(' ').take_while(|word| *word != ">");
                Cli::whole().try_get_matches_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
            }
        }
    }
}
