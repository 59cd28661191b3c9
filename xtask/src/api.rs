//! The gate's step `api`: each library's public API equals its snapshot, and rustdoc shows what users need.

mod docs;
mod examples;
mod front_page;
mod hidden;
mod rustdoc;
mod snapshot;
#[cfg(test)]
mod tests;

use std::path::Path;

use serde_json::Value;

use crate::{Outcome, tidy};
use docs::{Docs, Item};

pub(crate) fn run(root: &Path) -> Outcome {
    let libraries: Vec<Value> = tidy::packages(root)?.into_iter().filter(is_published_library).collect();
    let json = rustdoc::run(root)?;
    let docs = Docs::read(&json, libraries.iter().map(crate_name))?;
    let mut findings: Vec<String> = hidden::findings(&docs, &examples::in_files(root)?).into_iter().collect();
    for package in &libraries {
        let name = crate_name(package);
        let faults = front_page::check(docs.root(&name).map_or("", Item::docs), features(package));
        findings.extend(faults.iter().map(|fault| format!("the front page of {name} {fault}")));
        let listing = snapshot::listing(&json.join(format!("{name}.json")), features(package))?;
        if !snapshot::matches(&name, &listing) {
            findings.push(format!("the public API of {name} differs from its snapshot"));
        }
    }
    tidy::report("api", &findings)
        .map_err(|why| format!("{why}; see \"Changing the API\" in docs/dev/compatibility.md"))
}

fn features(package: &Value) -> impl Iterator<Item = &str> {
    package["features"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

fn is_published_library(package: &Value) -> bool {
    package["publish"].is_null() && package["targets"][0]["kind"][0] == "lib"
}

fn crate_name(package: &Value) -> String {
    package["name"].as_str().unwrap_or_default().replace('-', "_")
}
