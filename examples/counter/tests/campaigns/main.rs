//! The counters as real processes, and under faults in simulated worlds.

mod processes;
