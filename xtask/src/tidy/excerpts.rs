//! Checks that the Rust on a page is compiled: either as a doctest, or as part of the file that it is an excerpt of.

use std::path::Path;

use super::texts::{self, Texts};
use crate::markdown::{self, Block};

/// The test program whose modules are the manual's programs.
const PROGRAMS: &str = "examples/guide/tests/programs/main.rs";

/// The line of an excerpt that stands for lines that are left out.
const GAP: &str = "// ...";

pub(super) fn check(texts: &Texts) -> Vec<String> {
    let mut findings = Vec::new();
    for (page, text) in texts::pages(texts) {
        let is_for_users = page == Path::new("README.md") || page.starts_with("docs") && !page.starts_with("docs/dev");
        for block in markdown::blocks(text) {
            let fault = match block.source() {
                Some(source) => fault_of_excerpt(&block, source, texts),
                None if is_for_users => fault_of_other(&block).map(str::to_owned),
                None => None,
            };
            findings.extend(fault.map(|fault| format!("{}:{} {fault}", page.display(), block.line)));
        }
    }
    findings.extend(idle_programs(texts));
    findings
}

fn fault_of_excerpt(block: &Block<'_>, source: &str, texts: &Texts) -> Option<String> {
    let Some(file) = texts.get(Path::new(source)) else { return Some(format!("is from {source}, which is not there")) };
    let file = Vec::from_iter(file.lines());
    let mut rest = &file[..];
    for part in block.code.split(|line| line.trim() == GAP).map(trimmed).filter(|part| !part.is_empty()) {
        let wanted = dedented(part);
        let Some(at) = rest.windows(part.len()).position(|lines| dedented(lines) == wanted) else {
            return Some(format!("differs from {source} in the part that begins with `{}`", part[0].trim()));
        };
        rest = &rest[at + part.len()..];
    }
    None
}

fn fault_of_other(block: &Block<'_>) -> Option<&'static str> {
    // The suite `drift` compiles the build script.
    if block.has_tag("ignore") && !block.lead.contains("`build.rs`") {
        return Some("is not compiled: name its file in `<!-- from: PATH -->` on the line before");
    }
    block.tags.is_empty().then_some("names no language, so rustdoc takes it for Rust")
}

/// Without the empty lines at both ends.
fn trimmed<'a>(mut lines: &'a [&'a str]) -> &'a [&'a str] {
    while let ["", rest @ ..] | [rest @ .., ""] = lines {
        lines = rest;
    }
    lines
}

fn dedented<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    let indents = lines.iter().filter(|line| !line.is_empty()).map(|line| line.len() - line.trim_start().len());
    let common = indents.min().unwrap_or(0);
    lines.iter().map(|line| line.get(common..).unwrap_or_default()).collect()
}

/// The compiler misses a file that is no module, and those programs may have unused functions, such as `main`.
fn idle_programs(texts: &Texts) -> Vec<String> {
    let main = Path::new(PROGRAMS);
    let modules = texts.get(main).map_or("", String::as_str);
    let mut findings = Vec::new();
    for (path, text) in texts.iter().filter(|(path, _)| path.parent() == main.parent() && *path != main) {
        if !modules.contains(&format!("\nmod {};", path.file_stem().unwrap_or_default().display())) {
            findings.push(format!("{} is no module of {PROGRAMS}", path.display()));
        } else if !["#[test]", "#[tokio::test", "only compiled"].iter().any(|words| text.contains(words)) {
            findings.push(format!("{} has no test, and does not say that it is \"only compiled\"", path.display()));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(page: &str, text: &str) -> Vec<String> {
        let program = "use a;\n\nfn main() {\n    if one {\n        two();\n    }\n\n    three();\n}\n";
        check(&texts::of(&[("a.rs", program), (page, text)]))
    }

    fn of_excerpt(code: &str) -> Vec<String> {
        found("docs/a.md", &format!("<!-- from: a.rs -->\n```rust,ignore\n{code}\n```\n"))
    }

    #[test]
    fn an_excerpt_has_the_lines_of_its_file_in_their_order() {
        for good in ["if one {\n    two();\n}\n\nthree();", "use a;\n\n// ...\n\ntwo();\n  // ...\nthree();\n// ..."] {
            assert_eq!(of_excerpt(good), [""; 0], "{good}");
        }
        for bad in ["two();\nthree();", "three();\n// ...\ntwo();", "two();\n// ...\ntwo();", "if one {\ntwo();", "two"]
        {
            assert!(
                matches!(&of_excerpt(bad)[..], [only] if only.starts_with("docs/a.md:2 differs from a.rs")),
                "{bad}"
            );
        }
        assert_eq!(found("a.md", "<!-- from: b.rs -->\n```rust\n```"), ["a.md:2 is from b.rs, which is not there"]);
    }

    #[test]
    fn users_are_shown_no_rust_that_nothing_compiles() {
        let ignored = "Text.\n\n```rust,ignore\none\n```\n";
        assert!(found("docs/a.md", ignored)[0].starts_with("docs/a.md:3 is not compiled"));
        assert!(found("README.md", "```\none\n```\n")[0].starts_with("README.md:1 names no language"));
        assert_eq!(found("docs/dev/a.md", ignored), [""; 0]);
        assert_eq!(found("docs/a.md", &ignored.replace("Text", "A `build.rs`")), [""; 0]);
    }

    #[test]
    fn a_program_is_a_module_and_runs_unless_it_says_otherwise() {
        let of = |modules, text| check(&texts::of(&[(PROGRAMS, modules), (&PROGRAMS.replace("main", "a"), text)]));
        assert_eq!([of("\nmod a;", "#[test]"), of("\nmod a;", "//! It is only compiled.")].concat(), [""; 0]);
        assert!(of("\nmod b;", "#[test]")[0].contains("a.rs is no module"));
        assert!(of("\nmod a;", "fn main() {}")[0].contains("a.rs has no test"));
    }
}
