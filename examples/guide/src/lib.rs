//! Compiles and runs the programs that the manual shows whole, and those of earlier releases. `tests/programs` has
//! those that it shows excerpts of.

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/production.md")]
struct Production;

#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct FirstPage;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/start/first-cluster.md")]
struct TwoNodes;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/requests.md")]
struct AskAndTell;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/members.md")]
struct FollowingMembership;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/member-keys.md")]
struct MemberKeys;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/placement.md")]
struct WhoKeepsWhat;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/leader-election.md")]
struct OneLeader;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/shards.md")]
struct Shards;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/first-service.md")]
struct DurableState;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/messages.md")]
struct DurableServices;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/recipes.md")]
struct DurableRecipes;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/changing-types.md")]
struct DurableReleases;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/streams.md")]
struct Streams;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/grpc.md")]
struct TowerAndGrpc;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/certificates.md")]
struct Certificates;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/clients.md")]
struct Driver;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/the-bad-day.md")]
struct TheBadDay;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/versioning.md")]
struct RollingUpgrades;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/testing/unit-tests.md")]
struct Testing;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/testing/simulation.md")]
struct SimulatedWorld;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/metrics.md")]
struct Metrics;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/databases.md")]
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
