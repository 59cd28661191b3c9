//! Leaves out of a migration the statements that would undo what the database's owner has set. This file does no I/O.
//!
//! A repair runs a migration again, although most of its objects are still there. Replacing a routine resets what was
//! set with `ALTER FUNCTION`, replacing the view discards the owner's own definition, and a grant undoes a `REVOKE`.

use super::view;
use crate::store::migrations::{Catalog, Migration};

/// The migration's SQL, without the statements that replace or grant those of its own objects that exist already.
pub(super) fn needed_sql(migration: &Migration, catalog: &Catalog) -> String {
    // Only the view is in two migrations, so it can exist in an earlier form.
    let is_view_current = catalog.records(migration) && !view::is_postponed(catalog);
    let resets = |statement: &str, name: &str| {
        let creates = |kind: &str| statement.starts_with(&format!("CREATE OR REPLACE {kind} {name}("));
        creates("FUNCTION")
            || creates("PROCEDURE")
            || is_view_current && statement.contains(&format!("\nCREATE OR REPLACE VIEW {name} "))
            || statement.contains("GRANT ") && statement.contains(&format!(" ON {name} TO "))
    };
    let present = Vec::from_iter(migration.objects().filter(|name| catalog.0.contains(*name)));
    statements(migration.sql).filter(|statement| !present.iter().any(|name| resets(statement, name))).collect()
}

/// Splits a file into its statements, and the comments and spaces between them.
fn statements(mut sql: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (first, rest) = sql.split_at(first_len(sql).unwrap_or(sql.len()));
        sql = rest;
        (!first.is_empty()).then_some(first)
    })
}

fn first_len(sql: &str) -> Option<usize> {
    let end_of = |text: &str, from: usize| Some(from + sql[from..].find(text)? + text.len());
    if sql.starts_with(char::is_whitespace) {
        return Some(sql.len() - sql.trim_start().len());
    }
    if sql.starts_with("--") {
        return end_of("\n", 0);
    }
    let end = end_of(";", 0)?;
    // A body in dollar quotes has semicolons of its own.
    let Some(quote) = sql[..end].find('$') else { return Some(end) };
    let body = end_of("$", quote + 1)?;
    end_of(";", end_of(&sql[quote..body], body)?)
}
