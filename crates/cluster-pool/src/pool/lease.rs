//! A leased data connection: it does not count as idle while the lease is held.
//!
//! The count of leases is in the link. Each [`Lease`] adds one when it is made, and takes it off when it is dropped.
//! The table makes a lease while the link's slot is locked, and eviction checks the count under the same lock, so a
//! link cannot be evicted between its lookup and its lease.
//!
//! The link also keeps the time of its last use, from which the idle timeout runs. A lease has no clock of its own.

use std::ops::Deref;

use cluster_transport::CloseCode;
use cluster_transport::internal::is_shared;

use crate::link::Link;

/// A leased data connection. While a lease is held, the pool does not close the connection for being idle or to make
/// room. Drop the lease to return it. Each clone is a lease of its own.
///
/// A leased connection can still be replaced: by one that the peer dialled at the same moment, or by one with renewed
/// certificates. Then it opens no more streams (the error has the code [`CloseCode::DRAINING`]), open streams continue,
/// and the next lease is of the new connection.
///
/// ```no_run
/// # async fn example(pool: cluster_pool::ConnectionPool) -> Result<(), Box<dyn std::error::Error>> {
/// use cluster_pool::pool::Lease;
/// use tokio::io::AsyncWriteExt;
///
/// let lease: Lease = pool.get_or_create(&"b".parse()?, "10.0.0.2:7946".parse()?).await?;
/// let mut stream = lease.open_bi().await?;
/// stream.write_all(b"hello").await?;
/// stream.send.finish();
/// // Returned, but still open for the next caller.
/// drop(lease);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it gives the connection back"]
#[doc(alias = "pooled connection")]
pub struct Lease(Link);

impl Lease {
    pub(super) fn new(link: Link) -> Self {
        link.note_leased();
        Self(link)
    }

    /// The connection, without the lease.
    #[must_use]
    pub const fn link(&self) -> &Link {
        &self.0
    }
}

impl Clone for Lease {
    fn clone(&self) -> Self {
        Self::new(self.0.clone())
    }
}

impl Deref for Lease {
    type Target = Link;

    fn deref(&self) -> &Link {
        &self.0
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let was_last = self.0.note_returned();
        // A private or bulk link is of no use to any other caller. Its open streams may finish before it is closed.
        if was_last && !is_shared(self.0.class()) {
            self.0.wind_down(CloseCode::DONE);
        }
    }
}
