//! Compares output word by word, without what differs from run to run.

/// Stands for any lines if it is alone on its line, and otherwise for any part of a line.
const OMITTED: &str = "...";
/// Replaces a number or an id.
const MASK: &str = "#";
/// The unit of a time or a size depends on its value.
const UNITS: [&str; 13] = ["ns", "µs", "us", "ms", "s", "min", "h", "B", "kB", "KiB", "MB", "MiB", "bytes"];

/// Numbers and ids may differ.
pub(crate) fn matches(expected: &str, actual: &str) -> bool {
    matches_by(masked_words, expected, actual)
}

/// Numbers and ids must be equal too.
pub(crate) fn matches_exactly(expected: &str, actual: &str) -> bool {
    matches_by(words, expected, actual)
}

fn matches_by(split: fn(&str) -> Vec<String>, expected: &str, actual: &str) -> bool {
    let lines = |text: &str| Vec::from_iter(text.lines().map(split).filter(|line| !line.is_empty()));
    let same_line = |expected: &Vec<String>, actual: &Vec<String>| {
        fits(expected, actual, &|word| word == OMITTED, &|expected, actual| expected == actual)
    };
    fits(&lines(expected), &lines(actual), &|line| line == &[OMITTED], &same_line)
}

/// Whether the items are the same, where a gap in `pattern` stands for any number of them.
fn fits<T>(pattern: &[T], items: &[T], is_gap: &dyn Fn(&T) -> bool, same: &dyn Fn(&T, &T) -> bool) -> bool {
    match pattern {
        [] => items.is_empty(),
        [first, rest @ ..] if is_gap(first) => (0..=items.len()).any(|skip| fits(rest, &items[skip..], is_gap, same)),
        [first, rest @ ..] => {
            items.first().is_some_and(|item| same(first, item)) && fits(rest, &items[1..], is_gap, same)
        }
    }
}

/// The words and punctuation marks of a line.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.trim();
    while let Some(first) = rest.chars().next() {
        let len = match rest.find(|c: char| !c.is_alphanumeric()).unwrap_or(rest.len()) {
            0 if rest.starts_with(OMITTED) => OMITTED.len(),
            0 => first.len_utf8(),
            len => len,
        };
        words.push(rest[..len].to_owned());
        rest = rest[len..].trim_start();
    }
    words
}

/// Like `words`, but a number, a time, a date or an address becomes one mask, with its unit.
fn masked_words(line: &str) -> Vec<String> {
    let unmasked = words(line);
    let mut words: Vec<&str> = Vec::new();
    for word in unmasked.iter().map(String::as_str) {
        match words[..] {
            [.., MASK] if varies(word) || UNITS.contains(&word) => {}
            [.., MASK, "." | "," | ":" | "-"] if varies(word) => words.truncate(words.len() - 1),
            _ => words.push(if varies(word) { MASK } else { word }),
        }
    }
    words.into_iter().map(str::to_owned).collect()
}

/// A number or a hexadecimal id, but not a name such as `n1`.
fn varies(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_digit()) || (word.len() >= 6 && word.chars().all(|c| c.is_ascii_hexdigit()))
}

#[test]
fn numbers_ids_and_padding_may_differ() {
    assert!(matches("  0.067  n3   joined from 127.0.0.1:7948", "12.5 n3 joined from 127.0.0.3:80\n\n"));
    assert!(matches("boot 0a1b2c3d, up 59s, rtt 850 µs", "boot fe12dcba, up 1m 2s, rtt 1.2 ms"));
}

#[test]
fn in_an_exact_comparison_only_spacing_and_omitted_parts_may_differ() {
    assert!(matches_exactly("readyz  503 after ...\n...", "readyz 503 after 12 ms\n\nmore"));
    for actual in ["readyz 200", "readyz 503 ms", "readyz 503.1", "readyz 5030"] {
        assert!(matches("readyz 503", actual), "{actual}");
        assert!(!matches_exactly("readyz 503", actual), "{actual}");
    }
}

#[test]
fn words_names_and_lines_may_not_differ() {
    for actual in ["n2 is alive", "n1 is failed", "n1 is alive again", "n1 is alive\nn2 is alive", ""] {
        assert!(!matches("n1 is alive", actual), "{actual}");
    }
}

#[test]
fn dots_stand_for_lines_or_for_a_part_of_one() {
    assert!(matches("a\n...\nd\n...", "a\nb\nc\nd"));
    assert!(matches("suspected by ... (2 needed)", "suspected by n2, n1 (2 needed)"));
    assert!(!matches("a\n...\nd", "a\nb\nc"));
    assert!(!matches("a ...", "a\nb"));
}
