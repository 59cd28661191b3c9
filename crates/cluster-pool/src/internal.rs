//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::client::connection::late_outcome::{LateOutcome, late_outcome};
pub use crate::client::connection::take_tracked_call;
pub use crate::client::internal::{ClientInternals, execute_stream};
pub use crate::flow::client_hold::ClientHold;
pub use crate::handler::context::{ContextInternals, deadline_after};
pub use crate::link::credit::LinkInternals;
pub use crate::message::HEADERS_LEN_MAX;
pub use crate::message::request::with_checksum;
pub use crate::message::stream_options::StreamOptionsInternals;
pub use crate::peer::driver::resume_driver;
pub use crate::peer::requests::{PeerInternals, request_lazily};
pub use crate::peer::send::send_lazily;
pub use crate::pool::event::ClientLifelines;
pub use crate::pool::internal::PoolInternals;
pub use crate::pool::renewal::{CredentialsUser, Renewal};
pub use crate::router::clients::{RefusedClient, refused_clients};
pub use crate::router::internal::RouterInternals;
pub use crate::router::table::ADMIN_HEADER;
pub use crate::sites::ALL as SITES;
pub use crate::sync::any_executor::anywhere;
pub use crate::typed::{answer_with, answerer};

pub mod encoding {
    pub use crate::message::encoding::{
        Checksum, PostcardError, take_checked_postcard, take_message_pack, take_postcard, write_checked_postcard,
        write_message_pack, write_message_pack_strictly, write_postcard, write_postcard_strictly,
    };
}

pub mod fuzzing {
    pub use crate::fuzzing::{frames, hello};
}

pub mod hello {
    pub use crate::wire::hello::{HELLO_TIMEOUT, greet_as_client};
}

pub mod limiter {
    pub use crate::flow::limiter::{Limiter, Permit};
}
