//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::suites::Suite;

/// The tasks of this project.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", arg_required_else_help = true, max_term_width = 110)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) task: Task,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Run the tests of all packages on the optimised build, with the long ones but without campaigns and integration
    /// runs; ARGS go to the test runner
    Test {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run the campaigns, and the full form of the tests that have two sizes; ARGS select campaigns
    Campaigns {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// The short loop: format, tidy, clippy on what a change can affect, and the short tests of the packages that have changed
    Check {
        /// Take the changes since this commit [default: those not committed, or else the last commit]
        #[arg(long, value_name = "COMMIT")]
        since: Option<String>,
    },
    /// Test clusters of many real processes on real networks with real faults
    Integration(IntegrationArgs),
    /// Run benchmarks, each next to a baseline
    Bench {
        /// layer1 (the default), links, keys, manager, client, membership, raft, sim, or peers (other people's crates),
        /// optionally followed by one part of it
        what: Vec<String>,
    },
    /// Run simulated clusters: `sim list` names the scenarios, `sim --help` shows all options
    #[command(disable_help_flag = true)]
    Sim {
        /// A scenario, `--seeds N` or `--seed S`, `--jobs J`, `--level L0|L1|L2`, `--verify`; by default, 100 seeds
        /// spread over all scenarios
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Find code changes that no test notices, and list them; fails if a part is below its threshold
    Mutants(MutantsArgs),
    /// Check the dependency rule, file headers, snapshots, and the links, paths and excerpts of pages
    Tidy {
        /// Also report the sizes of files and functions, as the gate does
        #[arg(long)]
        table: bool,
    },
    /// Build the manual and the API reference into target/book, and check the links between them; needs mdbook
    Book,
    /// Run the checks before a release; all of them by default
    Release { checks: Vec<crate::release::Check> },
    /// Run the gate, as CI does: plain `cargo test`, the lints, the other tests, and samples of the suites
    Ci(CiArgs),
    /// Run named suites; CONTRIBUTING.md says which change calls for which
    #[command(arg_required_else_help = true)]
    Suite {
        #[arg(required = true)]
        suites: Vec<Suite>,
        /// Options for a single suite; `-- --help` lists them, if it has any
        #[arg(last = true)]
        options: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CiArgs {
    /// Run the gate's tests only for the packages that the changes since this commit can affect
    #[arg(long, value_name = "COMMIT", conflicts_with = "all")]
    pub(crate) since: Option<String>,
    /// Also run every suite, except those on request
    #[arg(long, conflicts_with = "only")]
    pub(crate) all: bool,
    /// Run only these steps, of the gate or of the suites
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    pub(crate) only: Vec<Step>,
    /// Begin with this step
    #[arg(long, value_name = "STEP", conflicts_with = "only")]
    pub(crate) from: Option<Step>,
}

/// The steps of the gate and then those of the suites, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Step {
    /// rustfmt
    Format,
    /// `cargo xtask tidy`
    Tidy,
    /// The plain build, and the optimised one with the campaigns
    Build,
    /// No test is left out of all tiers
    Tiers,
    /// Each guarantee names a test that runs, and those of shards and durable state a short one
    Guarantees,
    /// cargo-deny, if it is installed
    Licences,
    /// Clippy, on every target
    Lints,
    /// rustdoc has no warning
    Docs,
    /// The manual's links to rustdoc lead somewhere; mdbook builds the book, if it is installed
    Guide,
    /// Each library's public API equals its snapshot, and rustdoc hides nothing that users need
    Api,
    /// The agent and durable state type-check with their default features
    Defaults,
    /// Plain `cargo test`, and then the rest of `cargo xtask test`
    Tests,
    /// `cluster demo` with sixteen agents
    Demo,
    /// The deployment files, as far as the tools on this machine can check them
    Deploy,
    /// A short form of each family of campaigns
    Samples,
    /// The integration tests that `cargo xtask test` leaves out, except the measurements; from here on, steps belong to suites
    Integration,
    /// `cargo xtask campaigns`
    Campaigns,
    /// Every example of every crate runs to its end
    Examples,
    /// The simulator finds every planted bug
    Planted,
    /// Ten seeds of each simulated scenario
    Scenarios,
    /// The suite `docker`
    Docker,
    /// The suite `kubernetes`
    Kubernetes,
    /// `bench/peers`, `bench/wire` and `counter bench` type-check
    Bench,
    /// The targets in `fuzz` type-check
    Fuzz,
    /// `bench/restate` type-checks
    Restate,
    /// `bench/dbos` type-checks
    Dbos,
    /// The suite `roll`
    Roll,
}

#[derive(Debug, Default, Args)]
pub(crate) struct IntegrationArgs {
    /// Run only tests whose stage or name contains one of these
    pub(crate) filter: Vec<String>,
    /// The number of nodes in tests that work with any number [default: each test's own]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(4..=64))]
    pub(crate) nodes: Option<u16>,
    /// Keep the output of every node, even if the test passes
    #[arg(long)]
    pub(crate) keep: bool,
    /// Skip tests that need network namespaces
    #[arg(long)]
    pub(crate) no_netns: bool,
    /// Block UDP in the tests' own networks, so that everything goes over TCP
    #[arg(long)]
    pub(crate) no_udp: bool,
    #[command(flatten)]
    pub(crate) random: RandomArgs,
    /// Run only the tests that `cargo xtask test` skips, except those that take minutes
    #[arg(long)]
    pub(crate) quick: bool,
    /// Use the build of `cargo xtask test`, which keeps its assertions, instead of release builds
    #[arg(long)]
    pub(crate) debug: bool,
    /// Only list what would be run
    #[arg(long)]
    pub(crate) list: bool,
    /// If not empty, runs only the tests of these suites.
    #[arg(skip)]
    pub(crate) suites: Vec<Suite>,
    /// The folder of the released programs. With it, only the stage that needs them runs.
    #[arg(skip)]
    pub(crate) releases: Option<PathBuf>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct RandomArgs {
    /// How long the soak test and the random history run; `--soak` alone means an hour [default: a minute]
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "1h",
        value_parser = humantime::parse_duration)]
    pub(crate) soak: Option<Duration>,
    /// The seed of the random history [default: 1]
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct MutantsArgs {
    /// What to mutate: types, failure, core, pool, peer, router, client, quic, manager, agent [default: all]
    #[arg(short, long = "part", value_name = "PART")]
    pub(crate) parts: Vec<String>,
    /// Test only one change in N, spread evenly
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) one_in: u32,
    /// How much CPU time of tests a mutant must survive to count as missed
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime::parse_duration)]
    pub(crate) budget: Duration,
    /// Continue the last run: confirm its detections, and try the survivors against tests that they have not met
    #[arg(long)]
    pub(crate) iterate: bool,
    /// How many tests run at once; most of them wait more than they compute
    #[arg(long, default_value_t = 8)]
    pub(crate) jobs: usize,
}
