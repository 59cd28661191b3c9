//! Compiles and runs the programs that the manual shows whole. `tests/programs` has those that it shows excerpts of.

#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct FirstPage;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/start/overview.md")]
struct StartOverview;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/start/first-cluster.md")]
struct StartFirstCluster;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/start/failure-detection.md")]
struct StartFailureDetection;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/requests.md")]
struct GuideRequests;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/members.md")]
struct GuideMembers;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/placement.md")]
struct GuidePlacement;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/replication.md")]
struct GuideReplication;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/streams.md")]
struct GuideStreams;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/clients.md")]
struct GuideClients;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/grpc.md")]
struct GuideGrpc;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/leader-election.md")]
struct GuideLeaderElection;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/shards.md")]
struct GuideShards;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/raft.md")]
struct GuideRaft;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/fencing-sql.md")]
struct GuideFencingSql;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/production.md")]
struct GuideProduction;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guide/versioning.md")]
struct GuideVersioning;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/testing/unit-tests.md")]
struct TestingUnitTests;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/testing/simulation.md")]
struct TestingSimulation;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/first-service.md")]
struct DurableFirstService;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/messages.md")]
struct DurableMessages;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/recipes.md")]
struct DurableRecipes;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/changing-types.md")]
struct DurableChangingTypes;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/databases.md")]
struct DurableDatabases;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/durable/several-databases.md")]
struct DurableSeveralDatabases;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/deployment.md")]
struct OperationsDeployment;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/nodes.md")]
struct OperationsNodes;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/security.md")]
struct OperationsSecurity;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/durable-services.md")]
struct OperationsDurableServices;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/voters.md")]
struct OperationsVoters;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/locks.md")]
struct OperationsLocks;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/http.md")]
struct OperationsHttp;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/backups.md")]
struct OperationsBackups;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/troubleshooting.md")]
struct OperationsTroubleshooting;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/durable-troubleshooting.md")]
struct OperationsDurableTroubleshooting;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/operations/upgrades.md")]
struct OperationsUpgrades;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/commands.md")]
struct ReferenceCommands;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/settings.md")]
struct ReferenceSettings;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/metrics.md")]
struct ReferenceMetrics;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/problems.md")]
struct ReferenceProblems;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/limits.md")]
struct ReferenceLimits;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/glossary.md")]
struct ReferenceGlossary;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/evaluation/guarantees.md")]
struct EvaluationGuarantees;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/evaluation/limitations.md")]
struct EvaluationLimitations;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/evaluation/performance.md")]
struct EvaluationPerformance;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/evaluation/comparison.md")]
struct EvaluationComparison;
