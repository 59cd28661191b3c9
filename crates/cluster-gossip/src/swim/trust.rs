//! What is believed from whom. `belief` decides; `ledger` and `parked` remember; `vetting` acts.

mod belief;
pub(super) mod ledger;
mod origins;
pub(super) mod parked;
mod refutation;
pub(super) mod rivals;
mod vetting;
