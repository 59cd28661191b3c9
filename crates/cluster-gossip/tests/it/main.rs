//! Tests of the membership core through its public API, with full control over inputs, time and outputs.

mod accusing;
mod bodies;
mod comparing;
mod cores;
mod corpus;
mod departed;
mod dying;
mod explaining;
mod first_release;
mod hand;
mod helpers;
mod limits;
mod own;
mod pages;
mod probing;
mod pulse;
mod rules;
mod signs;
mod solitude;
mod together;
mod trust;
mod versions;
mod views;
