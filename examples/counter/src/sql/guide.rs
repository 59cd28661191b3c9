//! Takes the statements from `docs/guide/fencing-sql.md`, so that what runs is what readers copy.

use std::fmt::Display;

const PAGE: &str = include_str!("../../../../docs/guide/fencing-sql.md");

/// Creates the table and the rows for `count` shards.
#[must_use]
pub fn schema(count: u32) -> String {
    let insert = under("The first rows").replace(":count", &count.to_string());
    let rows: String = (0..count).map(|shard| insert.replace(":shard", &shard.to_string())).collect();
    format!("{}{rows}", under("The table"))
}

/// The fence, with values or a driver's placeholders for its parameters.
pub fn fence(shard: impl Display, count: impl Display, token: impl Display) -> String {
    under("The fence")
        .replace(":shard", &shard.to_string())
        .replace(":count", &count.to_string())
        .replace(":token", &token.to_string())
}

/// The block of SQL under a heading. The timeouts stand under the name of their database.
///
/// # Panics
/// The page has no such block.
#[must_use]
pub fn under(heading: &str) -> &'static str {
    let block = PAGE.split_once(&format!("# {heading}\n")).and_then(|(_, rest)| {
        let section = rest.split("\n#").next()?;
        section.split_once("```sql\n")?.1.split("```").next()
    });
    block.unwrap_or_else(|| panic!("docs/guide/fencing-sql.md has no SQL under {heading:?}"))
}
