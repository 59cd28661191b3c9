//! Every `select!` in a library must be biased. Otherwise tokio picks among the ready branches with a generator that no
//! seed controls, and a simulated run may not repeat.

use proc_macro2::TokenTree;

use super::code;
use super::files::Source;

/// A finding for each `select!` that does not begin with `biased`.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut findings = Vec::new();
    for source in sources.iter().filter(|source| is_library(source) && source.text.contains("select!")) {
        code::each_level(code::tokens(source.without_tests()), &mut |level| {
            for line in level.windows(3).filter_map(unbiased) {
                findings.push(format!("{}:{line} has a `select!` without `biased;`", source.path.display()));
            }
        });
    }
    findings
}

fn is_library(source: &Source) -> bool {
    let parts: Vec<&str> = source.path.iter().filter_map(|part| part.to_str()).collect();
    matches!(parts[..], ["crates", name, "src", ..] if name != "cluster-agent") && !source.is_test()
}

/// The line, if these tokens are such a call.
fn unbiased(tokens: &[TokenTree]) -> Option<usize> {
    let [TokenTree::Ident(name), TokenTree::Punct(mark), TokenTree::Group(branches)] = tokens else { return None };
    let is_biased = matches!(branches.stream().into_iter().next(), Some(TokenTree::Ident(word)) if word == "biased");
    (name == "select" && mark.as_char() == '!' && !is_biased).then(|| name.span().start().line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unbiased_select_is_found_also_within_a_biased_one() {
        let text =
            "// select! { a }\nfn f() { tokio::select! { // Why.\n biased;\n a = b => select! { c = d => {} } } }";
        let found = |path: &str| check(&[Source { path: path.into(), text: text.to_owned() }]);
        assert_eq!(found("crates/a/src/b.rs"), ["crates/a/src/b.rs:4 has a `select!` without `biased;`"]);
        assert_eq!(found("crates/a/src/b/tests.rs"), [""; 0]);
    }
}
