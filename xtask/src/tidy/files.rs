//! Source files: each must begin with its purpose. Their sizes are only reported, because a limit rewards packed lines.

use std::fs;
use std::path::{Path, PathBuf};

/// A source file.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

impl Source {
    /// Whether the whole file is a test.
    pub(super) fn is_test(&self) -> bool {
        self.path.iter().any(|part| part == "tests" || part == "tests.rs")
    }

    /// The text before its unit tests.
    pub(super) fn without_tests(&self) -> &str {
        self.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default()
    }
}

/// Every Rust file of the workspace.
pub(super) fn sources(root: &Path) -> Result<Vec<Source>, String> {
    let mut sources = Vec::new();
    for folder in ["crates", "dev", "examples", "xtask", "bench", "fuzz"] {
        collect(root, &root.join(folder), &mut sources)?;
    }
    sources.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(sources)
}

fn collect(root: &Path, folder: &Path, sources: &mut Vec<Source>) -> Result<(), String> {
    let Ok(entries) = fs::read_dir(folder) else { return Ok(()) };
    for entry in entries {
        let path = entry.map_err(|e| format!("{}: {e}", folder.display()))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            collect(root, &path, sources)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
            let path = path.strip_prefix(root).map_or_else(|_| path.clone(), Path::to_path_buf);
            sources.push(Source { path, text });
        }
    }
    Ok(())
}

/// Findings about headers.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut findings = Vec::new();
    for Source { path, text } in sources {
        let path = path.display();
        if !text.starts_with("//!") {
            findings.push(format!("{path} does not begin with //! and what it is for"));
        }
    }
    findings
}

/// The length of each function with a body. It relies on rustfmt: a function ends at its own indentation.
fn function_lengths(lines: &[&str]) -> Vec<usize> {
    let length = |(at, line): (usize, &&str)| {
        let is_qualifier = |word: &&str| word.starts_with("pub") || matches!(*word, "const" | "async");
        line.split_whitespace().find(|word| !is_qualifier(word)).filter(|word| *word == "fn")?;
        lines[at..].iter().find(|line| line.ends_with([';', '{', '}'])).filter(|line| line.ends_with('{'))?;
        let end = format!("{}}}", &line[..line.len() - line.trim_start().len()]);
        Some(lines[at..].iter().position(|line| *line == end)? + 1)
    };
    lines.iter().enumerate().filter_map(length).collect()
}

fn function_p90(sources: &[Source]) -> usize {
    let of_one = |source: &Source| function_lengths(&Vec::from_iter(code(source)));
    let mut lengths: Vec<usize> = sources.iter().filter(|source| !source.is_test()).flat_map(of_one).collect();
    lengths.sort_unstable();
    lengths.get(lengths.len() * 9 / 10).copied().unwrap_or(0)
}

/// The lines of a file, without its unit tests.
fn code(source: &Source) -> std::str::Lines<'_> {
    source.without_tests().lines()
}

/// An overview of the sizes: median, 90th percentile and maximum, then the ten longest files.
pub(super) fn table(sources: &[Source]) -> String {
    let mut sizes: Vec<(usize, String)> =
        sources.iter().map(|s| (code(s).count(), s.path.display().to_string())).collect();
    sizes.sort_unstable();
    let at = |part: usize| sizes.get(sizes.len() * part / 10).map_or(0, |(lines, _)| *lines);
    let longest = sizes.iter().rev().take(10).map(|(lines, path)| format!("{lines:>6}  {path}\n"));
    let head = format!(
        "files {}, lines without tests: median {}, p90 {}; functions: p90 {}\n",
        sizes.len(),
        at(5),
        at(9),
        function_p90(sources)
    );
    std::iter::once(head).chain(longest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_tests_do_not_count_towards_the_length_of_a_file() {
        let text = format!("{}#[cfg(test)]\nmod tests {{\n{}}}\n", "//!\n".repeat(401), "\n".repeat(500));
        let table = table(&[Source { path: "src/a.rs".into(), text }]);
        assert!(table.ends_with(" 401  src/a.rs\n"), "{table}");
    }

    #[test]
    fn functions_are_measured_outside_tests() {
        let found = |path: &str, lines: usize| {
            let body = "        step();\n".repeat(lines - 2);
            let text = format!("//!\ntrait T {{\n    fn declared();\n    async fn long() {{\n{body}    }}\n}}\n");
            function_p90(&[Source { path: path.into(), text }])
        };
        assert_eq!([found("src/a.rs", 28), found("src/a.rs", 29), found("tests/a.rs", 29)], [28, 29, 0]);
    }
}
