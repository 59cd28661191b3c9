//! Collects the stripes of an inbound large transfer until all have arrived. Stripe 0 names the handler, and its task
//! waits in [`StripeAssembler::all`] for the others.
//!
//! The streams that wait here count as open and refer to their link. So if one stream fails to arrive, the others must
//! be ended: otherwise the link would neither close nor be freed, and a shutdown would wait for it.
//!
//! Only a bulk link uses its assembler. It carries one transfer of [`STRIPES`] streams: 32, which is part of the wire
//! format. The router makes a [`PendingStripe`] for each inbound stream before it reads the first frame, and adds the
//! stream if that frame names an index. Stripe 0 is never added, so its `PendingStripe` abandons the transfer after the
//! handler has ended. That does not affect the streams that were taken out.
//!
//! Surplus streams are not refused. A stripe that comes after `all` has returned waits here until the transfer is
//! abandoned. A second stripe 0 waits in `all` too, at most until the router's timeout of ten seconds.
//!
//! The link abandons the transfer when it ends, and when a drain shows that the peer has opened too few streams.

use cluster_transport::CloseCode;
use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;

use super::LinkStream;
use super::stripes::STRIPES;

/// The streams after the first that have arrived, with their indices; or why the transfer was abandoned.
type Arrived = Result<Vec<(usize, LinkStream)>, CloseCode>;

/// Collects the streams of a transfer. A task of its own serves each until it is known what the stream belongs to.
#[derive(Debug)]
pub(crate) struct StripeAssembler {
    /// Locked for one look or change.
    arrived: Mutex<Arrived>,
    /// Wakes the task that waits in `all`. `notify_one` keeps a wake-up that comes before the wait.
    changed: Notify,
}

impl StripeAssembler {
    pub(super) const fn new() -> Self {
        Self { arrived: Mutex::new(Ok(Vec::new())), changed: Notify::const_new() }
    }

    /// Adds a stream, or ends it if the transfer was abandoned. Returns it if its index is invalid or taken.
    fn add(&self, index: usize, stripe: LinkStream) -> Result<(), LinkStream> {
        let mut arrived = self.arrived.lock();
        match &mut *arrived {
            Ok(stripes) if !(1..STRIPES).contains(&index) || stripes.iter().any(|(taken, _)| *taken == index) => {
                return Err(stripe);
            }
            Ok(stripes) => stripes.push((index, stripe)),
            &mut Err(code) => {
                drop(arrived);
                stripe.end(code);
            }
        }
        self.changed.notify_one();
        Ok(())
    }

    /// Ends the streams that wait here, and those that arrive later, with this code. The first code is kept. A transfer
    /// whose streams were all taken out is not affected.
    pub(crate) fn abandon(&self, code: CloseCode) {
        let mut arrived = self.arrived.lock();
        let Ok(stripes) = arrived.as_mut().map(std::mem::take) else { return };
        *arrived = Err(code);
        drop(arrived);
        stripes.into_iter().for_each(|(_, stripe)| stripe.end(code));
        self.changed.notify_one();
    }

    /// Waits for all streams after the first, and takes them out in order. Fails with the code of
    /// [`abandon`](Self::abandon). It has no timeout: the router adds one, and abandons the transfer when that passes.
    pub(crate) async fn all(&self) -> Result<Vec<LinkStream>, CloseCode> {
        loop {
            match &mut *self.arrived.lock() {
                Ok(stripes) if stripes.len() < STRIPES - 1 => {}
                Ok(stripes) => {
                    stripes.sort_by_key(|(index, _)| *index);
                    return Ok(stripes.drain(..).map(|(_, stripe)| stripe).collect());
                }
                Err(code) => return Err(*code),
            }
            self.changed.notified().await;
        }
    }
}

/// An inbound stream of a bulk link that has not been added yet. Dropping this abandons the transfer, which could never
/// be complete.
pub(crate) struct PendingStripe<'a>(Option<&'a StripeAssembler>);

impl<'a> PendingStripe<'a> {
    /// Links of other classes pass `None`, and then this does nothing.
    pub(crate) const fn of(stripe_assembler: Option<&'a StripeAssembler>) -> Self {
        Self(stripe_assembler)
    }

    /// Adds the stream to its transfer. If the link has no transfer, or the index is invalid or taken, it returns the
    /// stream, which the router ends with `PROTOCOL`. A bad index also abandons the transfer.
    pub(crate) fn add(mut self, index: usize, stripe: LinkStream) -> Result<(), LinkStream> {
        let Some(stripe_assembler) = self.0 else { return Err(stripe) };
        stripe_assembler.add(index, stripe)?;
        self.0 = None;
        Ok(())
    }
}

impl Drop for PendingStripe<'_> {
    fn drop(&mut self) {
        if let Some(stripe_assembler) = self.0 {
            stripe_assembler.abandon(CloseCode::CANCELLED);
        }
    }
}
