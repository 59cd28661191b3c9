//! Weaves all mutants of a file into its text.
//!
//! `a < b` becomes `(match pick(&[7]) { 0 => a < b, 7 => a > b, .. })`. A function whose body is replaced gets
//! `if pick(&[8]) != 0 { return true; }` at its beginning.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use super::listed::Mutant;
use super::record::Fate;

const PICK: &str = "crate::mutant_switch::pick";

/// The expressions of a file.
#[derive(Debug, Default)]
pub(super) struct Expressions(Vec<Expression>);

#[derive(Debug)]
struct Expression {
    bytes: Range<usize>,
    /// It may stand as a statement without a semicolon, which it could not in parentheses.
    is_match: bool,
    /// It is a chain of conditions with a `let`, which allows no other operator.
    binds: bool,
}

impl Expressions {
    pub(super) fn of(file: &syn::File) -> Self {
        let mut found = Self::default();
        found.visit_file(file);
        found
    }

    fn around(&self, bytes: &Range<usize>) -> Option<&Expression> {
        let around = self.0.iter().filter(|e| e.bytes.start <= bytes.start && bytes.end <= e.bytes.end);
        around.min_by_key(|e| e.bytes.len())
    }

    /// The fate of a mutant, if it is clear without a compiler.
    pub(super) fn rule_out(&self, text: &str, mutant: &Mutant) -> Option<Fate> {
        let Some(function) = &mutant.function else { return Some(Fate::Fixed) };
        if mutant.replaces_a_body() {
            return function.return_type.contains("impl ").then_some(Fate::Fixed);
        }
        self.around(&mutant.bytes(text)).map_or(Some(Fate::Fixed), |e| e.binds.then_some(Fate::Unviable))
    }
}

impl Visit<'_> for Expressions {
    fn visit_expr(&mut self, expr: &syn::Expr) {
        let is_match = matches!(expr, syn::Expr::Match(_));
        self.0.push(Expression { bytes: expr.span().byte_range(), is_match, binds: binds(expr) });
        visit::visit_expr(self, expr);
    }
}

fn binds(expr: &syn::Expr) -> bool {
    match expr {
        syn::Expr::Binary(both) => binds(&both.left) || binds(&both.right),
        other => matches!(other, syn::Expr::Let(_)),
    }
}

/// A text with mutants in it.
#[derive(Debug, Default)]
pub(super) struct Woven {
    pub(super) text: String,
    /// What a compiler error in these bytes means, and for which mutants.
    regions: Vec<(Range<usize>, Fate, Vec<u32>)>,
}

/// The mutants of each place, by its start, whether it is an expression, and its end: outer places come first.
type Places<'a> = BTreeMap<(usize, bool, Reverse<usize>), Vec<&'a Mutant>>;

impl Woven {
    pub(super) fn new(text: &str, expressions: &Expressions, mutants: &[&Mutant]) -> Self {
        let mut places = Places::new();
        for mutant in mutants {
            let bytes = mutant.bytes(text);
            let around = expressions.around(&bytes).filter(|_| !mutant.replaces_a_body());
            let Range { start, end } = around.map_or(bytes.start..bytes.start, |e| e.bytes.clone());
            places.entry((start, around.is_some(), Reverse(end))).or_default().push(mutant);
        }
        let mut woven = Self::default();
        woven.copy((text, expressions), 0..text.len(), &mut places);
        woven
    }

    /// The mutants to blame for an error at this byte.
    pub(super) fn blame(&self, byte: usize) -> Option<(&Fate, &[u32])> {
        let around = self.regions.iter().filter(|(bytes, ..)| bytes.contains(&byte));
        around.min_by_key(|(bytes, ..)| bytes.len()).map(|(_, fate, ids)| (fate, &ids[..]))
    }

    fn copy(&mut self, source: (&str, &Expressions), mut rest: Range<usize>, places: &mut Places<'_>) {
        while let Some(place) = places.first_entry().filter(|place| place.key().0 < rest.end) {
            let ((start, is_expression, Reverse(end)), mutants) = place.remove_entry();
            self.text += &source.0[rest.start..start];
            rest.start = end;
            let began = self.text.len();
            if is_expression {
                self.switch(source, start..end, &mutants, places);
            } else {
                mutants.iter().for_each(|mutant| self.early_return(mutant));
            }
            self.regions.push((began..self.text.len(), Fate::Fixed, mutants.iter().map(|m| m.id).collect()));
        }
        self.text += &source.0[rest];
    }

    fn early_return(&mut self, mutant: &Mutant) {
        self.text += &format!("if {PICK}(&[{}]) != 0 ", mutant.id);
        self.branch(mutant, &format!("{{ return {}; }} ", mutant.replacement));
    }

    fn switch(&mut self, source: (&str, &Expressions), at: Range<usize>, mutants: &[&Mutant], places: &mut Places<'_>) {
        let (text, expressions) = source;
        let (open, close) = if expressions.around(&at).is_some_and(|e| e.is_match) { ("", "") } else { ("(", ")") };
        let ids: Vec<u32> = mutants.iter().map(|mutant| mutant.id).collect();
        // The original comes first, so that the compiler blames a mutant for a type that differs.
        self.text += &format!("{open}match {PICK}(&{ids:?}) {{ 0 => ");
        self.copy(source, at.clone(), places);
        for mutant in mutants {
            let changed = mutant.bytes(text);
            let (before, after) = (&text[at.start..changed.start], &text[changed.end..at.end]);
            self.branch(mutant, &format!(", {} => ({before}{}{after})", mutant.id, mutant.replacement));
        }
        self.text += &format!(", _ => loop {{}} }}{close}");
    }

    fn branch(&mut self, mutant: &Mutant, code: &str) {
        self.regions.push((self.text.len()..self.text.len() + code.len(), Fate::Unviable, vec![mutant.id]));
        self.text += code;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROGRAM: &str = "fn f(a: i32) -> i32 { a * 3 + 2 } fn main() { print!(\"{}\", f(12)) }";

    fn mutant(id: u32, genre: &str, of: &str, replacement: &str) -> Mutant {
        let column = PROGRAM.find(of).unwrap() + 1;
        let listed = serde_json::json!({
            "name": "", "file": "", "genre": genre, "replacement": replacement,
            "span": { "start": { "line": 1, "column": column }, "end": { "line": 1, "column": column + of.len() } },
        });
        let mut mutant: Mutant = serde_json::from_value(listed).unwrap();
        mutant.id = id;
        mutant
    }

    #[test]
    fn one_build_behaves_as_the_original_and_as_each_mutant() {
        let (sum, product) = (mutant(1, "BinaryOperator", "+", "-"), mutant(2, "BinaryOperator", "*", "/"));
        let body = mutant(3, "FnValue", "a * 3 + 2", "-1");
        let woven = Woven::new(PROGRAM, &Expressions::of(&syn::parse_file(PROGRAM).unwrap()), &[&sum, &product, &body]);
        assert_eq!(woven.blame(woven.text.find('/').unwrap()), Some((&Fate::Unviable, &[2][..])));
        assert_eq!(woven.blame(0), None);

        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("f.rs"), woven.text + include_str!("switch.rs.in")).unwrap();
        let run = |program, args: &[&str]| crate::shell::output(dir.path(), program, args).unwrap();
        run("rustc", &["--edition=2024", "f.rs"]);
        assert_eq!([0, 1, 2, 3].map(|id| run("env", &[&format!("MUTANT={id}"), "./f"])), ["38", "34", "6", "-1"]);
        assert_eq!(run("env", &["MUTANTS_REACHED=reached", "./f"]), "38");
        assert_eq!(std::fs::read_to_string(dir.path().join("reached")).unwrap(), "3\n1\n2\n");
    }
}
