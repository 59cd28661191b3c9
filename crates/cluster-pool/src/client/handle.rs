//! The handle of a client. Its methods lie in the parent module and beside this one.

use super::Handle;

/// A client's connections. Cheap to clone; clones share everything. [`preferring`](Self::preferring) and
/// [`with_deadline`](Self::with_deadline) return clones with other options for their calls.
///
/// ```no_run
/// # async fn example(credentials: cluster_pool::Credentials) -> Result<(), Box<dyn std::error::Error>> {
/// use cluster_pool::client::Retry;
/// use cluster_pool::{Channel, ConnectionConfig, ConnectionManager, RetryBudget};
/// use std::time::Duration;
///
/// let config = ConnectionConfig::new(["db-1.example:7946", "db-2.example:7946"])
///     .with_deadline(Duration::from_secs(5))
///     .with_retry_budget(RetryBudget::default());
/// let manager = ConnectionManager::start(&credentials, config).await?;
/// let reply = manager
///     .execute_with_retry(Retry::WhenUnsent, |connection| async move {
///         connection.request(Channel(1), "get answer", Duration::from_secs(2)).await
///     })
///     .await?;
/// # Ok(()) }
/// ```
///
/// # Choosing a host
/// A *host* is one address, and all calls to it share one connection. Each call narrows the hosts in these steps, and
/// skips a step that would leave none. The [`Policy`](super::config::Policy) chooses among the rest.
///
/// 1. It keeps the hosts that are not avoided for a failure. If all are avoided, all share the load.
/// 2. It prefers followed members, then configured addresses that lead to one, and then departed members. Once a list
///    has arrived, it leaves out the hosts that no list has admitted.
/// 3. It keeps the hosts that it has not tried. On the second and later retries, and on the last one, it prefers such a
///    host even if that is avoided.
/// 4. It keeps the hosts that do not look stuck. A host with five unanswered calls and 250 ms of silence gets one call
///    a second. A preferred node may be silent for that much longer than its last successful call took.
/// 5. It prefers the node that [`preferring`](Self::preferring) or
///    [`get_connection_preferring`](Self::get_connection_preferring) names, and then hosts whose node is unknown.
/// 6. It keeps the hosts whose connection has room for another stream. `ask` needs none, and skips this step.
/// 7. It keeps the hosts that are not avoided for failing a clearly larger share of their calls than others do.
///
/// A new member is dialled at once. Calls start all other dials and look-ups, and these go on if the caller gives up. A
/// host whose dial has failed is dialled again with a back-off, while calls go elsewhere. With no usable host, calls
/// wait for one shared dial of each.
///
/// # Avoided hosts
/// [`AvoidReason`](super::report::AvoidReason) lists why a host is avoided. A successful trial call restores the host. So does a new process at its
/// address, unless the application has marked the host. The caller's mistakes and the client's own limits never count
/// against a host. A stream counts only if it is from [`open_call`](Self::open_call), through
/// [`ManagedConnection::track`](super::connection::ManagedConnection::track), or inside [`execute_with_retry`](Self::execute_with_retry).
///
/// A host that fails only some calls, such as its writes, is compared with the others. It takes eight or more errors or
/// timeouts to avoid it, and errors that are as frequent on the other hosts do not. The time doubles as for other
/// failures, but only three times. Afterwards the host gets one call at a time until it has served 32. Calls that
/// prefer its node still go to it, and do not count in the comparison. It also gets calls while they queue up at the
/// others, that is, while over twice as many are open as when it was first avoided.
///
/// If calls that prefer a node go to other hosts, and three in a row fail there, the node is tried again at once. That
/// holds if it only looks stuck or is avoided for errors.
///
/// In [`hosts`](Self::hosts), a configured host keeps its text, such as `a:7946`. Use the field `node` to find a server
/// by its name.
#[derive(Debug, Clone)]
pub struct ConnectionManager(pub(super) Handle);
