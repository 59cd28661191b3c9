//! Pages whose prose is written by hand, around generated tables.

use super::source;

/// A table with a head such as `key | default`.
pub(super) fn table(head: &str, rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut text = format!("| {head} |\n|{}\n", "---|".repeat(head.split('|').count()));
    for row in rows {
        let cells = Vec::from_iter(row.iter().map(|cell| cell.replace('|', "\\|")));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

/// Checks that the page has each part between `<!-- generated: NAME -->` and `<!-- end -->`.
pub(super) fn assert_current(path: &str, parts: &[(&str, String)]) {
    let old = source::read(path);
    let mut new = old.clone();
    for (name, text) in parts {
        let marker = format!("<!-- generated: {name} -->\n");
        let start = new.find(&marker).unwrap_or_else(|| panic!("{path} lacks {marker}")) + marker.len();
        let len = new[start..].find("<!-- end -->").expect("an end marker");
        new.replace_range(start..start + len, &format!("\n{text}\n"));
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(source::root().join(path), new).expect("the page is written");
        return;
    }
    let first = old.lines().zip(new.lines()).find(|(old, new)| old != new);
    assert!(old == new, "{path} is out of date: run this test with UPDATE_DOCS=1. The first difference: {first:#?}");
}
