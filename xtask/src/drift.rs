//! Follows the manual as a newcomer would today: its `cargo add` lines in a new project, and then its programs. Without
//! our lock file, this shows when a new release of a dependency no longer fits.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::shell::{self, text_of};
use crate::{Outcome, markdown, tidy};

/// The file that the manual's `build.rs` compiles.
const PROTO: &str = r#"syntax = "proto3";
package hello;
message Name { string name = 1; }
service Hello { rpc Greet(Name) returns (Name); }
"#;

/// Libraries that name a version of SQLite even if they are used for PostgreSQL alone. A program can link only one.
const WITH_SQLITE: [&str; 3] = [
    "sqlx --features postgres,runtime-tokio",
    "sqlx@0.8 --features postgres,runtime-tokio",
    "sea-orm --features sqlx-postgres,runtime-tokio",
];

/// The crates whose first example must run in a project that has no other crate of ours.
const USED_ALONE: [&str; 7] = [
    "cluster-types",
    "cluster-failure",
    "cluster-lease",
    "cluster-gossip",
    "cluster-pool",
    "cluster-manager",
    "cluster-testkit",
];

/// The test program that holds what the pages show excerpts of.
const PROGRAMS: &str = "examples/guide/tests/programs";

const QUINN_REPRODUCER: &str = "crates/cluster-transport/tests/it/quinn_bug.rs";

struct Page {
    path: PathBuf,
    text: String,
}

pub(crate) fn run(root: &Path) -> Outcome {
    let pages = pages(root)?;
    // Outside the checkout, whose workspace and configuration would apply.
    let dir = tempfile::tempdir().map_err(|e| format!("no temporary directory: {e}"))?;
    shell::run(dir.path(), "ln", &["-s", text_of(root)?, "cluster"])?;
    shell::run(dir.path(), "cargo", &["new", "--lib", "--vcs=none", "hello"])?;
    let project = dir.path().join("hello");
    let beside = |(number, library)| follow_beside(root, &dir.path().join(format!("beside-{number}")), library, &pages);
    let alone = |name| follow_alone(root, &dir.path().join(format!("only-{name}")), name);
    let outcome = USED_ALONE
        .into_iter()
        .try_for_each(alone)
        .and_then(|()| (1..).zip(WITH_SQLITE).try_for_each(beside))
        .and_then(|()| follow(root, &project, &pages))
        .and_then(|()| check_quinn(root, &dir.path().join("quinn-bug")));
    outcome.map_err(|why| format!("{why}\nthe project is kept in {}", dir.keep().display()))
}

fn follow(root: &Path, project: &Path, pages: &[Page]) -> Outcome {
    let variables = [("CARGO_TERM_QUIET", "true")];
    for line in pages.iter().flat_map(|page| additions(&page.text)) {
        shell::run_with(project, &variables, "sh", &["-c", &line])?;
    }
    use_working_tree(root, project)?;
    write_programs(project, pages)?;
    fs::create_dir(project.join("tests")).map_err(|e| format!("tests: {e}"))?;
    shell::run(project, "cp", &["-R", text_of(&root.join(PROGRAMS))?, "tests/programs"])?;
    shell::run(project, "cargo", &["tree", "--depth=1"])?;
    let target = crate::target(root).join("drift");
    let test = ["test", "--no-fail-fast", "--config=profile.dev.debug=false", "--target-dir", text_of(&target)?];
    shell::run(project, "cargo", &[&test[..], &["--", "--skip", "the_manual_shows_a_real_report"]].concat())
}

/// Runs the reproducer of quinn's bug on the newest quinn, and fails if the bug is gone.
fn check_quinn(root: &Path, project: &Path) -> Outcome {
    shell::run(root, "cargo", &["new", "--quiet", "--lib", "--vcs=none", text_of(project)?])?;
    let features = "--features=quinn/runtime-tokio,quinn/rustls-ring,rcgen/ring,tokio/macros";
    shell::run(project, "cargo", &["add", "--quiet", "--no-default-features", features, "quinn", "rcgen", "tokio"])?;
    fs::copy(root.join(QUINN_REPRODUCER), project.join("src/lib.rs"))
        .map_err(|e| format!("{QUINN_REPRODUCER}: {e}"))?;
    let target = crate::target(root).join("drift");
    let test = ["test", "--quiet", "--lib", "--config=profile.dev.debug=false", "--target-dir", text_of(&target)?];
    let done = shell::announce(project, &[], "cargo", &test)?.0.stderr(Stdio::inherit()).output();
    let done = done.map_err(|e| format!("cargo cannot be started: {e}"))?;
    match String::from_utf8_lossy(&done.stdout) {
        _ if done.status.success() => {
            println!("the newest quinn still has the bug of {QUINN_REPRODUCER}");
            Ok(())
        }
        said if said.contains("quinn has mended the bug") => Err(format!(
            "the newest quinn has mended the bug of {QUINN_REPRODUCER}: require it, delete that file, and stop reading ahead on members' links (`backlog.rs`)"
        )),
        said => Err(format!("{said}{QUINN_REPRODUCER} does not run on the newest quinn")),
    }
}

/// Runs the first example of a crate's README as a new program.
fn follow_alone(root: &Path, project: &Path, name: &str) -> Outcome {
    let example = FirstExample::of(root, name)?;
    shell::run(root, "cargo", &["new", "--quiet", "--vcs=none", text_of(project)?])?;
    for line in &example.additions {
        shell::run_with(project, &[("CARGO_TERM_QUIET", "true")], "sh", &["-c", line])?;
    }
    use_working_tree(root, project)?;
    // An example also has what was added with `--dev`.
    fs::create_dir(project.join("examples"))
        .and_then(|()| fs::write(project.join("examples/first.rs"), example.program))
        .map_err(|e| format!("examples/first.rs: {e}"))?;
    let target = crate::target(root).join("drift");
    let run =
        ["run", "--quiet", "--example=first", "--config=profile.dev.debug=false", "--target-dir", text_of(&target)?];
    shell::run(project, "cargo", &run)
}

/// The first program of a README, and the `cargo add` commands before it.
#[derive(Debug)]
struct FirstExample {
    additions: Vec<String>,
    program: String,
}

impl FirstExample {
    fn of(root: &Path, name: &str) -> Result<Self, String> {
        let path = format!("crates/{name}/README.md");
        let readme = fs::read_to_string(root.join(&path)).map_err(|e| format!("{path}: {e}"))?;
        Self::parse(&readme, name).map_err(|why| format!("{path}: {why}"))
    }

    fn parse(readme: &str, name: &str) -> Result<Self, String> {
        let (before, rest) = readme.split_once("```rust\n").ok_or("it has no example")?;
        let (program, _) = rest.split_once("```").ok_or("its first example does not end")?;
        let additions = additions(before);
        let words = additions.iter().flat_map(|line| line.split_whitespace());
        let ours = Vec::from_iter(words.filter(|word| word.starts_with("cluster-")));
        if ours != [name] {
            return Err(format!(
                "before its first example, it must add {name} and no other crate of ours, but adds {ours:?}"
            ));
        }
        Ok(Self { additions, program: program.to_owned() })
    }
}

/// Adds durable state as the guide does, to a program that has this library already.
fn follow_beside(root: &Path, project: &Path, library: &str, pages: &[Page]) -> Outcome {
    let guide =
        pages.iter().find(|page| page.path.ends_with("durable/first-service.md")).ok_or("the guide has moved")?;
    shell::run(root, "cargo", &["new", "--quiet", "--vcs=none", text_of(project)?])?;
    for line in [format!("cargo add {library}")].iter().chain(&additions(&guide.text)) {
        shell::run_with(project, &[("CARGO_TERM_QUIET", "true")], "sh", &["-c", line])?;
    }
    use_working_tree(root, project)?;
    let target = crate::target(root).join("drift");
    shell::run(
        project,
        "cargo",
        &["check", "--quiet", "--config=profile.dev.debug=false", "--target-dir", text_of(&target)?],
    )
}

/// The README and the pages for users.
fn pages(root: &Path) -> Result<Vec<Page>, String> {
    let listed = shell::output(root, "git", &["ls-files", "README.md", "docs/*.md", ":!docs/dev"])?;
    let read = |name| {
        let path = root.join(name);
        let text = fs::read_to_string(&path).map_err(|e| format!("{name}: {e}"))?;
        Ok(Page { path, text })
    };
    listed.lines().map(read).collect()
}

/// The `cargo add` commands of a page, without their versions: those protect the reader from what is looked for here.
fn additions(page: &str) -> Vec<String> {
    let commands = page.split(['\n', '`']).map(str::trim).filter(|part| part.starts_with("cargo add "));
    let unpinned = |command: &str| {
        let words = command.split_whitespace().take_while(|word| *word != "#");
        Vec::from_iter(words.map(|word| word.split_once('@').map_or(word, |(name, _version)| name))).join(" ")
    };
    commands.map(unpinned).collect()
}

/// The manual adds our crates with `--git`, which would leave out what is not committed.
fn use_working_tree(root: &Path, project: &Path) -> Outcome {
    let packages = tidy::packages(project)?;
    let mut patches = BTreeSet::new();
    for dependency in packages.iter().filter_map(|package| package["dependencies"].as_array()).flatten() {
        if let Some(url) = dependency["source"].as_str().and_then(|source| source.strip_prefix("git+")) {
            let name = dependency["name"].as_str().unwrap_or_default();
            let places = ["crates", "examples"].map(|folder| root.join(folder).join(name));
            let path = places.into_iter().find(|path| path.exists()).ok_or_else(|| format!("{name} has no folder"))?;
            patches.insert(format!("\n[patch.{url:?}.{name}]\npath = {:?}\n", text_of(&path)?));
        }
    }
    let manifest = project.join("Cargo.toml");
    let mut text = fs::read_to_string(&manifest).map_err(|e| format!("Cargo.toml: {e}"))?;
    text.extend(patches);
    fs::write(manifest, text).map_err(|e| format!("Cargo.toml: {e}"))
}

/// Makes each program on a page a doctest, and the manual's build script that of the project.
fn write_programs(project: &Path, pages: &[Page]) -> Outcome {
    let mut library = String::from("tonic::include_proto!(\"hello\");\n");
    for (number, page) in pages.iter().filter(|page| page.text.contains("```rust")).enumerate() {
        library += &format!("#[doc = include_str!({:?})]\npub struct Page{number};\n", text_of(&page.path)?);
    }
    let script = pages.iter().find_map(|page| build_script(&page.text)).ok_or("the manual shows no build.rs")?;
    fs::create_dir(project.join("proto")).map_err(|e| format!("proto: {e}"))?;
    for (name, text) in [("src/lib.rs", library.as_str()), ("build.rs", script.as_str()), ("proto/hello.proto", PROTO)]
    {
        fs::write(project.join(name), text).map_err(|e| format!("{name}: {e}"))?;
    }
    Ok(())
}

fn build_script(page: &str) -> Option<String> {
    let block = markdown::blocks(page).into_iter().find(|it| it.has_tag("ignore") && it.lead.contains("`build.rs`"))?;
    Some(block.code.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_example_adds_its_own_crate_and_no_other_of_ours() {
        let parse = |added| {
            FirstExample::parse(&format!("`cargo add {added}`\n```rust\none\n```\n```rust\ntwo\n```"), "cluster-a")
        };
        assert_eq!(parse("cluster-a tokio").unwrap().program, "one\n");
        for added in ["cluster-a cluster-b", "cluster-b", "tokio"] {
            assert!(parse(added).is_err(), "{added}");
        }
    }

    #[test]
    fn commands_are_found_in_blocks_and_in_sentences_and_lose_their_versions() {
        let page = "Use `cargo add`: `cargo add a -F b`.\n```sh\ncargo new c\ncargo add d@0.1 e@2  # or f\n```\n";
        assert_eq!(additions(page), ["cargo add a -F b", "cargo add d e"]);
    }
}
