//! The counters as real processes, and under faults in simulated worlds.

mod applications;
mod backlogs;
mod durable;
mod history;
mod linearizable;
mod nemesis;
mod processes;
mod scale;
mod world;
