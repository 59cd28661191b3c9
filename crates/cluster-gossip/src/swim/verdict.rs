//! From votes to `failed`. `assessment` decides; the other modules gather its evidence and carry out its decision.

pub(super) mod assessment;
mod exits;
mod isolation;
mod judging;
mod relaying;
pub(super) mod reported;
mod voting;
