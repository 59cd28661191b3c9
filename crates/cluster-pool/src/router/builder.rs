//! Assembles a router before its node starts. Handlers can also be added to a running router, but the read limits and
//! the handlers' spawner can be set only here.
//!
//! The builder only collects. [`RouterBuilder::build`] adds the handlers through the router's own methods, so both ways
//! make the same checks.

use std::sync::Arc;

use cluster_transport::Spawner;

use super::{ChannelTaken, Memory, Router, Table, UNLIMITED};
use crate::flow::read_budget::{ReadBudget, ReadLimits};
use crate::handler::traits::{MessageHandler, RequestHandler, StreamHandler};
use crate::message::Channel;

/// Builds a [`Router`].
#[derive(Debug, Default)]
pub struct RouterBuilder {
    messages: Vec<(Channel, Arc<dyn MessageHandler>)>,
    /// Each with the number of requests that it may handle at once.
    requests: Vec<(Channel, Arc<dyn RequestHandler>, usize)>,
    streams: Vec<(Channel, Arc<dyn StreamHandler>)>,
    cancel_on_drop: Vec<Channel>,
    open_to_clients: Vec<Channel>,
    limits: ReadLimits,
    handler_spawner: Option<Arc<dyn Spawner>>,
}

impl RouterBuilder {
    /// Runs the handlers on this spawner instead of in the links' own tasks, so that a handler that blocks its thread
    /// delays no packets.
    ///
    /// For another runtime, call [`RuntimeSpawner::current`](cluster_transport::RuntimeSpawner::current) while holding the guard of
    /// its `Handle::enter`.
    #[must_use]
    pub fn run_on(mut self, spawner: Arc<dyn Spawner>) -> Self {
        self.handler_spawner = Some(spawner);
        self
    }

    /// Limits how much is read before it is handled.
    #[must_use]
    pub fn read_limits(mut self, limits: ReadLimits) -> Self {
        self.limits = limits;
        self
    }

    /// See [`Router::on_message`].
    #[must_use]
    pub fn on_message(mut self, channel: Channel, handler: Arc<dyn MessageHandler>) -> Self {
        self.messages.push((channel, handler));
        self
    }

    /// See [`Router::on_request`].
    #[must_use]
    pub fn on_request(self, channel: Channel, handler: Arc<dyn RequestHandler>) -> Self {
        self.on_request_limited(channel, handler, UNLIMITED)
    }

    /// See [`Router::on_request_limited`].
    #[must_use]
    pub fn on_request_limited(mut self, channel: Channel, handler: Arc<dyn RequestHandler>, at_once: usize) -> Self {
        self.requests.push((channel, handler, at_once));
        self
    }

    /// See [`Router::cancel_on_drop`].
    #[must_use]
    pub fn cancel_on_drop(mut self, channel: Channel) -> Self {
        self.cancel_on_drop.push(channel);
        self
    }

    /// See [`Router::on_stream`].
    #[must_use]
    pub fn on_stream(mut self, channel: Channel, handler: Arc<dyn StreamHandler>) -> Self {
        self.streams.push((channel, handler));
        self
    }

    /// See [`Router::open_to_clients`].
    #[must_use]
    pub fn open_to_clients(mut self, channel: Channel) -> Self {
        self.open_to_clients.push(channel);
        self
    }

    /// Builds the router.
    ///
    /// # Errors
    /// A channel was given two handlers of one kind.
    pub fn build(self) -> Result<Router, ChannelTaken> {
        let (read_budget, unpacked_budget) = (ReadBudget::new(self.limits), ReadBudget::new(self.limits));
        let table = Table {
            read_budget,
            unpacked_budget,
            memory: Memory::new(self.limits),
            handler_spawner: self.handler_spawner,
            ..Table::default()
        };
        // It has no owner until `Router::owned_by` gives it one.
        let router = Router(Arc::new(table), None, Arc::default());
        self.messages.into_iter().try_for_each(|(channel, handler)| router.on_message(channel, handler))?;
        let mut requests = self.requests.into_iter();
        requests.try_for_each(|(channel, handler, at_once)| router.on_request_limited(channel, handler, at_once))?;
        self.streams.into_iter().try_for_each(|(channel, handler)| router.on_stream(channel, handler))?;
        for channel in self.cancel_on_drop {
            router.cancel_on_drop(channel);
        }
        for channel in self.open_to_clients {
            router.open_to_clients(channel);
        }
        Ok(router)
    }
}
