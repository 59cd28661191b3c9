//! From votes to `failed`. `dossier` decides; the other modules gather its evidence and carry out its decision.

pub(super) mod dossier;
pub(super) mod doubting;
mod exits;
mod isolation;
mod judging;
mod relaying;
mod voting;
