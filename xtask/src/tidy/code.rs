//! Reads Rust code as tokens. Text search is not enough: it also finds names in comments, strings and macro patterns.

use proc_macro2::{TokenStream, TokenTree};

/// The tokens of a text; none if it is not Rust, which the compiler reports.
pub(super) fn tokens(text: &str) -> TokenStream {
    text.parse().unwrap_or_default()
}

/// Calls `look` with the tokens of each level of brackets, also within macros.
pub(super) fn each_level(tokens: TokenStream, look: &mut impl FnMut(&[TokenTree])) {
    let level = Vec::from_iter(tokens);
    look(&level);
    for token in level {
        if let TokenTree::Group(group) = token {
            each_level(group.stream(), look);
        }
    }
}

/// Whether any `N` tokens in a row satisfy the predicate.
pub(super) fn has<const N: usize>(text: &str, is_it: impl Fn(&[TokenTree]) -> bool) -> bool {
    let mut found = false;
    each_level(tokens(text), &mut |level| found |= level.windows(N).any(&is_it));
    found
}
