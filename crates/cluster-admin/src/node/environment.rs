//! An application's settings: those of an agent that was given no flags.

use clap::Args as _;

use crate::cli::{self, AgentArgs, Program};
use crate::error::Error;
use crate::failure::Failure;

/// Advice that only the agent's user can follow.
const ABOUT_FLAGS: [&str; 2] = ["as a flag, ", "as flags, "];

fn command() -> clap::Command {
    AgentArgs::augment_args(clap::Command::new("node")).disable_help_flag(true)
}

pub(super) fn args() -> Result<AgentArgs, Failure> {
    let args = cli::parse(command(), vec!["node".into()]);
    let args = args.map_err(|error| Failure::usage(error.to_string().trim_start_matches("error: ").trim_end()))?;
    Ok(AgentArgs { program: Program::Application, ..args })
}

/// Names each setting by its variable, because the agent's flags mean nothing to an application.
pub(super) fn error(failure: Failure) -> Error {
    let command = command();
    let as_variable = |word: &str| {
        let long = word.strip_prefix("--")?.trim_end_matches([',', ';', ':']);
        let variable = command.get_arguments().find(|arg| arg.get_long() == Some(long))?.get_env()?;
        Some(format!("{}{}", variable.display(), &word["--".len() + long.len()..]))
    };
    let as_assignments = |mut line: String| {
        for arg in command.get_arguments() {
            if let (Some(variable), Some([value])) = (arg.get_env(), arg.get_value_names()) {
                // A message leaves out the optional part of `IP[:PORT]`, or its brackets.
                let value = value.split('[').next().unwrap_or_default();
                let variable = variable.display();
                line = line.replace(&format!("{variable} {value}"), &format!("{variable}={value}"));
            }
        }
        line
    };
    let message = ABOUT_FLAGS.iter().fold(failure.to_string(), |message, advice| message.replace(advice, ""));
    // Later lines and backticks quote commands or files.
    let (first, rest) = message.split_at(message.find('\n').unwrap_or(message.len()));
    let mut words = Vec::new();
    let mut is_quoted = false;
    for word in first.split(' ') {
        let variable = if is_quoted { None } else { as_variable(word) };
        words.push(variable.unwrap_or_else(|| word.to_owned()));
        is_quoted ^= word.matches('`').count() % 2 == 1;
    }
    Error(Failure::new(as_assignments(words.join(" ")) + rest).with_code(failure.code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_with_a_value_becomes_an_assignment() {
        for (for_agent, for_application) in [
            ("give it one with --state FILE", "give it one with CLUSTER_STATE=FILE"),
            ("give it as --advertise IP:PORT", "give it as CLUSTER_ADVERTISE=IP:PORT"),
            ("--advertise IP, or --bind IP", "CLUSTER_ADVERTISE=IP, or CLUSTER_BIND=IP"),
            ("give --token-file, --pki DIR, or --cert", "give CLUSTER_TOKEN_FILE, CLUSTER_PKI=DIR, or CLUSTER_CERT"),
            ("--bind is missing", "CLUSTER_BIND is missing"),
            ("run `cluster agent --state FILE`", "run `cluster agent --state FILE`"),
        ] {
            assert_eq!(error(Failure::usage(for_agent)).to_string(), for_application);
        }
    }
}
