//! Finds the blocks of a page that are to be run.

#[derive(Debug, Default)]
pub(crate) struct Block {
    /// Where it begins, counted from 1.
    pub(crate) line: usize,
    pub(crate) script: String,
    /// Whether its last command must fail.
    pub(crate) fails: bool,
    /// Whether the numbers in its output are compared too.
    pub(crate) exact: bool,
    /// What it prints, if the page shows that.
    pub(crate) expected: Option<String>,
}

/// The blocks in their order. An error begins with the number of its line.
pub(crate) fn blocks(page: &str) -> Result<Vec<Block>, String> {
    let mut blocks: Vec<Block> = Vec::new();
    // The block that a `text` block at this place would be the output of.
    let mut shown: Option<usize> = None;
    let mut lines = (1..).zip(page.lines());
    while let Some((line, text)) = lines.next() {
        let text = text.trim();
        if let Some(mark) = text.strip_prefix("<!-- run") {
            let fails = mark == " fails -->";
            let exact = mark == " exact -->";
            if !fails && !exact && mark != " -->" {
                return Err(format!(
                    "{line}: the marks are `<!-- run -->`, `<!-- run exact -->` and `<!-- run fails -->`"
                ));
            }
            let opening = lines.find(|(_, text)| !text.trim().is_empty()).filter(|(_, text)| text.trim() == "```sh");
            let (line, _) = opening.ok_or_else(|| format!("{line}: no `sh` block follows the mark"))?;
            shown = Some(blocks.len());
            blocks.push(Block { line, script: take_until(&mut lines, "```", line)?, fails, exact, expected: None });
        } else if let Some(rest) = text.strip_prefix("<!-- setup") {
            let script = match rest.strip_suffix("-->") {
                Some(script) => script.to_owned(),
                None => format!("{rest}\n{}", take_until(&mut lines, "-->", line)?),
            };
            blocks.push(Block { line, script, ..Block::default() });
        } else if text.starts_with("```") {
            let language = text.trim_start_matches('`');
            let body = take_until(&mut lines, &text[..text.len() - language.len()], line)?;
            if let Some(index) = shown.take_if(|_| matches!(language, "text" | "json" | "sh")) {
                blocks[index].expected = (language != "sh").then_some(body);
            }
        } else if text.starts_with('#') {
            shown = None;
        }
    }
    Ok(blocks)
}

/// The lines before the line `end`, which is consumed too.
fn take_until<'a>(lines: impl Iterator<Item = (usize, &'a str)>, end: &str, start: usize) -> Result<String, String> {
    let mut body = String::new();
    for (_, text) in lines {
        if text.trim() == end {
            return Ok(body);
        }
        body.extend([text, "\n"]);
    }
    Err(format!("{start}: no line `{end}` ends this block"))
}

#[test]
fn output_belongs_to_a_block_until_the_next_heading_or_shell_block() {
    for (between, expected) in [("It prints:", Some("b\n")), ("## Next", None), ("```sh\nc\n```", None)] {
        let found = blocks(&format!("<!-- run -->\n```sh\na\n```\n{between}\n```text\nb\n```")).unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|block| block.expected.as_deref())), [expected]);
    }
}

#[test]
fn a_mistaken_mark_is_an_error() {
    for page in ["<!-- run -->\nprose", "<!-- run twice -->\n```sh\n```", "<!-- setup\ntrue"] {
        assert!(blocks(page).unwrap_err().starts_with("1: "), "{page}");
    }
}
