//! The files that can name a page: pages, code, scripts and configuration.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

const ENDINGS: [&str; 10] = ["html", "json", "md", "py", "rs", "service", "sh", "toml", "yaml", "yml"];

/// What `mdbook serve` writes, and the files that releases wrote or showed.
const SKIPPED: [&str; 3] = ["docs/book", "dev/released-programs", "dev/stored"];

/// The text of each file, by its path from the root.
pub(super) type Texts = BTreeMap<PathBuf, String>;

pub(super) fn read(root: &Path) -> Result<Texts, String> {
    let mut texts = Texts::new();
    collect(root, Path::new(""), &mut texts).map_err(|e| format!("{}: {e}", root.display()))?;
    Ok(texts)
}

fn collect(root: &Path, folder: &Path, texts: &mut Texts) -> io::Result<()> {
    for entry in fs::read_dir(root.join(folder))? {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
            if !is_hidden && !path.ends_with("target") && !SKIPPED.iter().any(|skipped| path == Path::new(skipped)) {
                collect(root, &path, texts)?;
            }
        } else if path.extension().is_some_and(|ending| ENDINGS.iter().any(|known| ending == *known)) {
            texts.insert(path, String::from_utf8_lossy(&fs::read(entry.path())?).into_owned());
        }
    }
    Ok(())
}

pub(super) fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "md")
}

pub(super) fn pages(texts: &Texts) -> impl Iterator<Item = (&PathBuf, &String)> {
    texts.iter().filter(|(path, _)| is_page(path))
}

/// The path from the root of a file that `page` names relative to itself.
pub(super) fn resolve(page: &Path, file: &str) -> PathBuf {
    let joined = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    joined.components().fold(PathBuf::new(), |mut plain, part| {
        if part == Component::ParentDir && plain.file_name().is_some() {
            plain.pop();
        } else {
            plain.push(part);
        }
        plain
    })
}

#[cfg(test)]
pub(super) fn of(files: &[(&str, &str)]) -> Texts {
    files.iter().map(|(path, text)| (path.into(), (*text).to_owned())).collect()
}
