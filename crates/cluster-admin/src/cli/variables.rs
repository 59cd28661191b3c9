//! Variables as they arrive from env files: empty, with a carriage return, in quotes, with a comment after them.

use std::ffi::OsString;
use std::io::Write;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use cluster_manager::pool::identity::internal::input::may_hold_key;

use crate::list::{Pairs, variable, word};
use crate::origin::{self, given_as};

/// Prepares a command and its arguments for the variables of this process.
pub(super) fn applied(command: clap::Command, mut args: Vec<OsString>) -> (clap::Command, Vec<OsString>) {
    let command = without_overruled(command, &args);
    // clap takes a variable as it is, so one that needs cleaning is passed as its flag.
    let (mut asked, mut at) = (&command, 1);
    while let Some(below) = args.get(at).and_then(|name| asked.find_subcommand(name)) {
        (asked, at) = (below, at + 1);
    }
    origin::record(asked.get_arguments().filter_map(|arg| source_of(arg, &args)).collect());
    // Other commands' output may be read by programs, and they fail by themselves if a setting is missing.
    if asked.get_arguments().any(|arg| arg.get_id() == "bind") {
        warn_of_typos(asked);
    }
    if !asked.is_subcommand_required_set() {
        args.splice(at..at, flags_for(asked, &args));
    }
    (command, args)
}

/// Names that are further from a known one may be the application's own, or come from Kubernetes.
fn warn_of_typos(command: &clap::Command) {
    let known = Vec::from_iter(command.get_arguments().filter_map(|arg| arg.get_env()?.to_str()));
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        let is_meant = |known: &&&str| strsim::osa_distance(known, &name) == 1 && std::env::var_os(known).is_none();
        if !known.contains(&name.as_str())
            && let Some(meant) = known.iter().find(is_meant)
        {
            warn(&format!("{} is not a setting: did you mean {meant}?", name.escape_debug()));
        }
    }
}

fn warn(words: &str) {
    // Nobody can be told that standard error is closed.
    let _ = writeln!(std::io::stderr(), "warning: {words}");
}

/// The long name of an argument that is given, and its flag or variable.
fn source_of(arg: &clap::Arg, args: &[OsString]) -> Option<(String, String)> {
    let long = arg.get_long()?;
    let source = match is_given(args, &[long]) {
        true => format!("--{long}"),
        false => arg.get_env().filter(|name| variable(name).is_some())?.display().to_string(),
    };
    Some((long.to_owned(), source))
}

/// clap names the flag even if the wrong value is that of its variable.
pub(super) fn named_in(mut error: clap::Error) -> clap::Error {
    if matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation)
        && let Some(ContextValue::String(usage)) = error.get(ContextKind::InvalidArg)
        && let Some(long) = usage.strip_prefix("--").and_then(|usage| usage.split([' ', '[']).next())
        && let Some(name) = given_as(long).filter(|name| !name.starts_with("--"))
    {
        error.insert(ContextKind::InvalidArg, ContextValue::String(name));
    }
    error
}

fn is_given(args: &[OsString], flags: &[&str]) -> bool {
    let is_one =
        |arg: &str| arg.split('=').next().and_then(|arg| arg.strip_prefix("--")).is_some_and(|f| flags.contains(&f));
    args.iter().any(|arg| is_one(&arg.to_string_lossy()))
}

/// A flag also overrides variables that say the same in another way: which agent to ask, and with whose keys.
fn without_overruled(command: clap::Command, args: &[OsString]) -> clap::Command {
    let command = command.mut_args(|arg| {
        let is_overruled = match arg.get_id().as_str() {
            "remote" => is_given(args, &["admin"]),
            "cert" | "key" | "ca" => is_given(args, &["pki"]),
            "pki" => is_given(args, &["cert", "key", "ca"]),
            _ => false,
        };
        let is_set = arg.get_env().and_then(std::env::var_os).is_some();
        match arg.get_env().and_then(variable) {
            // The help shows the values of variables.
            Some(value) if !is_overruled => arg.hide_env_values(may_hold_key(&value.to_string_lossy())),
            None if !is_set => arg,
            _ => arg.env(None),
        }
    });
    command.mut_subcommands(|command| without_overruled(command, args))
}

fn flags_for(command: &clap::Command, args: &[OsString]) -> Vec<OsString> {
    let flag = |arg: &clap::Arg| {
        let (name, long) = (arg.get_env()?, arg.get_long().filter(|long| !is_given(args, &[long]))?);
        let meant = variable(name)?.into_string().ok()?;
        if meant.contains(" #") || meant.contains("\t#") {
            let words = "is part of the value: if it begins a comment, put that on a line of its own";
            warn(&format!("the `#` in {} {words}", name.display()));
        }
        let pairs = (long == "meta").then(|| Pairs::of_variable(&meant).ok()).flatten();
        let doubt = if long == "zone" { word(&meant).err() } else { pairs.as_ref().and_then(Pairs::doubt) };
        if let Some(doubt) = doubt {
            warn(&format!("{} {doubt}", name.display()));
        }
        let values = match pairs {
            Some(pairs) => pairs.0.iter().map(|(key, value)| format!("{key}={value}")).collect(),
            None => Vec::from_iter(std::env::var_os(name).is_none_or(|raw| raw != *meant).then_some(meant)),
        };
        Some(values.into_iter().map(move |value| OsString::from(format!("--{long}={value}"))).collect::<Vec<_>>())
    };
    command.get_arguments().filter_map(flag).flatten().collect()
}
