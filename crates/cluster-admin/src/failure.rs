//! Errors for people, each with the exit code that suits it.

use std::error::Error;
use std::fmt;

use crate::origin::config_file;
use crate::plain;

/// Why a command failed: a sentence, with what to do about it if that is known.
#[derive(Debug)]
pub struct Failure {
    message: String,
    /// The exit code.
    pub code: u8,
    /// Whether the node could not start because another process has its port.
    pub(crate) is_port_taken: bool,
}

impl Failure {
    /// The command failed.
    pub fn new(message: impl fmt::Display) -> Self {
        Self { message: plain::shown(&message.to_string()), code: 1, is_port_taken: false }
    }

    /// An error and all of its sources, in one line.
    pub fn from_error(error: &dyn Error) -> Self {
        let mut message = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            // Errors of other libraries may say their cause themselves.
            if !message.contains(&error.to_string()) {
                message = format!("{message}: {error}");
            }
            cause = error.source();
        }
        Self::new(plain::plain(&message))
    }

    /// The command was not understood.
    pub fn usage(message: impl fmt::Display) -> Self {
        Self::new(message).with_code(2)
    }

    /// The same failure with another exit code.
    pub fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    pub(crate) fn for_taken_port(self) -> Self {
        Self { is_port_taken: true, ..self }
    }

    /// A required option is missing.
    pub fn missing(flag: &str) -> Self {
        Self::usage(format!("--{flag} is missing; give it as a flag, in the environment, or in the --config file"))
    }

    /// The settings file, or an option that overrides it, has an invalid value.
    pub fn in_file(key: &str, problem: &dyn fmt::Display) -> Self {
        Self::usage(format!("{}'s {key}: {}", config_file(), plain::plain(&problem.to_string())))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
