//! Where an agent finds its token. A token is never the value of a flag: every user of the machine
//! can read the command line.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use cluster_manager::TokenSource;
use cluster_manager::pool::identity::Tokens;
use cluster_manager::pool::identity::internal::input::TOKEN_PREFIX;

use crate::failure::Failure;
use crate::list::variable;
use crate::origin::origin;

/// What `cluster health` and `cluster token show` say of every token.
pub const CAUTION: &str = "whoever has it can take any name";

/// The value of `CLUSTER_TOKEN`, which cannot be printed.
#[derive(Clone, Default)]
pub struct Variable(Option<OsString>);

impl Variable {
    /// Reads it from the environment.
    pub fn read() -> Self {
        Self(variable(TokenSource::VARIABLE.as_ref()))
    }
}

impl fmt::Debug for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Variable(..)")
    }
}

/// The tokens in `file`, or else in the variable. Beside `other_keys`, a variable that holds no token is somebody
/// else's.
pub fn source(file: Option<PathBuf>, variable: &Variable, other_keys: bool) -> Result<Option<TokenSource>, Failure> {
    if let Some(file) = file {
        if file.to_string_lossy().contains(TOKEN_PREFIX) && !file.exists() {
            let words = format!(
                "{} is a token, not a path: put it into a file, or into {}",
                origin("token-file"),
                TokenSource::VARIABLE
            );
            return Err(Failure::usage(words));
        }
        return Ok(Some(TokenSource::from_file(file)));
    }
    let Some(text) = &variable.0 else { return Ok(None) };
    match text.to_string_lossy().parse::<Tokens>() {
        Ok(tokens) => Ok(Some(TokenSource::new(tokens))),
        Err(_) if other_keys && !text.to_string_lossy().contains(TOKEN_PREFIX) => Ok(None),
        Err(error) => Err(Failure::usage(format!("{}: {error}", TokenSource::VARIABLE))),
    }
}
