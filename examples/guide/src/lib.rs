//! Compiles and runs the programs that the manual shows whole, and those of earlier releases. `tests/programs` has
//! those that it shows excerpts of.

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/production.md")]
struct Production;

#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct FirstPage;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/two-nodes.md")]
struct TwoNodes;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/ask-and-tell.md")]
struct AskAndTell;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/following-membership.md")]
struct FollowingMembership;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/member-keys.md")]
struct MemberKeys;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/who-keeps-what.md")]
struct WhoKeepsWhat;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/one-leader.md")]
struct OneLeader;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/shards.md")]
struct Shards;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/durable-state.md")]
struct DurableState;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/durable-services.md")]
struct DurableServices;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/durable-recipes.md")]
struct DurableRecipes;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/durable-releases.md")]
struct DurableReleases;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/streams.md")]
struct Streams;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/tower-and-grpc.md")]
struct TowerAndGrpc;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/certificates.md")]
struct Certificates;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/driver.md")]
struct Driver;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/the-bad-day.md")]
struct TheBadDay;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/rolling-upgrades.md")]
struct RollingUpgrades;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/testing.md")]
struct Testing;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/simulated-world.md")]
struct SimulatedWorld;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/metrics.md")]
struct Metrics;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable.md")]
struct OperatingDurableState;

#[cfg(doctest)]
#[doc = include_str!("../../../compat/0.1/programs.md")]
struct Released01;

#[cfg(doctest)]
#[doc = include_str!("../../../compat/0.2.0/programs.md")]
struct Released020;

#[cfg(doctest)]
#[doc = include_str!("../../../compat/0.3.0/programs.md")]
struct Released030;

#[cfg(doctest)]
#[doc = include_str!("../../../compat/0.4.0/programs.md")]
struct Released040;

#[cfg(doctest)]
#[doc = include_str!("../../../compat/0.5.0/programs.md")]
struct Released050;

#[cfg(doctest)]
#[doc = include_str!("../../../compat/0.6.0/programs.md")]
struct Released060;

#[cfg(doctest)]
#[doc = include_str!("../../../compat/0.7.0/programs.md")]
struct Released070;
