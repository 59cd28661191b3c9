//! Shards on whole nodes, in virtual time.

mod bad_input;
mod bank;
mod clients;
mod concurrent;
mod fleet;
mod loading;
mod moves;
mod nested;
mod operators;
mod overlapping;
mod overload;
mod releases;
mod repeatable;
mod repeated;
mod stuck;
mod tasks;
