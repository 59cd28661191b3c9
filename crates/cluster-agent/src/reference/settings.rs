//! The tables of `docs/reference/settings.md`. The parser says which keys exist, and the doc comment of each field
//! describes it. That comment ends in `Default: ... Range: ...`, and both are tried on the parser.

use std::collections::BTreeMap;

use cluster_manager::{ClusterConfig, Profile};

use super::markdown::{assert_current, table};
use super::source::{expected_by, fields, quoted};
use super::{flags, ranges};

const FILE: &str = "crates/cluster-manager/src/config/file.rs";

/// Each section, with the file and the struct that document its keys.
const SECTIONS: [(&str, &str, &str); 6] = [
    ("membership", "crates/cluster-gossip/src/config.rs", "SwimConfig"),
    ("links", "crates/cluster-transport/src/quic/config.rs", "QuicConfig"),
    ("pool", "crates/cluster-pool/src/pool/config.rs", "PoolConfig"),
    ("peers", "crates/cluster-pool/src/peer/config.rs", "PeerConfig"),
    ("peers.backoff", FILE, "BackoffSettings"),
    ("peers.breaker", FILE, "BreakerSettings"),
];

/// The parts of the failure timeout, which have no field in `SwimConfig`.
const BUDGET: [&str; 3] = ["pause", "period", "wake"];

#[test]
fn the_page_has_every_setting() {
    let sections = SECTIONS.map(Section::read);
    flags::assert_keys(sections.iter().map(|section| section.name).filter(|name| !name.contains('.')));
    let rust_only = sections.iter().flat_map(|section| section.rust_only.clone());
    let mut parts = vec![("flags", flags::table()), ("rust", table("field | effect", rust_only))];
    for section in &sections {
        parts.push((section.name, table("key | default | range | effect", section.settings.iter().map(Setting::row))));
    }
    assert_current("docs/reference/settings.md", &parts);
}

#[test]
fn the_documented_defaults_are_those_of_each_profile() {
    // The `Debug` of `QuicConfig` leaves out some fields.
    let shown = |c: ClusterConfig| format!("{c:?} {:?}", (c.quic.tcp, c.quic.key_log, &c.quic.qlog));
    for section in SECTIONS.map(Section::read) {
        for profile in [Profile::Lan, Profile::Wan, Profile::Local] {
            let documented = section.load(profile, &[]).unwrap();
            assert_eq!(shown(documented), shown(ClusterConfig::new(profile)), "[{}] in {profile}", section.name);
        }
    }
}

#[test]
fn the_documented_ranges_are_those_that_are_enforced() {
    for section in SECTIONS.map(Section::read) {
        for Setting { key, range, .. } in &section.settings {
            if let Some(edges) = ranges::edges(range, |end| section.resolve(end)) {
                for (value, is_valid) in edges {
                    let error = section.error(key, &value);
                    assert_eq!(error.is_none(), is_valid, "{key} = {value}, with the range {range}: {error:?}");
                }
            } else if range == "`true` or `false`" {
                assert_eq!(section.error(key, "true").or(section.error(key, "false")), None);
            } else if range != "any directory" {
                assert_eq!(expected_by(&section.error(key, "unknown").unwrap()), quoted(range), "{key}");
            }
        }
    }
}

struct Section {
    name: &'static str,
    settings: Vec<Setting>,
    /// Rows for the fields that no key sets.
    rust_only: Vec<Vec<String>>,
}

impl Section {
    fn read((name, path, config): (&'static str, &str, &str)) -> Self {
        let mut docs = BTreeMap::from_iter(fields(path, &format!("pub struct {config}")));
        if name == "membership" {
            let keys = fields(FILE, "MembershipSettings for cluster_gossip::SwimConfig");
            docs.extend(keys.into_iter().filter(|(key, _)| BUDGET.contains(&key.as_str())));
        }
        let error = ClusterConfig::from_toml(&format!("[{name}]\nunknown = 1")).unwrap_err().to_string();
        let mut settings = Vec::new();
        for key in expected_by(&error) {
            let doc = docs.remove(key).unwrap_or_else(|| panic!("{config} has no documented field {key}"));
            if !SECTIONS.iter().any(|(section, ..)| *section == format!("{name}.{key}")) {
                settings.push(Setting::parse(key, &doc));
            }
        }
        let rust_only = docs.into_iter().map(|(field, doc)| vec![format!("`{config}::{field}`"), doc]).collect();
        Self { name, settings, rust_only }
    }

    /// The end of a range may name another key, or a multiple of the failure timeout.
    fn resolve(&self, end: &str) -> String {
        if let Some(Ok(times)) = end.strip_suffix(" failure timeouts").map(str::parse::<u32>) {
            return format!("{}ns", (ClusterConfig::new(Profile::Lan).swim.budget.total() * times).as_nanos());
        }
        let other = self.settings.iter().find(|setting| setting.key == end);
        other.and_then(|setting| setting.default_in(Profile::Lan)).unwrap_or(end).to_owned()
    }

    /// Why this value is refused, if it is.
    fn error(&self, key: &str, value: &str) -> Option<String> {
        let mut changes = vec![(key, value)];
        if BUDGET.contains(&key) {
            // The ranges of these depend on the budget.
            changes.extend([("probe_timeout_min", "0s"), ("probe_timeout", "1ms"), ("reap_after", "365d")]);
        }
        self.load(Profile::Lan, &changes).err()
    }

    /// Parses a file that spells out the documented defaults, except for `changes`.
    fn load(&self, profile: Profile, changes: &[(&str, &str)]) -> Result<ClusterConfig, String> {
        let defaults = self.settings.iter().filter_map(|one| Some((one.key.as_str(), one.default_in(profile)?)));
        let mut values = BTreeMap::from_iter(defaults);
        values.extend(changes.iter().copied());
        let mut file = format!("profile = '{profile}'\n[{}]\n", self.name);
        file.extend(values.iter().map(|(key, value)| ranges::assignment(key, value)));
        ClusterConfig::from_toml(&file).map_err(|e| e.to_string())
    }
}

struct Setting {
    key: String,
    default: String,
    range: String,
    effect: String,
}

impl Setting {
    fn parse(key: &str, doc: &str) -> Self {
        let parse = || {
            let (effect, rest) = doc.split_once(" Default: ")?;
            let (default, range) = rest.strip_suffix('.')?.split_once(". Range: ")?;
            Some(Self { key: key.into(), default: default.into(), range: range.into(), effect: effect.into() })
        };
        parse().unwrap_or_else(|| panic!("the doc comment of {key} must end like \"Default: `3`. Range: `1` to `9`.\""))
    }

    fn default_in(&self, profile: Profile) -> Option<&str> {
        let own = self.default.split("; ").find(|part| part.starts_with(profile.as_str()));
        quoted(own.unwrap_or(&self.default)).first().copied()
    }

    fn row(&self) -> Vec<String> {
        vec![format!("`{}`", self.key), self.default.clone(), self.range.clone(), self.effect.clone()]
    }
}
