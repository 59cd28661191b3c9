//! Reads the links, headings and code blocks of a Markdown page.

use std::collections::BTreeSet;
use std::path::Path;

/// A link to a file of the repository, or to a place in one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Link<'a> {
    pub(crate) line: usize,
    /// Relative to the page, and empty for the page itself.
    pub(crate) file: &'a str,
    pub(crate) anchor: Option<&'a str>,
    pub(crate) title: Option<&'a str>,
    /// All that stands between the parentheses.
    pub(crate) target: &'a str,
}

impl<'a> Link<'a> {
    /// For a link to an item's source file, the item's page and anchor, relative to rustdoc's folder.
    pub(crate) fn rustdoc(&self) -> Option<&'a str> {
        self.title.filter(|_| Path::new(self.file).extension().is_some_and(|ending| ending == "rs"))
    }

    /// How the link is written if its text is this path.
    pub(crate) fn with_text(&self, path: &str) -> String {
        format!("[`{path}`]({})", self.target)
    }
}

/// A fenced block of code.
pub(crate) struct Block<'a> {
    /// The number of its opening line.
    pub(crate) line: usize,
    /// The last line before it that is not empty.
    pub(crate) lead: &'a str,
    /// What follows the opening fence, such as `rust,no_run`.
    pub(crate) tags: &'a str,
    pub(crate) code: Vec<&'a str>,
}

impl Block<'_> {
    pub(crate) fn has_tag(&self, tag: &str) -> bool {
        self.tags.split(',').any(|it| it == tag)
    }

    /// The file that it is an excerpt of, as a path from the repository's root.
    pub(crate) fn source(&self) -> Option<&str> {
        self.lead.strip_prefix("<!-- from: ")?.strip_suffix(" -->")
    }
}

pub(crate) fn blocks(text: &str) -> Vec<Block<'_>> {
    let (mut blocks, mut lead) = (Vec::new(), "");
    let mut lines = (1..).zip(text.lines());
    while let Some((line, text)) = lines.next() {
        let text = text.trim();
        if let Some(tags) = text.strip_prefix("```") {
            let code = lines.by_ref().map(|(_, text)| text).take_while(|text| !text.trim_start().starts_with("```"));
            blocks.push(Block { line, lead, tags, code: code.collect() });
        }
        if !text.is_empty() {
            lead = text;
        }
    }
    blocks
}

/// The lines outside code blocks, with their numbers.
pub(crate) fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// Leaves out links to other sites, and rustdoc's links to items.
pub(crate) fn links(text: &str) -> impl Iterator<Item = Link<'_>> {
    prose(text).flat_map(|(line, text)| {
        let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        targets.filter_map(move |target| {
            let titled = target.strip_suffix('"').and_then(|it| it.split_once(" \""));
            let (url, title) = titled.map_or((target, None), |(url, title)| (url, Some(title)));
            let (file, anchor) = split_anchor(url);
            (!url.is_empty() && !url.contains([':', ' ', '`'])).then_some(Link { line, file, anchor, title, target })
        })
    })
}

pub(crate) fn split_anchor(url: &str) -> (&str, Option<&str>) {
    url.split_once('#').map_or((url, None), |(file, anchor)| (file, Some(anchor)))
}

pub(crate) fn headings(text: &str) -> impl Iterator<Item = &str> {
    prose(text).filter_map(|(_, line)| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ').map(str::trim))
}

/// The anchors that both GitHub and mdBook give to the headings. A repeated one gets a number.
pub(crate) fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in headings(text) {
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
        let plain = String::from_iter(kept).to_lowercase().replace(' ', "-");
        let (mut anchor, mut number) = (plain.clone(), 0);
        while !anchors.insert(anchor) {
            number += 1;
            anchor = format!("{plain}-{number}");
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_distinguished_from_what_looks_like_them() {
        let text = "[a](a.md) and [b](sub/b.md#part), [c](https://example.org/c.md), [d](#here)\n```\n[e](e.md)\n```\n[f](f.md)";
        let found = Vec::from_iter(links(text).map(|link| (link.line, link.file, link.anchor)));
        assert_eq!(found, [(1, "a.md", None), (1, "sub/b.md", Some("part")), (1, "", Some("here")), (5, "f.md", None)]);
    }

    #[test]
    fn an_anchor_has_no_punctuation_and_is_unique() {
        let text = "# The agent's `[peers.back_off]`\n## When ...\n```sh\n# Stop.\n```\n## Step-ca\n### Step-ca\n#1";
        assert_eq!(Vec::from_iter(anchors(text)), ["step-ca", "step-ca-1", "the-agents-peersback_off", "when-"]);
    }
}
