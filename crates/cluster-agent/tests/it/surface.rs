//! All that a program can see of the agent and of `cluster-durable`, as one snapshot: a change of it is a change for users.
//!
//! The snapshot must be the same on a slow machine. So a visit waits for what comes late, and an answer that fits a
//! schema of `/openapi.json` appears by that schema's name, whichever of its fields are still null or empty.

mod description;
mod durable;
mod help;
mod keys_and_locks;
mod members;
mod scripts;
mod shape;
mod shards;
mod tables;
mod transcript;

use std::path::Path;

use crate::agent::{built, current};
use description::Description;
use transcript::Transcript;

const DURABLE: &str = "\n# Durable state\n";

#[test]
fn commands_routes_events_metrics_and_problems_are_those_of_the_snapshot() {
    let description = Description::of_agent();
    let visit = |title: &str, visit: fn(&mut Transcript<'_>)| {
        let mut transcript = Transcript::new(&description, title);
        visit(&mut transcript);
        transcript
    };
    // The visits mostly wait.
    let (visits, of_durable) = std::thread::scope(|scope| {
        let of_durable = scope.spawn(|| durable::can_visit().then(|| visit("Durable state", durable::visit)));
        let visits = [
            scope.spawn(|| visit("Three members", members::visit)),
            scope.spawn(|| visit("A token, member keys and locks", keys_and_locks::visit)),
            scope.spawn(|| visit("Scripts at a member that does not vote, and a recovery", scripts::visit)),
            scope.spawn(|| visit("Locks by plain requests, and shards", shards::visit)),
        ];
        (visits.map(|visit| visit.join().expect("the visit ends")), of_durable.join().expect("the visit ends"))
    });
    let metrics_pages: String = visits.iter().map(Transcript::metrics_pages).collect();
    let mut text = section("Commands of cluster", help::lines(&current()));
    text += &section("Routes", description.routes());
    text += &section("Schemas", description.schemas());
    text += &section("Events", tables::events(&description));
    text += &section("Metrics", tables::metrics(&metrics_pages));
    text += &section("Kinds of problem", tables::problems());
    text.extend(visits.map(Transcript::text));
    match of_durable {
        Some(visit) => {
            text += &visit.text();
            text += &section("Commands of cluster-durable", help::lines(&built("cluster-durable")));
        }
        None => text += &accepted_from(DURABLE),
    }
    insta::assert_snapshot!("agent", text.trim());
}

/// The end of the snapshot. It stands in for what cannot be visited, so that the rest is still compared.
fn accepted_from(heading: &str) -> String {
    let snapshot = read("crates/cluster-agent/tests/it/snapshots/it__surface__agent.snap");
    snapshot[snapshot.find(heading).expect("the heading")..].to_owned()
}

/// A file, by its path in the workspace.
fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A long line goes on after a comma, with a deeper indentation.
fn section(title: &str, lines: impl IntoIterator<Item = String>) -> String {
    const WIDTH: usize = 120;
    let mut text = format!("\n# {title}\n\n");
    for line in lines {
        let mut row = String::new();
        for part in line.split_inclusive(", ") {
            if !row.is_empty() && row.len() + part.len() > WIDTH {
                text += &format!("{}\n", row.trim_end());
                row = "      ".to_owned();
            }
            row += part;
        }
        text += &format!("{row}\n");
    }
    text
}
