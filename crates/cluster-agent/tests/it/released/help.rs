//! The commands, arguments, flags and variables of a program, read from its `--help`.

use std::path::Path;

use super::surface::Facts;
use crate::agent::{command_of, text};

/// Adds the facts of a command and of all commands below it. The first word is the name of the program.
pub(super) fn read(program: &Path, words: &[&str], facts: &mut Facts) {
    let help = text(&command_of(program).args(&words[1..]).arg("-h").output().expect("it runs").stdout);
    let command = words.join(" ");
    facts.insert(command.clone());
    for (heading, entries) in help.split("\n\n").filter_map(|section| section.split_once(":\n")) {
        // The first page of the help has a heading for each group of commands.
        let heading = if heading.starts_with("Commands to ") { "Commands" } else { heading };
        for (place, entry) in (1..).zip(entries_of(entries)) {
            match (heading, entry.split(' ').next().expect("a word")) {
                ("Commands", "help") => {}
                ("Commands", name) => read(program, &[words, &[name]].concat(), facts),
                ("Arguments", _) => facts.extend(notes(&format!("{command} argument {place}"), &entry)),
                _ => facts.extend(flags(&command, &entry)),
            }
        }
    }
}

/// The entries of a section, each in one line: an entry goes on in lines that are indented further than any flag.
fn entries_of(section: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    for line in section.lines() {
        let words = line.split_whitespace().collect::<Vec<_>>().join(" ");
        match entries.last_mut().filter(|_| line.starts_with("       ")) {
            Some(entry) => *entry += &format!(" {words}"),
            None => entries.push(words),
        }
    }
    entries
}

fn flags(command: &str, entry: &str) -> Vec<String> {
    let names: Vec<&str> = entry.split(' ').take_while(|word| word.starts_with('-')).collect();
    let takes_value = entry.split(' ').nth(names.len()).is_some_and(|word| word.starts_with('<'));
    let value = if takes_value { " VALUE" } else { "" };
    names.iter().flat_map(|name| notes(&format!("{command} {}{value}", name.trim_end_matches(',')), entry)).collect()
}

/// The thing itself, its variable, its default and each of its possible values.
fn notes(thing: &str, entry: &str) -> Vec<String> {
    let mut facts = vec![thing.to_owned()];
    for note in ["env", "default", "possible values"] {
        let values = entry.split_once(&format!("[{note}: ")).and_then(|(_, rest)| rest.split([']', '=']).next());
        // A default with blanks is a description.
        let values = values.iter().flat_map(|all| all.split(", ")).filter(|value| !value.contains(' '));
        facts.extend(values.map(|value| format!("{thing} {note}: {value}")));
    }
    facts
}
