//! What version 0.1 offered under other names. Programs written for it keep compiling; new ones use the new names.
//!
//! Each item is deprecated and only forwards to its successor. None may be removed, or behave differently:
//! `cargo xtask compat` runs the released versions' tests against this code. Nothing inside the crate should use them.
//!
//! This file has methods and constants. The old names of types are re-exports, at the end of `lib.rs`.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_identity::{Fingerprint, Identity};
use cluster_transport::transport::LinkClass;
use cluster_types::Life;

use crate::handler::context::Context;
use crate::handler::traits::HandlerError;
use crate::link::{Link, LinkId};
use crate::peer::{OwnedPeer, Peer};
use crate::planted::Bug;
use crate::wire::hello::Hello;

impl HandlerError {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `Rejected`")]
    #[expect(non_snake_case, reason = "it stands for a variant")]
    #[must_use]
    pub const fn Away(words: String) -> Self {
        Self::Rejected(words)
    }

    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `rejected`")]
    pub fn away(words: impl Into<String>) -> Self {
        Self::rejected(words)
    }
}

impl Bug {
    /// The name in version 0.1.
    #[deprecated(since = "0.2.0", note = "use `CallerCancelsDial`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const CallerTakesDialWithHim: Self = Self::CallerCancelsDial;
}

impl Peer {
    /// Closes the peer for all who hold a handle to it. A cluster makes a new one for its next message.
    #[deprecated(since = "0.2.0", note = "keep the `OwnedPeer`, and close that")]
    pub fn close(&self) {
        OwnedPeer(self.clone()).close();
    }
}

/// The handlers of 0.1 were given a link.
macro_rules! of_the_link {
    ($($name:ident -> $kind:ty,)*) => {
        impl Context {
            $(
                /// The same as on the [`Link`]. Panics if the node sent this to itself, which version 0.1 could not do.
                #[deprecated(since = "0.2.0", note = "use `Context::link`")]
                #[doc(hidden)]
                #[must_use]
                pub fn $name(&self) -> $kind {
                    Link::$name(self.link().expect("a node has no link to itself: use `Context::link`"))
                }
            )*
        }
    };
}

of_the_link! {
    remote -> &Hello,
    remote_identity -> &Identity,
    remote_fingerprint -> Fingerprint,
    remote_addr -> SocketAddr,
    life -> Life,
    rtt -> Duration,
    class -> LinkClass,
    id -> LinkId,
    is_outbound -> bool,
    is_dead -> bool,
    is_idle -> bool,
    is_winding_down -> bool,
    active_streams -> usize,
    bytes -> (u64, u64),
}
