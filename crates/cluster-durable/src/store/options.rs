//! What a store's URL cannot say.

use std::sync::Arc;
use std::{fmt, io};

use futures_util::future::BoxFuture;

pub(super) type PasswordCallback = Arc<dyn Fn() -> BoxFuture<'static, io::Result<String>> + Send + Sync>;

/// The options of [`connect_with`](super::connect_with). SQLite ignores the password.
///
/// ```no_run
/// use cluster_durable::store::{self, Options};
///
/// # async fn token_from_the_provider() -> std::io::Result<String> { Ok(String::new()) }
/// # async fn start() -> Result<(), cluster_durable::DurableError> {
/// let options = Options::default().lazy().password(token_from_the_provider);
/// let store = store::connect_with("postgres://app@db.example/app", options).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct Options {
    pub(super) is_lazy: bool,
    pub(super) password: Option<PasswordCallback>,
}

impl Options {
    /// Checks only the URL, and leaves connecting to the first use. With
    /// [`Settings::waits_for_store`](crate::Settings::waits_for_store), a node can then start before its database. A
    /// node that waits for `cluster-durable init` also creates no table and no file at a wrong URL.
    #[must_use]
    pub const fn lazy(mut self) -> Self {
        self.is_lazy = true;
        self
    }

    /// Asks for the password before each new connection, instead of taking it from the URL or a file. The callback and the
    /// login share a minute. Its error is logged.
    #[must_use]
    pub fn password<F>(mut self, callback: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<String>> + Send + 'static,
    {
        self.password = Some(Arc::new(move || Box::pin(callback())));
        self
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("is_lazy", &self.is_lazy)
            .field("has_callback", &self.password.is_some())
            .finish()
    }
}
