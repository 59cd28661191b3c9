//! A client and its servers in virtual time: where its calls go under faults, and what they cost.

mod contexts;
mod efforts;
mod handles;
mod health;
mod lifecycle;
mod options;
mod outages;
mod panics;
mod rig;
