//! The commands, arguments, flags and variables of a program, read from its `--help`.

use std::collections::BTreeMap;
use std::path::Path;

use crate::agent::{command_of, text};

/// Many commands share flags, so each is listed once, below the commands that have it.
pub(super) fn lines(program: &Path) -> Vec<String> {
    let mut commands_of = BTreeMap::new();
    read(program, &[], &mut commands_of);
    let mut groups: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
    for (entry, mut commands) in commands_of {
        commands.sort();
        groups.entry(commands).or_default().push(format!("  {entry}"));
    }
    groups.into_iter().flat_map(|(commands, entries)| [vec![commands.join(", ")], entries].concat()).collect()
}

/// Adds a command, and all commands below it, to each of its arguments and flags.
fn read(program: &Path, words: &[&str], commands_of: &mut BTreeMap<String, Vec<String>>) {
    let command = if words.is_empty() { "(no command)".to_owned() } else { words.join(" ") };
    let mut notes_of = BTreeMap::new();
    // Only the long help has every flag, and only the short one has all notes in brackets.
    for option in ["--help", "-h"] {
        let help = text(&command_of(program).args(words).arg(option).output().expect("it runs").stdout);
        let mut place = 0;
        for (heading, entry) in entries(&help) {
            let name = entry.split(' ').next().expect("a word");
            // The first page of the help has a heading for each group of commands.
            if heading.starts_with("Commands") && name != "help" && option == "-h" {
                read(program, &[words, &[name]].concat(), commands_of);
            } else if heading == "Arguments:" {
                place += 1;
                notes_of.insert(format!("argument {place} {name}"), notes(&entry));
            } else if name.starts_with('-') {
                notes_of.insert(flag(&entry), notes(&entry));
            }
        }
    }
    for (name, notes) in notes_of {
        commands_of.entry(name + &notes).or_default().push(command.clone());
    }
}

/// Each entry in one line, with its heading. An entry goes on in lines that are indented further than any flag.
fn entries(help: &str) -> Vec<(&str, String)> {
    let mut heading = "";
    let mut entries: Vec<(&str, String)> = Vec::new();
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let words = line.split_whitespace().collect::<Vec<_>>().join(" ");
        match entries.last_mut() {
            _ if !line.starts_with(' ') => heading = line,
            Some((_, entry)) if line.starts_with("       ") => *entry += &format!(" {words}"),
            _ => entries.push((heading, words)),
        }
    }
    entries
}

fn flag(entry: &str) -> String {
    let names: Vec<&str> = entry.split(' ').take_while(|word| word.starts_with('-')).collect();
    let takes_value = entry.split(' ').nth(names.len()).is_some_and(|word| word.starts_with('<'));
    names.join(" ") + if takes_value { " VALUE" } else { "" }
}

/// Its variable, its default and its possible values.
fn notes(entry: &str) -> String {
    let mut notes = String::new();
    for note in ["env", "default", "possible values"] {
        let values = entry.split_once(&format!("[{note}: ")).and_then(|(_, rest)| rest.split([']', '=']).next());
        // A default with blanks is a description.
        let values: Vec<&str> = values.iter().flat_map(|all| all.split(", ")).filter(|it| !it.contains(' ')).collect();
        if !values.is_empty() {
            notes += &format!(" [{note}: {}]", values.join(" "));
        }
    }
    notes
}
