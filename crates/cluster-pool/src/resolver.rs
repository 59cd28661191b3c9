//! Name resolution, behind a trait so that tests and simulations can replace DNS. Clients and discovery use it; the
//! pool itself dials only addresses.
//!
//! The callers set their own timeouts, and may drop a lookup before it ends, so a resolver needs no timeout.

use std::fmt;
use std::net::SocketAddr;

use async_trait::async_trait;

/// Resolves names to their current addresses.
///
/// ```
/// use cluster_pool::resolver::{Resolver, SystemResolver};
/// use std::collections::HashMap;
/// use std::net::SocketAddr;
///
/// /// Resolves some names itself, and asks the system for all others.
/// #[derive(Debug)]
/// struct Aliases(HashMap<String, String>);
///
/// #[async_trait::async_trait]
/// impl Resolver for Aliases {
///     async fn resolve(&self, name: &str) -> Result<Vec<SocketAddr>, String> {
///         let known = self.0.get(name).map(String::as_str);
///         SystemResolver.resolve(known.unwrap_or(name)).await
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let aliases = Aliases(HashMap::from([("db:7946".to_owned(), "127.0.0.1:7946".to_owned())]));
/// assert_eq!(aliases.resolve("db:7946").await?, ["127.0.0.1:7946".parse::<SocketAddr>()?]);
/// # Ok(())
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Resolver: Send + Sync + fmt::Debug {
    /// The addresses of `name`, which includes a port.
    ///
    /// # Errors
    /// Why there are none, as text.
    async fn resolve(&self, name: &str) -> Result<Vec<SocketAddr>, String>;
}

/// Asks the operating system, which uses its hosts file and name servers as for any other program.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemResolver;

#[async_trait]
impl Resolver for SystemResolver {
    async fn resolve(&self, name: &str) -> Result<Vec<SocketAddr>, String> {
        let found = tokio::net::lookup_host(name).await.map_err(|e| e.to_string())?;
        Ok(found.collect())
    }
}
