//! The traits for the handlers of a channel's messages, requests and streams, their error, and adapters that make
//! closures into handlers.
//!
//! Applications implement these traits, so a new method needs a default. `spawned` wraps each trait, and must pass such
//! a method on. A new error needs a code in `HandlerError::code` that tells the sender truly whether anything was done.

use std::fmt;
use std::future::Future;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_identity::internal::display_chain;
use cluster_transport::CloseCode;

use super::context::Context;
use crate::link::LinkStream;
use crate::message::Received;

/// Why a handler did not do what was asked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandlerError {
    /// Nothing was done: the request is safe to repeat, later or elsewhere.
    #[error("rejected: {0}")]
    Rejected(String),
    /// Something may have been done.
    #[error("failed: {0}")]
    Failed(String),
    /// The body is not what this handler reads. Nothing was done, and repeating it here does not help.
    #[error("type mismatch: {0}")]
    Mismatch(String),
    /// There was no room for the request, and nothing was done. For the requester's error, `is_overloaded` is true.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// The body is too long, or nested too deeply. Nothing was done, and a client does not repeat the request.
    #[error("too large: {0}")]
    TooLarge(String),
}

impl HandlerError {
    /// Nothing was done, for this reason.
    pub fn rejected(words: impl Into<String>) -> Self {
        Self::Rejected(words.into())
    }

    /// Something may have been done before this failure.
    pub fn failed(words: impl Into<String>) -> Self {
        Self::Failed(words.into())
    }

    /// The body cannot be read, for this reason. The sender gets [`CloseCode::MISMATCH`].
    pub fn mismatch(words: impl Into<String>) -> Self {
        Self::Mismatch(words.into())
    }

    /// There is no room for the work, for this reason, and nothing was done.
    pub fn overloaded(words: impl Into<String>) -> Self {
        Self::Overloaded(words.into())
    }

    /// The code that the sender gets, from which it learns whether a retry is safe. `FAILED` says that something may
    /// have been done, and the others that nothing was. Versions differ in how they read a code that they do not
    /// know, so a new one needs a feature; see `docs/dev/wire.md`.
    pub(crate) const fn code(&self) -> CloseCode {
        match self {
            Self::Rejected(_) => CloseCode::REFUSED,
            Self::Failed(_) => CloseCode::FAILED,
            Self::Mismatch(_) => CloseCode::MISMATCH,
            Self::Overloaded(_) => CloseCode::OVERLOADED,
            Self::TooLarge(_) => CloseCode::TOO_LARGE,
        }
    }

    /// The reason that is sent with the code. At most 1 KiB of it crosses a link.
    pub(crate) fn words(&self) -> &str {
        match self {
            Self::Rejected(words)
            | Self::Failed(words)
            | Self::Mismatch(words)
            | Self::Overloaded(words)
            | Self::TooLarge(words) => words,
        }
    }
}

/// For `?` in a handler. It counts as failed, because the handler may have changed something before.
impl From<std::io::Error> for HandlerError {
    fn from(error: std::io::Error) -> Self {
        Self::failed(display_chain(&error))
    }
}

/// The result of a request handler.
pub type Handled = Result<Bytes, HandlerError>;

/// Handles the messages of a channel.
///
/// Implement it with the `async-trait` crate, or use [`message_fn`].
///
/// ```
/// use cluster_pool::router::MessageHandler;
/// use cluster_pool::types::Life;
/// use cluster_pool::{Channel, Context, HandlerError, Message, Outcome, Own, Received, Router};
/// use std::sync::{Arc, Mutex};
///
/// const LINES: Channel = Channel(1);
///
/// #[derive(Debug, Default)]
/// struct Log(Mutex<Vec<String>>);
///
/// #[async_trait::async_trait]
/// impl MessageHandler for Log {
///     async fn handle_message(&self, from: &Context, message: Received) -> Result<(), HandlerError> {
///         let Ok(line) = std::str::from_utf8(&message.body) else { return Err(HandlerError::rejected("a line is text")) };
///         self.0.lock().unwrap().push(format!("{}: {line}", from.node()));
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let log = Arc::new(Log::default());
/// let router = Router::builder().on_message(LINES, log.clone()).build()?;
///
/// // A node that sends to itself. What other nodes send is handled in the same way.
/// let (own, handling) = Own::new(&router, "a".parse()?, Life::new(0, 1));
/// let mut tasks = tokio::task::JoinSet::new();
/// tasks.spawn(handling);
/// let outcome = own.send(Message::new(LINES, "started")).await?.await;
/// assert!(matches!(outcome, Outcome::Delivered { .. }));
/// assert_eq!(*log.0.lock().unwrap(), ["a: started"]);
/// # Ok(())
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait MessageHandler: Send + Sync + fmt::Debug {
    /// Handles one message. When this returns, the sender learns the outcome, and the next message of the same sender
    /// and priority is handled.
    async fn handle_message(&self, context: &Context, message: Received) -> Result<(), HandlerError>;
}

/// Handles the requests of a channel.
///
/// Implement it with the `async-trait` crate, or use [`request_fn`].
///
/// ```
/// use cluster_pool::router::{Handled, RequestHandler};
/// use cluster_pool::types::Life;
/// use cluster_pool::{Bytes, Channel, Context, Fate, HandlerError, Own, Request, Router};
/// use std::{sync::Arc, time::Duration};
///
/// /// Divides 100 by the number that it is given.
/// #[derive(Debug)]
/// struct Divide;
///
/// #[async_trait::async_trait]
/// impl RequestHandler for Divide {
///     async fn handle_request(&self, _from: &Context, body: Bytes) -> Handled {
///         match body.first() {
///             None | Some(0) => Err(HandlerError::rejected("nobody can divide by that")),
///             Some(&number) => Ok(Bytes::from((100 / number).to_string())),
///         }
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let router = Router::builder().on_request(Channel(1), Arc::new(Divide)).build()?;
/// let (own, _handling) = Own::new(&router, "a".parse()?, Life::new(0, 1));
/// let ask = |number: u8| own.call(Request::new(Channel(1), vec![number], Duration::from_secs(1)));
/// assert_eq!(ask(4).await?.body, "25");
/// assert_eq!(ask(0).await.unwrap_err().fate(), Fate::NotSent, "nothing was done");
/// # Ok(())
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait RequestHandler: Send + Sync + fmt::Debug {
    /// Handles one request. Once this has begun, it [runs to its end](crate::Router#when-a-caller-goes), even if the
    /// requester gives up or its deadline passes.
    async fn handle_request(&self, context: &Context, body: Bytes) -> Handled;
}

/// Handles the streams of a channel.
///
/// Implement it with the `async-trait` crate, or use [`stream_fn`].
///
/// ```
/// use cluster_pool::link::LinkStream;
/// use cluster_pool::router::StreamHandler;
/// use cluster_pool::transport::StreamPriority;
/// use cluster_pool::types::Life;
/// use cluster_pool::{Channel, Context, Headers, Own, Router};
/// use std::{sync::Arc, time::Duration};
/// use tokio::io::{AsyncReadExt, AsyncWriteExt};
///
/// /// Sends back what comes.
/// #[derive(Debug)]
/// struct Echo;
///
/// #[async_trait::async_trait]
/// impl StreamHandler for Echo {
///     async fn handle_stream(&self, _from: &Context, mut stream: LinkStream) {
///         // Without this it would wait for messages and requests, as large transfers do.
///         stream.send.set_priority(StreamPriority::Request);
///         if tokio::io::copy(&mut stream.recv, &mut stream.send).await.is_ok() {
///             stream.send.finish();
///         }
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let router = Router::builder().on_stream(Channel(1), Arc::new(Echo)).build()?;
/// let (own, handling) = Own::new(&router, "a".parse()?, Life::new(0, 1));
/// let mut tasks = tokio::task::JoinSet::new();
/// tasks.spawn(handling);
///
/// let mut stream = own.open_stream(Channel(1), Headers::new(), None, Duration::from_secs(1)).await?;
/// stream.write_all(b"hello").await?;
/// stream.send.finish();
/// let mut echo = String::new();
/// stream.read_to_string(&mut echo).await?;
/// assert_eq!(echo, "hello");
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait StreamHandler: Send + Sync + fmt::Debug {
    /// Handles one stream to its end. If the stream is dropped unfinished, its halves are reset.
    async fn handle_stream(&self, context: &Context, stream: LinkStream);

    /// Whether it serves a streaming call. Its caller reads frames, so the router can tell it why it is refused.
    #[doc(hidden)]
    fn is_call(&self) -> bool {
        false
    }
}

// Not `automock`, whose mock would need an expectation for `is_call`.
#[cfg(feature = "mock")]
mockall::mock! {
    /// A mock of [`StreamHandler`].
    #[derive(Debug)]
    pub StreamHandler {}

    #[async_trait]
    impl StreamHandler for StreamHandler {
        /// Handles one stream to its end.
        async fn handle_stream(&self, context: &Context, stream: LinkStream);
    }
}

/// Marks the handler of a streaming call.
#[derive(Debug)]
pub(crate) struct CallHandler(pub(crate) std::sync::Arc<dyn StreamHandler>);

#[async_trait]
impl StreamHandler for CallHandler {
    async fn handle_stream(&self, context: &Context, stream: LinkStream) {
        self.0.handle_stream(context, stream).await;
    }

    fn is_call(&self) -> bool {
        true
    }
}

/// A function that acts as a handler.
struct Function<F>(F);

impl<F> fmt::Debug for Function<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Function")
    }
}

#[async_trait]
impl<F, R> MessageHandler for Function<F>
where
    F: Fn(Context, Received) -> R + Send + Sync,
    R: Future<Output = Result<(), HandlerError>> + Send,
{
    async fn handle_message(&self, context: &Context, message: Received) -> Result<(), HandlerError> {
        (self.0)(context.clone(), message).await
    }
}

#[async_trait]
impl<F, R> RequestHandler for Function<F>
where
    F: Fn(Context, Bytes) -> R + Send + Sync,
    R: Future<Output = Handled> + Send,
{
    async fn handle_request(&self, context: &Context, body: Bytes) -> Handled {
        (self.0)(context.clone(), body).await
    }
}

#[async_trait]
impl<F, R> StreamHandler for Function<F>
where
    F: Fn(Context, LinkStream) -> R + Send + Sync,
    R: Future<Output = ()> + Send,
{
    async fn handle_stream(&self, context: &Context, stream: LinkStream) {
        (self.0)(context.clone(), stream).await;
    }
}

/// Makes a function a handler of messages.
///
/// ```
/// use cluster_pool::{Channel, HandlerError, Received, Router, message_fn};
///
/// let print = message_fn(|from, message: Received| async move {
///     if message.body.is_empty() {
///         return Err(HandlerError::rejected("it says nothing"));
///     }
///     println!("{} bytes of {}", message.body.len(), from.node());
///     Ok(())
/// });
/// let router = Router::builder().on_message(Channel(1), print).build()?;
///
/// // A channel has one handler.
/// let another = message_fn(|_from, _message| async { Ok(()) });
/// assert!(router.on_message(Channel(1), another).is_err());
/// # Ok::<(), cluster_pool::router::ChannelTaken>(())
/// ```
pub fn message_fn<F, R>(handle: F) -> std::sync::Arc<dyn MessageHandler>
where
    F: Fn(Context, Received) -> R + Send + Sync + 'static,
    R: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    std::sync::Arc::new(Function(handle))
}

/// Makes a function a handler of requests.
pub fn request_fn<F, R>(handle: F) -> std::sync::Arc<dyn RequestHandler>
where
    F: Fn(Context, Bytes) -> R + Send + Sync + 'static,
    R: Future<Output = Handled> + Send + 'static,
{
    std::sync::Arc::new(Function(handle))
}

/// Makes a function a handler of streams.
pub fn stream_fn<F, R>(handle: F) -> std::sync::Arc<dyn StreamHandler>
where
    F: Fn(Context, LinkStream) -> R + Send + Sync + 'static,
    R: Future<Output = ()> + Send + 'static,
{
    std::sync::Arc::new(Function(handle))
}
