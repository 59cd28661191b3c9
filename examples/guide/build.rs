//! Writes each code block of the guide's recipes to a file, so that `tests/recipes` runs what the page prints.
//!
//! A file is named after its section and its position there: the first block below "Live updates" is
//! `live-updates-1.rust`.

use std::path::PathBuf;
use std::{env, fs};

const PAGE: &str = "../../docs/guide/durable-recipes.md";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={PAGE}");
    let dir = PathBuf::from(env::var("OUT_DIR")?).join("recipes");
    // A file from an earlier build would let a test pass on a block that the page no longer has.
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir(&dir)?;
    for section in fs::read_to_string(PAGE)?.split("\n## ").skip(1) {
        let name = section.lines().next().unwrap_or_default().to_lowercase().replace(' ', "-");
        for (number, block) in (1..).zip(section.split("```").skip(1).step_by(2)) {
            let (language, code) = block.split_once('\n').ok_or("a code block has no lines")?;
            fs::write(dir.join(format!("{name}-{number}.{}", language.trim())), code)?;
        }
    }
    Ok(())
}
