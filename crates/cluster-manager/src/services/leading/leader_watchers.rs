//! The callers that wait for a name's leader to change, so that a change wakes only those of its name.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Each name has the number of its watches.
#[derive(Debug, Default)]
pub(super) struct LeaderWatchers(Mutex<BTreeMap<String, (Arc<Notify>, usize)>>);

pub(super) struct Watch<'a> {
    all: &'a LeaderWatchers,
    name: &'a str,
    woken: Arc<Notify>,
}

impl LeaderWatchers {
    pub(super) fn add<'a>(&'a self, name: &'a str) -> Watch<'a> {
        let mut names = self.0.lock();
        let (woken, watches) = names.entry(name.to_owned()).or_default();
        *watches += 1;
        Watch { all: self, name, woken: Arc::clone(woken) }
    }

    pub(super) fn wake(&self, name: &str) {
        self.0.lock().get(name).into_iter().for_each(|(woken, _)| woken.notify_waiters());
    }

    pub(super) fn wake_all(&self) {
        self.0.lock().values().for_each(|(woken, _)| woken.notify_waiters());
    }
}

impl Watch<'_> {
    pub(super) fn notified(&self) -> Notified<'_> {
        self.woken.notified()
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        let mut names = self.all.0.lock();
        match names.get_mut(self.name) {
            Some((_, watches @ 2..)) => *watches -= 1,
            _ => drop(names.remove(self.name)),
        }
    }
}
