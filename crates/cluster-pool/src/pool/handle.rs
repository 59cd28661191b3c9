//! The handle of the pool. Its methods lie in the parent module and beside this one.

use super::owner::Owned;

/// Links to the members of a cluster. Cheap to clone; clones share everything.
///
/// Dropping the last clone ends its links and frees its address at once. [`close`](Self::close) finishes work first.
#[derive(Debug, Clone)]
pub struct ConnectionPool(pub(super) Owned);
