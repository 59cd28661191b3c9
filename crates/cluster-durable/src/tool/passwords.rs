//! Keeps the passwords of the command line out of errors, which quote a URL that was given in the place of something else.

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
