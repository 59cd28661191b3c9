//! A client and its servers in virtual time: where its calls go under faults, and what they cost.

mod addresses;
mod contexts;
mod efforts;
mod handles;
mod health;
mod lifecycle;
mod look_ups;
mod options;
mod outages;
mod outliers;
mod panics;
mod preference;
mod rig;
