//! Links over real QUIC on loopback: what holds between two pools, and what a stranger can and cannot do.

mod authorities;
mod calls;
mod clients;
#[cfg(all(feature = "lz4", feature = "zstd"))]
mod compressed;
mod contexts;
mod corpus;
mod directory;
mod greeting;
mod hostile;
mod hosts;
mod lanes;
mod limits;
mod links;
mod node;
mod openssl;
mod outcomes;
mod outlived;
mod peers;
mod peers_at_limits;
mod refusals;
mod revoked;
mod seam;
mod services;
mod speakers;
mod strangers;
mod transfers;
mod upkeep;
mod warnings;
