//! Name lookups whose answers count even if they come late.
//!
//! The system's resolver waits 5 s for a silent name server, for each search domain, and begins with that server each
//! time. So a lookup that has timed out is kept, and the next attempt waits for it beside a new one.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use cluster_pool::resolver::Resolver;
use cluster_types::internal::sync::Mutex;
use futures_util::future::{BoxFuture, select_all};
use tokio::time::Instant;

/// Enough for two silent servers and six search domains (60 s), and for the pause until the next attempt. It also bounds
/// the number of kept lookups, because each has taken a timeout.
const AGE_MAX: Duration = Duration::from_secs(120);

type Answer = Result<Vec<SocketAddr>, String>;

struct Lookup {
    began: Instant,
    answer: BoxFuture<'static, Answer>,
}

/// A resolver, and its lookups that have timed out.
pub struct Lookups {
    resolver: Arc<dyn Resolver>,
    /// By name, the oldest first. Locked only to take or to put back.
    late: Mutex<BTreeMap<String, Vec<Lookup>>>,
}

impl fmt::Debug for Lookups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Lookups").field(&self.resolver).finish()
    }
}

impl Lookups {
    /// Lookups with this resolver.
    #[must_use]
    pub fn new(resolver: Arc<dyn Resolver>) -> Self {
        Self { resolver, late: Mutex::default() }
    }

    /// The first answer for `name`, to this lookup or to an earlier one.
    ///
    /// # Errors
    /// The resolver's, or that it has not answered yet.
    ///
    /// # Cancel safety
    /// Safe; the lookups of this name are given up.
    pub async fn resolve(&self, name: &str, timeout: Duration) -> Answer {
        let mut lookups = self.late().remove(name).unwrap_or_default();
        let resolver = Arc::clone(&self.resolver);
        let asked = name.to_owned();
        lookups.push(Lookup { began: Instant::now(), answer: Box::pin(async move { resolver.resolve(&asked).await }) });
        let first = select_all(lookups.iter_mut().map(|lookup| &mut lookup.answer));
        if let Ok((answer, ..)) = tokio::time::timeout(timeout, first).await {
            return answer;
        }
        self.late().entry(name.to_owned()).or_default().extend(lookups);
        Err(format!("no answer within {timeout:?}; still waiting for the name servers"))
    }

    fn late(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Lookup>>> {
        let mut late = self.late.lock();
        late.values_mut().for_each(|lookups| lookups.retain(|lookup| lookup.began.elapsed() < AGE_MAX));
        late.retain(|_, lookups| !lookups.is_empty());
        late
    }
}
