//! The `cluster` binary as a black box: real processes on loopback, observed through their standard output.

#![cfg(unix)]
#![expect(clippy::disallowed_methods, reason = "waits for other processes are bounded by the real clock")]

mod admin;
mod agent;
mod alerts;
mod applications;
mod arm64;
mod bad_days;
mod changes;
mod commands;
mod doctor;
mod durable;
mod exhaustion;
mod forgetting;
mod generated_clients;
mod identity;
mod kv;
mod life;
#[cfg(target_os = "linux")]
mod locks;
mod measured;
mod network;
mod origins;
mod output;
mod page;
mod programs;
mod prometheus;
mod restarts;
#[cfg(target_os = "linux")]
mod roll;
mod saved;
mod secrets;
mod shards;
mod sidecar;
#[cfg(target_os = "linux")]
mod soak;
#[cfg(target_os = "linux")]
mod stored;
#[cfg(target_os = "linux")]
mod surface;
mod talking;
mod verbs;
#[cfg(target_os = "linux")]
mod voters;
mod ways;
