//! The public methods of [`Swim`](super::Swim), by subject. They pass each input through the layers in a fixed order.

pub(super) mod explaining;
mod inbound;
mod links;
mod membership;
mod own;
mod standing;
mod timeouts;
