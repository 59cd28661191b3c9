//! Writes each code block of the guide's recipes to a file, so that `tests/recipes` runs what the page prints.
//!
//! A file is named after its section and its position there: the first block below "Live updates" is
//! `live-updates-1.rust`. For an excerpt, the file has the whole program.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

const PAGES: [&str; 2] = ["../../docs/durable/recipes.md", "../../docs/durable/several-databases.md"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = PathBuf::from(env::var("OUT_DIR")?).join("recipes");
    // A file from an earlier build would let a test pass on a block that the page no longer has.
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir(&dir)?;
    PAGES.iter().try_for_each(|page| write_blocks(page, &dir))
}

fn write_blocks(page: &str, dir: &Path) -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={page}");
    for section in fs::read_to_string(page)?.split("\n## ").skip(1) {
        let name = section.lines().next().unwrap_or_default().to_lowercase().replace(' ', "-");
        let parts = Vec::from_iter(section.split("```"));
        for (number, (prose, block)) in (1..).zip(parts.iter().zip(&parts[1..]).step_by(2)) {
            let (tags, shown) = block.split_once('\n').ok_or("a code block has no lines")?;
            let language = tags.trim().trim_end_matches(",ignore");
            let code = source(prose).map_or_else(|| Ok(shown.to_owned()), program)?;
            fs::write(dir.join(format!("{name}-{number}.{language}")), code)?;
        }
    }
    Ok(())
}

/// The file that the block after this prose is an excerpt of.
fn source(prose: &str) -> Option<&str> {
    prose.trim_end().lines().next_back()?.strip_prefix("<!-- from: ")?.strip_suffix(" -->")
}

/// The text of a file without its `//!` comment, which `include!` refuses.
fn program(path: &str) -> io::Result<String> {
    let path = format!("../../{path}");
    println!("cargo::rerun-if-changed={path}");
    Ok(fs::read_to_string(path)?.split_inclusive('\n').skip_while(|line| line.starts_with("//!")).collect())
}
