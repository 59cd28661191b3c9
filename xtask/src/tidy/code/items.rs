//! The functions of a file and the modules that it declares in other files, each with all attributes that apply to it.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::Attribute;

/// A function, or a module in a file of its own.
pub(crate) struct Item {
    pub(crate) kind: Kind,
    /// The inline modules that contain it, from the outside in, and then its name.
    pub(crate) path: Vec<String>,
    /// Its own attributes, and those of the modules and of the file that contain it.
    pub(crate) attributes: Vec<Attribute>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Function,
    File,
}

/// All items of a file; none if it is not Rust. Ignores function bodies, `impl` blocks and macros, except for
/// `proptest! { .. }`, which creates tests.
pub(crate) fn items(text: &str) -> Vec<Item> {
    let mut found = Vec::new();
    read(super::tokens(text), &[], &[], &mut found);
    found
}

fn read(tokens: TokenStream, modules: &[String], outer: &[Attribute], found: &mut Vec<Item>) {
    if let Ok(file) = syn::parse2::<syn::File>(outline(tokens)) {
        walk(file.items, modules, &[outer, &file.attrs].concat(), found);
    }
}

fn walk(items: Vec<syn::Item>, modules: &[String], outer: &[Attribute], found: &mut Vec<Item>) {
    let below = |name: &syn::Ident| [modules, &[name.to_string()]].concat();
    let with = |own: &[Attribute]| [outer, own].concat();
    for item in items {
        match item {
            syn::Item::Fn(function) => {
                let (path, attributes) = (below(&function.sig.ident), with(&function.attrs));
                found.push(Item { kind: Kind::Function, path, attributes });
            }
            syn::Item::Mod(syn::ItemMod { ident, attrs, content, .. }) => match content {
                Some((_, items)) => walk(items, &below(&ident), &with(&attrs), found),
                None => found.push(Item { kind: Kind::File, path: below(&ident), attributes: with(&attrs) }),
            },
            syn::Item::Macro(call) => read(call.mac.tokens, modules, &with(&call.attrs), found),
            _ => {}
        }
    }
}

/// Empties parameters and bodies, but for those of modules and of `proptest!`. The parameters of a property are not
/// Rust, and parsing all bodies would make tidy slow.
fn outline(tokens: TokenStream) -> TokenStream {
    let mut kept: Vec<TokenTree> = Vec::new();
    for token in tokens {
        let TokenTree::Group(group) = &token else {
            kept.push(token);
            continue;
        };
        let within = match (group.delimiter(), &kept[..]) {
            (Delimiter::Brace, [.., TokenTree::Ident(word), _]) if word == "mod" => outline(group.stream()),
            (Delimiter::Brace, [.., TokenTree::Ident(word), _]) if word == "proptest" => group.stream(),
            (Delimiter::Brace, _) => TokenStream::new(),
            (Delimiter::Parenthesis, [.., TokenTree::Ident(word), _]) if word == "fn" => TokenStream::new(),
            (Delimiter::Parenthesis | Delimiter::Bracket, [.., TokenTree::Ident(_), TokenTree::Punct(mark)])
                if mark.as_char() == '!' =>
            {
                TokenStream::new()
            }
            _ => group.stream(),
        };
        kept.push(Group::new(group.delimiter(), within).into());
    }
    kept.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One line per item: its path, `;` if it is a file, and the number of attributes that apply to it.
    fn read(text: &str) -> Vec<String> {
        let show = |item: &Item| {
            let path = item.path.join("::");
            format!("{path}{} {}", if item.kind == Kind::File { ";" } else { "" }, item.attributes.len())
        };
        items(text).iter().map(show).collect()
    }

    #[test]
    fn functions_and_files_are_found_with_their_modules() {
        let text = "
            #![expect(x)]
            use a::{b, c};
            mod far;
            pub(crate) const fn one(x: [u8; 3]) -> u8 { fn inner() {} x[0] }
            #[cfg(test)]
            mod tests {
                use super::*;
                #[test]
                async fn two() { if true { 1 } else { 2 } }
                mod deeper { mod file; }
            }
            fn three() {}";
        assert_eq!(read(text), ["far; 1", "one 1", "tests::two 3", "tests::deeper::file; 2", "three 1"]);
    }

    #[test]
    fn what_has_other_bodies_does_not_confuse() {
        let text = "
            const A: X = X { a: 1 };
            static F: fn(u8) -> [u8; 2] = f;
            type G = fn(u8);
            struct S(u8);
            struct T { f: fn() }
            impl S { #[test] fn method() {} }
            macro_rules! m { ($f:ident) => { #[test] fn $f() {} }; }
            m!(x);
            extern \"C\" { fn foreign(); }
            fn last() {}";
        assert_eq!(read(text), ["last 0"]);
    }

    #[test]
    fn properties_are_functions() {
        let text = "
            proptest::proptest! {
                #![proptest_config(cases(3))]
                /// It holds.
                #[test]
                fn holds(a in 0..3_u8, b in [1, 2]) { check(a, b) }
                fn helper() {}
            }
            fn last() {}";
        assert_eq!(read(text), ["holds 3", "helper 1", "last 0"]);
    }

    #[test]
    fn what_is_not_rust_has_no_items() {
        for text in ["fn a() { ( } #[x", "} ) fn b() {}", "mod file; #"] {
            assert_eq!(read(text), [""; 0]);
        }
    }
}
