//! The table of commands, from the help.

use super::markdown;
use crate::cli::{Cli, help};

#[test]
fn the_page_lists_every_command() {
    let whole = Cli::whole();
    let tables = help::GROUPS.map(|(task, names)| {
        let rows = names.iter().map(|name| vec![format!("`{name}`"), format!("{}.", help::about(&whole, name))]);
        format!("Commands to {task}:\n\n{}", markdown::table("command | what it does", rows))
    });
    markdown::assert_current("docs/reference/commands.md", &[("commands", tables.join("\n"))]);
}
