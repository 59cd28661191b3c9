//! Why [`Link::request`](super::Link::request) got no answer. Membership makes such requests on control links; those of
//! applications fail with a `PeerError`.

use std::time::Duration;

use cluster_transport::ConnectionError;
use cluster_types::{Blame, Blamed};

use crate::wire::frame::FrameError;

/// Why a request got no answer. The peer may have acted on it, unless it was never sent.
///
/// ```no_run
/// use cluster_pool::link::{Link, RequestError};
/// use std::time::Duration;
///
/// const VERSION: u16 = 100;
///
/// async fn version_of(link: &Link) -> Option<Vec<u8>> {
///     match link.request(VERSION, &[], 1_024, Duration::from_secs(1)).await {
///         Ok(answer) => Some(answer.body),
///         Err(RequestError::Link(ended)) => {
///             println!("the link to {} is over: {ended}", link.node());
///             None
///         }
///         Err(_late_or_malformed) => None,
///     }
/// }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The link has ended, or is winding down, so no stream could be opened. The request was not sent.
    #[error("the link ended")]
    Link(#[from] ConnectionError),
    /// The answer is malformed or missing. This includes a link that ends after the stream was opened.
    #[error("no usable answer")]
    Frame(#[from] FrameError),
    /// No answer came in time.
    #[error("no answer within {timeout:?}")]
    Timeout {
        /// How long the caller waited.
        timeout: Duration,
    },
}

impl Blamed for RequestError {
    fn blame(&self) -> Blame {
        match self {
            Self::Link(e) => e.blame(),
            Self::Frame(e) => e.blame(),
            Self::Timeout { .. } => Blame::EnvironmentFailed,
        }
    }
}
