//! A flag that the servers of several groups follow. Each has a channel of its own, because one channel would wake them
//! in a random order, and a simulated run would not repeat.

use cluster_types::internal::sync::Mutex;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(crate) struct Flag(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    is_set: bool,
    followers: Vec<watch::Sender<bool>>,
}

impl Flag {
    pub(crate) fn is_set(&self) -> bool {
        self.0.lock().is_set
    }

    pub(crate) fn set(&self, is_set: bool) {
        self.set_with(is_set, || {});
    }

    /// Concurrent calls run `also` in the order in which they change the flag.
    pub(crate) fn set_with(&self, is_set: bool, also: impl FnOnce()) {
        let mut state = self.0.lock();
        also();
        state.is_set = is_set;
        state.followers.retain(|follower| follower.send(is_set).is_ok());
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        let mut state = self.0.lock();
        let (follower, receiver) = watch::channel(state.is_set);
        state.followers.retain(|former| !former.is_closed());
        state.followers.push(follower);
        receiver
    }
}
