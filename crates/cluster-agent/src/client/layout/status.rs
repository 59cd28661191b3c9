//! A layout and its stores as a table for people.

use std::fmt;

use cluster_admin::internal::plain::plain;
use serde::Deserialize;

use crate::client::table::aligned;

const NO_LAYOUT: &str = "there is no layout: create it with `cluster layout create`";

#[derive(Deserialize)]
pub(super) struct Status {
    pub(super) layout: Option<Layout>,
    stores: Vec<Store>,
    waiting_for: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct Layout {
    id: String,
    pub(super) version: u64,
    replicas: u8,
    pub(super) phase: Phase,
    pub(super) ring: Vec<Slot>,
    pub(super) next_ring: Option<Vec<Slot>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    Stable,
    Copying,
    Switching,
}

/// A store in a ring.
#[derive(PartialEq, Eq, Deserialize)]
pub(super) struct Slot {
    pub(super) name: String,
    pub(super) disk: String,
    place: String,
    pub(super) zone: String,
    weight: u32,
}

/// A disk that is in a ring or runs, and what it announces.
#[derive(Deserialize)]
struct Store {
    name: String,
    disk: String,
    in_ring: bool,
    is_up: bool,
    layout: Option<String>,
    version: u64,
    has_copied: bool,
    is_deleting: bool,
    is_failing: bool,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stable => "stable",
            Self::Copying => "copying",
            Self::Switching => "switching",
        })
    }
}

impl Status {
    pub(super) fn text(&self) -> String {
        let mut text = match &self.layout {
            Some(Layout { id, version, replicas, phase, .. }) => {
                format!("version {version} is {phase}; replicas: {replicas}; id: {}\n", plain(id))
            }
            None => format!("{NO_LAYOUT}\n"),
        };
        let heading = ["STORE", "DISK", "ZONE", "PLACE", "WEIGHT", "RING", "STATE"].map(str::to_owned);
        let rows = self.stores.iter().map(|store| store.cells(self.layout.as_ref()));
        text.extend(aligned(&Vec::from_iter(std::iter::once(heading).chain(rows))));
        text.extend(self.waiting_for.iter().map(|what| format!("waiting: {}\n", plain(what))));
        text
    }

    /// Why a wait for such a layout, and for the deletions under it, must go on.
    pub(super) fn obstacle(&self, is_wanted: impl Fn(&Layout) -> bool) -> Option<String> {
        let Some(layout @ Layout { id, version, phase, .. }) = &self.layout else { return Some(NO_LAYOUT.to_owned()) };
        if !is_wanted(layout) {
            let reasons = self.waiting_for.iter().map(|what| format!("; {}", plain(what)));
            return Some(format!("version {version} is still {phase}{}", String::from_iter(reasons)));
        }
        // A store that lags has yet to begin its deletion, and one that fails pauses between attempts.
        let is_late = |store: &&Store| {
            let may_have_keys = store.version < *version || store.is_deleting || store.is_failing;
            store.layout.as_ref() == Some(id) && may_have_keys && !store.is_broken(*version)
        };
        let in_words = |store: &Store| format!("{} is {}", plain(&store.name), store.state(Some(layout)));
        let late = Vec::from_iter(self.stores.iter().filter(is_late).map(in_words));
        (*phase == Phase::Stable && !late.is_empty()).then(|| {
            format!("version {version} is stable, but some stores may still have others' keys: {}", late.join("; "))
        })
    }

    /// Whether a wait has seen this disk's deletion end, if it had one.
    pub(super) fn can_delete(&self, disk: &str) -> bool {
        let version = self.layout.as_ref().map_or(0, |layout| layout.version);
        self.stores.iter().any(|store| store.disk == disk && store.is_up && !store.is_broken(version))
    }
}

impl Store {
    /// Whether it cannot store this version of the layout, and so will delete nothing under it.
    const fn is_broken(&self, version: u64) -> bool {
        self.is_failing && !self.is_deleting && self.version < version
    }

    fn cells(&self, layout: Option<&Layout>) -> [String; 7] {
        let next_ring = layout.and_then(|layout| layout.next_ring.as_ref());
        let old = layout.and_then(|layout| layout.ring.iter().find(|slot| slot.disk == self.disk));
        let new = next_ring.map_or(old, |ring| ring.iter().find(|slot| slot.disk == self.disk));
        let cell = |read: fn(&Slot) -> String| match (old.map(read), new.map(read)) {
            (Some(old), Some(new)) if old != new => format!("{old} -> {new}"),
            (old, new) => old.or(new).unwrap_or_else(|| "-".into()),
        };
        let ring = match (old, new) {
            (Some(_), Some(_)) => "in",
            (Some(_), None) => "leaving",
            (None, Some(_)) => "joining",
            (None, None) => "out",
        };
        [
            plain(&self.name),
            plain(&self.disk),
            cell(zone_of),
            cell(|slot| plain(&slot.place)),
            cell(|slot| slot.weight.to_string()),
            ring.into(),
            self.state(layout),
        ]
    }

    fn state(&self, layout: Option<&Layout>) -> String {
        match (layout, &self.layout) {
            _ if !self.is_up => "down".into(),
            (Some(layout), Some(id)) if *id != layout.id => format!("has the layout {}", plain(id)),
            _ if self.is_failing => "stalled, see its health".into(),
            _ if self.is_deleting => "deleting".into(),
            (Some(layout), _) if self.version < layout.version => format!("at version {}", self.version),
            (Some(layout), _) if layout.phase == Phase::Copying && self.in_ring => {
                if self.has_copied { "copied" } else { "copying" }.into()
            }
            _ => "up".into(),
        }
    }
}

/// The ring that a change would lead to.
pub(super) fn ring_table(ring: &[Slot]) -> String {
    let heading = ["STORE", "DISK", "ZONE", "PLACE", "WEIGHT"].map(str::to_owned);
    let cells = |slot: &Slot| {
        [plain(&slot.name), plain(&slot.disk), zone_of(slot), plain(&slot.place), slot.weight.to_string()]
    };
    aligned(&Vec::from_iter(std::iter::once(heading).chain(ring.iter().map(cells)))).concat()
}

fn zone_of(slot: &Slot) -> String {
    if slot.zone.is_empty() { "-".into() } else { plain(&slot.zone) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn slot(name: &str, disk: &str, weight: u32) -> Value {
        json!({ "name": name, "disk": disk, "place": name, "zone": "", "weight": weight })
    }

    fn store(name: &str, disk: &str, changes: &Value) -> Value {
        let mut store = json!({
            "name": name, "disk": disk, "in_ring": true, "is_up": true, "layout": "1d", "version": 5,
            "has_copied": false, "is_deleting": false, "is_failing": false,
        });
        store.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        store
    }

    #[test]
    fn each_disk_has_a_line_with_its_part_in_the_change() {
        let status = json!({
            "layout": {
                "id": "1d", "version": 5, "replicas": 3, "phase": "copying",
                "ring": [slot("a", "a1", 1), slot("b", "b1", 1), slot("c", "c1", 1)],
                "next_ring": [slot("a", "a1", 2), slot("b", "b2", 1), slot("c", "c1", 1)],
            },
            "stores": [
                store("a", "a1", &json!({ "has_copied": true })),
                store("b", "b1", &json!({ "is_up": false })),
                store("b", "b2", &json!({ "in_ring": false, "version": 4 })),
                store("c", "c1", &json!({})),
                store("x", "x1", &json!({ "in_ring": false, "layout": "2e" })),
            ],
            "waiting_for": ["c has not copied"],
        });
        let expected = "\
version 5 is copying; replicas: 3; id: 1d
STORE  DISK  ZONE  PLACE  WEIGHT  RING     STATE
a      a1    -     a      1 -> 2  in       copied
b      b1    -     b      1       leaving  down
b      b2    -     b      1       joining  at version 4
c      c1    -     c      1       in       copying
x      x1    -     -      -       out      has the layout 2e
waiting: c has not copied
";
        assert_eq!(Status::deserialize(status).unwrap().text(), expected);
    }

    #[test]
    fn a_wait_names_the_running_stores_that_may_not_have_deleted() {
        let obstacle = |changes: Value| {
            let layout =
                json!({ "id": "1d", "version": 5, "replicas": 1, "phase": "stable", "ring": [slot("a", "a1", 1)] });
            let stores = [store("a", "a1", &json!({})), store("b", "b1", &changes)];
            let status = Status::deserialize(json!({ "layout": layout, "stores": stores, "waiting_for": [] }));
            status.unwrap().obstacle(|_| true)
        };
        for (changes, words) in [
            (json!({ "is_deleting": true }), ": b is deleting"),
            (json!({ "is_failing": true }), ": b is stalled"),
            (json!({ "version": 4 }), ": b is at version 4"),
        ] {
            assert!(obstacle(changes).is_some_and(|text| text.contains(words)), "{words}");
        }
        let down = json!({ "is_up": false, "layout": null, "version": 0 });
        let broken = json!({ "is_failing": true, "version": 4 });
        for changes in [json!({}), down, broken, json!({ "layout": "2e", "version": 1 })] {
            assert_eq!(obstacle(changes), None);
        }
    }
}
