//! Links over real QUIC on loopback, over simulated paths and with mocks: what holds between two pools, and what a
//! stranger can and cannot do.

mod abandoned;
mod balancing;
mod blocking;
mod bound;
mod bystanders;
mod call_ends;
mod call_options;
mod calls;
mod client_access;
mod client_servers;
mod client_streams;
mod clients;
mod compressed;
mod contexts;
mod corpus;
mod extremes;
mod greeting;
mod hostile;
mod hosts;
mod interleaved;
mod interrupted;
mod isolation;
mod keys;
mod lane_streams;
mod lanes;
mod lifelines;
mod limits;
mod links;
mod long_headers;
mod lossless;
mod mocked;
mod mocked_connections;
mod nesting;
mod node;
mod outcomes;
mod outlived;
mod overload;
mod paths;
mod peers;
mod peers_at_limits;
mod ping_pong;
#[path = "../../src/wire/recorded.rs"]
mod recorded;
mod refusal_codes;
mod refusals;
mod reuses;
mod seam;
mod services;
mod shapes;
mod silence;
mod small_limits;
mod speakers;
mod storm;
mod strangers;
mod transfers;
mod transport_errors;
mod unread;
mod upkeep;
mod versions;
mod warnings;
mod wording;

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
