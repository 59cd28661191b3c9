//! What an operator can see and change through the admin interface.
//!
//! The `inspector` answers the routes on the node that was asked, and a new route goes there. It gets the number of due
//! messages from `backlog`. It sends a message's change to the key's owner, where `retry_or_drop` makes it.

pub(crate) mod backlog;
pub(crate) mod inspector;
pub(crate) mod retry_or_drop;
