//! The agent's own settings, from its help.

use std::collections::BTreeSet;

use clap::Arg;
use cluster_admin::internal::settings::Settings;

use super::{markdown, ranges, source};
use crate::cli::{AgentArgs, Cli};

pub(super) fn table() -> String {
    markdown::table("key | value | default | effect", flags().iter().map(row))
}

/// Checks that the file takes the flags and these sections, and nothing else.
pub(super) fn assert_keys<'a>(sections: impl Iterator<Item = &'a str>) {
    let error = load("unknown = 1").unwrap_err();
    let keys = BTreeSet::from_iter(source::expected_by(&error).iter().map(|key| key.replace('_', "-")));
    let mut documented = BTreeSet::from_iter(sections.map(str::to_owned));
    documented.extend(flags().iter().map(|flag| key(flag).to_owned()));
    assert_eq!(keys, documented);
}

#[test]
fn each_flag_has_its_variable_and_the_default_that_its_help_states() {
    let unset = load("").unwrap();
    for flag in flags() {
        let key = key(&flag);
        let variable = format!("CLUSTER_{}", key.to_uppercase().replace('-', "_"));
        assert_eq!(flag.get_env().and_then(|name| name.to_str()), Some(variable.as_str()));
        // The other defaults depend on the machine or the certificate, and are described in words.
        let (_, default) = help(&flag);
        if !default.is_empty() && default.chars().all(char::is_alphanumeric) {
            assert_eq!(load(&ranges::assignment(key, &default)).unwrap(), unset, "{key}");
        }
    }
}

fn flags() -> Vec<Arg> {
    let command = Cli::whole();
    let flags = command.find_subcommand("agent").unwrap().get_arguments();
    flags.filter(|flag| key(flag) != "config").cloned().collect()
}

fn key(flag: &Arg) -> &str {
    flag.get_long().expect("a long flag")
}

/// The effect and the default.
fn help(flag: &Arg) -> (String, String) {
    let help = flag.get_help().expect("a help text").to_string().replace('*', "\\*");
    let (effect, default) = help.split_once(" [default").unwrap_or((&help, ""));
    (format!("{}.", effect.trim_end_matches('.')), default.trim_matches([':', ' ', ']']).to_owned())
}

fn row(flag: &Arg) -> Vec<String> {
    let choices = flag.get_possible_values();
    let visible = choices.iter().filter(|choice| !choice.is_hide_set());
    let mut values = Vec::from_iter(visible.map(|choice| choice.get_name()));
    if values.is_empty() {
        values.push(flag.get_value_names().expect("a value name")[0].as_str());
    }
    let list = if matches!(flag.get_action(), clap::ArgAction::Append) { "a list of " } else { "" };
    let (effect, default) = help(flag);
    vec![format!("`{}`", key(flag)), format!("{list}`{}`", values.join("`, `")), default, effect]
}

/// The settings from a minimal file with this line, in a form that can be compared.
fn load(line: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("name = 'a'\nbind = '127.0.0.1'\npki = 'keys'\n{line}")).unwrap();
    let args = AgentArgs { config: Some(file.path().to_owned()), ..AgentArgs::default() };
    Settings::load(args).map(|settings| format!("{settings:?}")).map_err(|e| e.to_string())
}
