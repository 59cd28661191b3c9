//! What a contender provides for one large transfer over a path.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// How many bytes the receiver has read.
pub(super) type Counted = Arc<AtomicU64>;
/// Runs until it is dropped; created on the thread where it runs.
pub(super) type Going = Pin<Box<dyn Future<Output = ()>>>;
/// The two ends of a transfer. The far end comes first, because it must be ready before the other one.
pub(super) type Ends = [Box<dyn FnOnce() -> Going + Send>; 2];
