//! A `const fn` cannot read the switch. Most of them never run at compile time, and lose their `const` in the copy.

use std::collections::BTreeSet;
use std::ops::Range;

use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// The constants and constant functions of one file.
#[derive(Debug, Default)]
pub(super) struct Constants {
    /// The bytes that are evaluated at compile time.
    evaluated: Vec<Range<usize>>,
    functions: Vec<ConstFn>,
}

#[derive(Debug)]
struct ConstFn {
    name: String,
    keyword: Range<usize>,
    body: Range<usize>,
}

impl Constants {
    pub(super) fn of(file: &syn::File) -> Self {
        let mut found = Self::default();
        found.visit_file(file);
        found
    }

    /// The text, of the same length, in which only the `needed` functions are still constant.
    pub(super) fn strip(&self, text: &str, needed: &BTreeSet<String>) -> String {
        let mut text = text.to_owned();
        for function in self.functions.iter().filter(|function| !needed.contains(&function.name)) {
            text.replace_range(function.keyword.clone(), "     ");
        }
        text
    }

    fn note(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let Some(keyword) = signature.constness.as_ref().map(|keyword| keyword.span.byte_range()) else { return };
        self.functions.push(ConstFn { name: signature.ident.to_string(), keyword, body: body.span().byte_range() });
    }
}

/// The names of all functions that may be called at compile time.
pub(super) fn needed(files: &[(&str, &Constants)]) -> BTreeSet<String> {
    // Macros call `new` where a parser does not see it.
    let mut needed = BTreeSet::from(["new".to_owned()]);
    loop {
        let before = needed.len();
        for (text, found) in files {
            let bodies = found.functions.iter().filter(|f| needed.contains(&f.name)).map(|f| &f.body);
            let called: Vec<String> = bodies.chain(&found.evaluated).flat_map(|at| calls(&text[at.clone()])).collect();
            needed.extend(called);
        }
        if needed.len() == before {
            return needed;
        }
    }
}

fn calls(code: &str) -> impl Iterator<Item = String> {
    let before = code.match_indices('(').map(|(at, _)| &code[..at]);
    before.filter_map(|text| text.rsplit(|c: char| !c.is_alphanumeric() && c != '_').next()).map(str::to_owned)
}

impl Visit<'_> for Constants {
    fn visit_item(&mut self, item: &syn::Item) {
        match item {
            syn::Item::Const(syn::ItemConst { expr, .. }) | syn::Item::Static(syn::ItemStatic { expr, .. }) => {
                self.evaluated.push(expr.span().byte_range());
            }
            syn::Item::Fn(function) => self.note(&function.sig, &function.block),
            _ => {}
        }
        visit::visit_item(self, item);
    }

    fn visit_impl_item(&mut self, item: &syn::ImplItem) {
        match item {
            syn::ImplItem::Const(constant) => self.evaluated.push(constant.expr.span().byte_range()),
            syn::ImplItem::Fn(function) => self.note(&function.sig, &function.block),
            _ => {}
        }
        visit::visit_impl_item(self, item);
    }

    fn visit_expr_const(&mut self, block: &syn::ExprConst) {
        self.evaluated.push(block.span().byte_range());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_functions_that_constants_reach_stay_constant() {
        let text = "const fn c() {} const fn b() { c() } const A: () = b(); const fn d() { b() }";
        let found = Constants::of(&syn::parse_file(text).unwrap());
        assert_eq!(found.strip(text, &needed(&[(text, &found)])), text.replace("const fn d", "      fn d"));
    }
}
