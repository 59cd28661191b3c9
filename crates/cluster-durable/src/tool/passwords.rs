//! Keeps passwords off the command line, which every user of the machine can see, and out of errors, which quote a URL
//! that was given in the place of something else.

use clap::error::ErrorKind;

use crate::store::session::has_password;

/// Refuses a flag's URL if it has a password, and replaces `env:NAME` by the value of that variable.
pub(super) fn resolve(flag: &str, url: &mut Option<String>) -> Result<(), clap::Error> {
    let Some(url) = url else { return Ok(()) };
    let invalid = |problem: String| clap::Error::raw(ErrorKind::ValueValidation, problem + "\n");
    if let Some(name) = url.strip_prefix("env:") {
        // The name is not quoted, because `env:$NAME` puts the URL itself there.
        let unset =
            || invalid(format!("{flag} names a variable that has no URL: export it, and write its name without a $"));
        *url = std::env::var(name).ok().filter(|value| !value.is_empty()).ok_or_else(unset)?;
    } else if has_password(url) {
        return Err(invalid(format!(
            "the URL of {flag} has a password, which every user of this machine can see in the list of processes: export \
             the URL in a variable, and write `{flag} env:NAME`"
        )));
    }
    Ok(())
}

/// Replaces each password that an argument holds, together with its context, since a password can be a common word.
pub(super) fn hidden(text: &str) -> String {
    let mut text = text.to_owned();
    for argument in std::env::args_os() {
        let argument = argument.to_string_lossy();
        for (secret, mask) in in_user_info(&argument).into_iter().chain(in_settings(&argument)) {
            let quoted = format!("{secret:?}");
            text = text.replace(secret, mask).replace(&quoted[1..quoted.len() - 1], mask);
        }
    }
    text
}

/// A password may hold an `@` that is not escaped, so it reaches to the last one.
fn in_user_info(argument: &str) -> Option<(&str, &'static str)> {
    let (_, rest) = argument.split_once("://")?;
    Some((rest.get(rest.find(':')?..=rest.rfind('@')?).filter(|secret| !secret.is_empty())?, ":***@"))
}

/// Finds `password=VALUE`, in a URL's query or among libpq's keywords.
fn in_settings(argument: &str) -> impl Iterator<Item = (&str, &'static str)> {
    argument.match_indices("password").filter_map(|(start, word)| {
        let value = argument[start + word.len()..].trim_start().strip_prefix('=')?.trim_start();
        let length = match value.starts_with('\'') {
            true => value.rfind('\'').filter(|end| *end > 0).map(|end| end + 1),
            false => value.find(if argument.contains("://") { '&' } else { ' ' }),
        };
        let end = argument.len() - value.len() + length.unwrap_or(value.len());
        Some((&argument[start..end], "password=***"))
    })
}
