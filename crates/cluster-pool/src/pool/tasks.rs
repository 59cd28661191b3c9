//! The pool's tasks. Each runs in its task tracker, and ends when the pool stops.
//!
//! ```text
//! dial ---.                             .-- streams     serves inbound streams
//!         +--> install --> link_task ---+-- heartbeat   detects a dead path
//! accept -'                             '-- drain       closes without losing data
//! ```
//!
//! `dial` and `accept` each make a *link*: a connection on which both sides have exchanged hellos. `install` puts it
//! into its peer's *slot*, where it may replace another link or lose to one. `link_task` then runs it until it ends.
//! `certificates` and `maintenance` go over all links periodically.
//!
//! # Terms
//!
//! - A *control* link carries membership. What happens on it goes as events to the pool's *owner*, the code that has
//!   started the pool. The other classes (*data*, *private* and *bulk*) carry the application's traffic, and "data
//!   link" stands for all three where they are not told apart. A member has at most one *shared* control link and one
//!   of the class data. Private and bulk links serve one caller.
//! - A *permit* is the right to one data link. A *reservation* keeps a slot's permit for a link that is on its way.
//! - A *lease* marks a link as in use. Without leases and streams, it is *idle*.
//! - A link that *winds down* accepts nothing new. To *retire* it is to wind it down and close it afterwards.
//! - A *life* is one run of a node's process. A *hello* names the node and its life.
//! - A *peer* is the other end of a link: a *member* of the cluster, or a *client*, which only calls members.
//!   Membership *probes* members over their control links, to find those that have failed.
//! - To *drain* a link that winds down is to close it once both sides agree that nothing is in flight. To *evict* an
//!   idle link is to free its permit and drain it.
//! - A *spawner* is a runtime. `Shared::links` is a second one for the application's traffic, if there is one.
//!
//! `Shared` is the state of the pool. A new task is started with `Shared::spawn`, or with `Shared::spawn_for`, which
//! puts a data link's task on `Shared::links`. It must end when `shutdown.stopped()` completes, because closing the
//! pool waits for it. Log lines name their targets, which are released and do not follow the files.
//!
//! # Calls that several files make
//!
//! - `Link::close` ends a link at once: it marks it as *dead*, frees a permit that the link holds itself, and discards
//!   what is in flight. A second call does no harm. The `CloseCode` tells the peer why, and its meaning is released.
//! - `Link::wind_down` only sets a flag, and the code to close with. The link's task then drains a data link.
//! - `Link::bytes` returns the bytes sent and received, in that order, with the transport's headers included.
//! - `Shared::open` lists the links whose tasks run, and `Shared::slots` has the shared ones by peer.
//! - `Shared::events` is the bounded queue to the owner. A `send` fails only if the owner has dropped the receiver.
//! - `Shared::counters` and `Shared::limit_counters` only feed the statistics.
//!
//! `Bug` and `Loss` name planted bugs, which are off outside tests. `reachable!`, `sometimes!` and `buggify!` are the
//! simulator's coverage points and fault injection.

pub(super) mod accept;
pub(super) mod certificates;
pub(super) mod dial;
mod drain;
mod heartbeat;
pub(super) mod install;
mod link_task;
pub(super) mod maintenance;
mod streams;
