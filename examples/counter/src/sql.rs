//! The SQL of the guide, and a PostgreSQL to run it on. The page's test and the benchmark share them.

pub mod guide;

pub use outside_tools::postgres;
