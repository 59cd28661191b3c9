//! Assertions about whole runs: [`always!`](crate::always), [`sometimes!`](crate::sometimes),
//! [`reachable!`](crate::reachable).

use cluster_sites::internal::Site;
use serde::{Deserialize, Serialize};

pub(crate) use cluster_sites::internal::take_broken_here;

/// What a site asserts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The condition holds every time.
    Always,
    /// The condition holds at least once in some run.
    Sometimes,
    /// The code is reached in some run.
    Reachable,
    /// The rare branch is taken in some run.
    Buggify,
}

impl From<cluster_sites::internal::Kind> for Kind {
    fn from(kind: cluster_sites::internal::Kind) -> Self {
        match kind {
            cluster_sites::internal::Kind::Always => Self::Always,
            cluster_sites::internal::Kind::Sometimes => Self::Sometimes,
            cluster_sites::internal::Kind::Reachable => Self::Reachable,
            cluster_sites::internal::Kind::Buggify => Self::Buggify,
        }
    }
}

/// Lets the catalogue find the sites; used by the macros.
#[derive(Debug)]
pub struct Registered(pub &'static Site);

inventory::collect!(Registered);

/// The counts of a site in this process so far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// What the site asserts.
    pub kind: Kind,
    /// The name of the site. Sites with the same name count as one.
    pub name: String,
    /// The file and line.
    pub place: String,
    /// The module.
    pub module: String,
    /// How often the condition held.
    pub hits: u64,
    /// How often the condition did not hold.
    pub misses: u64,
}

impl Seen {
    fn of(site: &Site) -> Self {
        Self {
            kind: site.kind().into(),
            name: site.name().to_owned(),
            place: site.place(),
            module: site.module().to_owned(),
            hits: site.hits(),
            misses: site.misses(),
        }
    }

    /// Whether the site belongs to this project rather than to the code under test.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        let ours = ["cluster_testkit", "cluster_pool", "cluster_gossip", "cluster_manager"];
        self.module.split("::").next().is_some_and(|root| ours.contains(&root))
    }

    /// Whether the site is in the testkit itself rather than in the product.
    #[must_use]
    pub fn is_of_worlds(&self) -> bool {
        self.module.split("::").next() == Some("cluster_testkit")
    }

    /// Whether the runs of this process have violated the assertion. Only an `always!` can be violated by a single run.
    #[must_use]
    pub const fn is_broken(&self) -> bool {
        matches!(self.kind, Kind::Always) && self.misses > 0
    }
}

/// The sites in the product: each crate has its own table.
const OF_THE_PRODUCT: [&[&Site]; 3] =
    [cluster_gossip::internal::SITES, cluster_pool::internal::SITES, cluster_manager::internal::SITES];

/// All sites of the program with their counts, sorted by name.
#[must_use]
pub fn catalogue() -> Vec<Seen> {
    let here = inventory::iter::<Registered>.into_iter().map(|Registered(site)| *site);
    let product = OF_THE_PRODUCT.iter().flat_map(|table| table.iter().copied());
    let mut all: Vec<Seen> = here.chain(product).map(Seen::of).collect();
    all.sort_by(|a, b| (&a.name, &a.place).cmp(&(&b.name, &b.place)));
    all
}

/// Asserts that a condition holds every time this code is reached, and that some seed reaches it. If the condition does
/// not hold, the run fails but continues, because what follows is often worth seeing.
#[macro_export]
macro_rules! always {
    ($condition:expr, $name:literal) => {
        $crate::__site!(Always, $condition, $name)
    };
}

/// Asserts that the condition holds here in at least one of many runs.
///
/// A passing test may have tested nothing, because the fault never hit where it hurts. So each site states what it
/// expects to see, is known as soon as the program is linked, and is reported as missed if none of many seeds reached
/// it.
#[macro_export]
macro_rules! sometimes {
    ($condition:expr, $name:literal) => {
        $crate::__site!(Sometimes, $condition, $name)
    };
}

/// Asserts that this code is reached in at least one of many runs.
#[macro_export]
macro_rules! reachable {
    ($name:literal) => {
        $crate::__site!(Reachable, true, $name)
    };
}

/// How many seeds it takes to hit a site with this confidence, given that `hit` of `seeds` seeds hit it. Seeds count as
/// independent trials. Returns `None` if no seed hit it.
#[must_use]
pub fn seeds_needed(hit: u64, seeds: u64, confidence: f64) -> Option<u64> {
    if hit == 0 || seeds == 0 {
        return None;
    }
    if hit >= seeds {
        return Some(1);
    }
    let miss = 1.0 - hit as f64 / seeds as f64;
    Some(((1.0 - confidence).ln() / miss.ln()).ceil() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(name: &str) -> Seen {
        catalogue().into_iter().find(|seen| seen.name == name).unwrap()
    }

    fn never_called() {
        reachable!("a test's place that nobody reaches");
    }

    #[test]
    fn a_site_that_was_never_executed_is_known_and_missed() {
        let _: fn() = never_called;
        assert_eq!(seen("a test's place that nobody reaches").hits, 0);
    }

    #[test]
    fn sites_count_what_they_see_and_only_always_can_be_broken() {
        for n in 0..5 {
            always!(n < 4, "a test's condition that breaks");
            sometimes!(n == 3, "a test's condition that holds once");
        }
        let always = seen("a test's condition that breaks");
        assert_eq!((always.hits, always.misses, always.is_broken()), (4, 1, true));
        let sometimes = seen("a test's condition that holds once");
        assert_eq!((sometimes.hits, sometimes.misses, sometimes.is_broken()), (1, 4, false));
        assert!(sometimes.place.contains("assertions.rs"));
    }

    #[test]
    fn the_number_of_seeds_follows_from_how_many_hit() {
        assert_eq!(seeds_needed(0, 10, 0.95), None);
        assert_eq!(seeds_needed(10, 10, 0.95), Some(1));
        // Missing a coin toss 4 times in a row has a chance of 6 %; 5 times, 3 %.
        assert_eq!(seeds_needed(5, 10, 0.95), Some(5));
        assert_eq!(seeds_needed(1, 100, 0.99), Some(459));
    }
}
