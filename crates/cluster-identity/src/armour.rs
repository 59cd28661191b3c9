//! Finds the blocks of PEM in a text, in whatever form. Every block is read, or the text is refused, because a block that
//! is skipped may be a revocation list.
//!
//! Blocks may be indented, follow each other on one line, and have other text between them. A line that begins with `#`
//! is a comment. No fault quotes the text: it may be a key.

use rustls::pki_types::pem::{Error as PemError, PemObject, SectionKind};

use crate::input::Secret;

const DASHES: &str = "-----";
const BEGIN: &str = "-----BEGIN ";

/// What is between a BEGIN line and its END line.
#[derive(Debug)]
pub(super) struct Block {
    /// The number of the BEGIN line.
    pub(super) line: usize,
    pub(super) is_indented: bool,
    /// `None` for a label that is not known here; then the contents are empty.
    pub(super) kind: Option<SectionKind>,
    pub(super) der: Secret<Vec<u8>>,
}

/// A block whose END line has not come yet.
struct Open<'a> {
    line: usize,
    is_indented: bool,
    label: &'a str,
    body: String,
}

/// All blocks of a text, or what is wrong with it.
pub(super) fn blocks(text: &str) -> Result<Vec<Block>, String> {
    let (mut blocks, mut open) = (Vec::new(), None);
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with('#')) {
        if line.contains("-----\\n") || line.contains("-----\\r") {
            return Err(format!("line {number} has `\\n` in place of line ends, as in JSON: extract it with `jq -r`"));
        }
        let mut rest = line.trim();
        while !rest.is_empty() {
            (open, rest) = match open {
                None => outside(number, line.starts_with(char::is_whitespace), rest)?,
                Some(block) => inside(block, rest, &mut blocks)?,
            };
        }
    }
    open.map_or(Ok(blocks), |open| Err(open.truncated()))
}

/// Reads on between blocks. Returns the block that begins here, if one does, and the rest of the line.
fn outside(line: usize, is_indented: bool, text: &str) -> Result<(Option<Open<'_>>, &str), String> {
    let Some(begun) = text.trim_start_matches([' ', '\t', '"', '\'']).strip_prefix(BEGIN) else {
        return match text.contains("--END ") || text.contains("END X509 CRL") {
            true => Err(format!("line {line} ends a block whose BEGIN line is missing or has other text before it")),
            false => Ok((None, "")),
        };
    };
    let (label, rest) = begun.split_once(DASHES).ok_or_else(|| format!("line {line} is not a valid BEGIN line"))?;
    Ok((Some(Open { line, is_indented, label, body: String::new() }), rest))
}

/// Reads on in a block. Returns the block if it is still open, and the rest of the line.
fn inside<'a>(mut open: Open<'a>, text: &'a str, done: &mut Vec<Block>) -> Result<(Option<Open<'a>>, &'a str), String> {
    let Some((data, end)) = text.split_once(DASHES) else {
        open.body.push_str(text);
        return Ok((Some(open), ""));
    };
    open.body.push_str(data);
    let rest = end.strip_prefix("END ").and_then(|end| end.strip_prefix(open.label)?.strip_prefix(DASHES));
    let rest = rest.ok_or_else(|| open.truncated())?;
    done.push(open.decoded()?);
    Ok((None, rest))
}

impl Open<'_> {
    fn truncated(&self) -> String {
        format!("it is truncated: the block at line {} has no END line, so the file was not fully written", self.line)
    }

    fn decoded(self) -> Result<Block, String> {
        let Self { line, is_indented, label, body } = self;
        // Windows and Java have a label of their own for requests.
        let label = label.strip_prefix("NEW ").unwrap_or(label);
        // rustls decodes keys in constant time.
        let canonical = format!("{BEGIN}{label}{DASHES}\n{body}\n{DASHES}END {label}{DASHES}\n");
        match <(SectionKind, Vec<u8>)>::from_pem_slice(canonical.as_bytes()) {
            Ok((kind, der)) => Ok(Block { line, is_indented, kind: Some(kind), der: Secret(der) }),
            Err(PemError::NoItemsFound) => Ok(Block { line, is_indented, kind: None, der: Secret(Vec::new()) }),
            Err(_may_quote_the_key) => {
                Err(format!("the block at line {line} has characters that do not belong there, or some are missing"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes 1, 2, 3.
    const ONE: &str = "-----BEGIN X509 CRL-----\nAQID\n-----END X509 CRL-----\n";

    #[test]
    fn every_block_is_read_however_the_blocks_are_put_together() {
        let indented: String = ONE.lines().map(|line| format!("    {line}\t\n")).collect();
        let commented: String = ONE.lines().map(|line| format!("# {line}\n")).collect();
        for two in [
            format!("{}{ONE}", ONE.trim_end()),
            format!("first: |\n{indented}second: |\n{indented}"),
            format!("{ONE}{ONE}").replace('\n', " "),
            format!("\"{}\"\nIssuer: FRONT-END CA\n{ONE}", ONE.trim_end()),
            format!("{ONE}{commented}{ONE}"),
        ] {
            let read: Vec<Vec<u8>> = blocks(&two).unwrap().iter().map(|block| block.der.to_vec()).collect();
            assert_eq!(read, [[1, 2, 3]; 2], "{two}");
        }
    }

    #[test]
    fn a_block_that_cannot_be_read_is_never_skipped() {
        for (second, why) in [
            (ONE[1..].to_owned(), "line 6 ends a block whose BEGIN line is missing"),
            (format!("old: {ONE}"), "line 6 ends a block whose BEGIN line is missing"),
            (ONE.replace("-----", "—"), "line 6 ends a block whose BEGIN line is missing"),
            (ONE.replace("CRL-----\nA", "CRL--\nA"), "line 4 is not a valid BEGIN line"),
            (format!("{}{ONE}", &ONE[..28]), "the block at line 4 has no END line"),
            (ONE.replace("AQID", "AQ*D"), "the block at line 4 has characters"),
            (ONE.replace('\n', "\\n"), "jq -r"),
        ] {
            let error = blocks(&format!("{ONE}{second}")).unwrap_err();
            assert!(error.contains(why), "{second}: {error}");
        }
    }
}
