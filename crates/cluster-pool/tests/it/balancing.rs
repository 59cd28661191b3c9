//! A client and its servers in virtual time: where its calls go under faults, and what they cost.

mod efforts;
mod health;
mod lifecycle;
mod options;
mod outages;
mod panics;
mod rig;
