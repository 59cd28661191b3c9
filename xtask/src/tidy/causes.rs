//! An error either prints its cause or returns it from `source()`. If it did both, a printed chain would repeat the cause.
//!
//! thiserror returns a field that is marked `#[from]` or `#[source]`, or is named `source`, unless that is written `r#source`.

use proc_macro2::{Delimiter, Group, TokenTree};

use super::code;
use super::files::Source;

/// A finding for each `#[error(…)]` that prints the error's source.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut findings = Vec::new();
    for Source { path, text } in sources.iter().filter(|source| source.text.contains("#[error(")) {
        code::each_level(code::tokens(text), &mut |level| {
            for line in (0..level.len()).filter_map(|at| repeated(&level[at..])) {
                let path = path.display();
                findings.push(format!("{path}:{line} prints a cause that is also its `source()`: see CONTRIBUTING.md"));
            }
        });
    }
    findings
}

/// The line, if the tokens begin with such an attribute.
fn repeated(tokens: &[TokenTree]) -> Option<usize> {
    let [attribute, rest @ ..] = tokens else { return None };
    let message = is_attribute(attribute, "error").then(|| attribute.to_string().replace(' ', ""))?;
    let item = rest.split(|token| is_mark(token, ',') || is_mark(token, ';')).next()?;
    let field = item.windows(2).find_map(|pair| match pair {
        [before, TokenTree::Group(fields)] if !is_mark(before, '#') && before.to_string() != "pub" => {
            Some(source_field(fields))
        }
        _ => None,
    })??;
    let (text, arguments) = message.split_once("\",").unwrap_or((&message, ""));
    // The kind of an I/O error selects advice, and does not have the cause's text.
    let arguments = arguments.replace(&format!(".{field}.kind()"), "");
    let is_printed = ['}', ':'].iter().any(|end| text.contains(&format!("{{{field}{end}")))
        || arguments.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == field);
    is_printed.then(|| attribute.span().start().line)
}

/// The name or number of the field that `source()` returns.
fn source_field(fields: &Group) -> Option<String> {
    let tokens = Vec::from_iter(fields.stream());
    tokens.split(|token| is_mark(token, ',')).enumerate().find_map(|(number, field)| {
        let name = match fields.delimiter() {
            Delimiter::Brace => field.windows(2).find(|pair| is_mark(&pair[1], ':'))?[0].to_string(),
            _ => number.to_string(),
        };
        let is_marked = field.iter().any(|token| is_attribute(token, "from") || is_attribute(token, "source"));
        (is_marked || name == "source").then_some(name)
    })
}

fn is_attribute(token: &TokenTree, name: &str) -> bool {
    let TokenTree::Group(group) = token else { return false };
    group.delimiter() == Delimiter::Bracket
        && matches!(group.stream().into_iter().next(), Some(TokenTree::Ident(first)) if first == name)
}

fn is_mark(token: &TokenTree, mark: char) -> bool {
    matches!(token, TokenTree::Punct(found) if found.as_char() == mark)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_that_is_both_printed_and_returned_is_found() {
        for (text, wanted) in [
            (r#"enum E { #[error("a: {source}")] A { at: u8, source: io::Error } }"#, 1),
            (r#"enum E { #[error("a: {}", hint(.source))] A { source: X } }"#, 1),
            (r#"enum E { #[error("a: {0}")] A(#[from] X), #[error("{1:?}")] B(u8, #[source] X) }"#, 2),
            (r#"#[error("a: {why}")] #[non_exhaustive] pub(crate) struct E { #[source] why: X }"#, 1),
            (r#"enum E { #[error("a: {source}")] A { r#source: X } }"#, 0),
            (r#"enum E { #[error("a{}", hint(.source.kind()))] A { source: X } }"#, 0),
            (r#"enum E { #[error("a{}: {}", hint(.source.kind()), .source)] A { source: X } }"#, 1),
            (r#"enum E { #[error("no source at {at}")] A { at: u8, source: X } }"#, 0),
            (r#"enum E { #[error("{0}")] A(X), #[error(transparent)] B(#[from] X) }"#, 0),
        ] {
            assert_eq!(check(&[Source { path: "a.rs".into(), text: text.to_owned() }]).len(), wanted, "{text}");
        }
    }
}
