//! A caller that remembers what was acknowledged, and judges every read by that.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use outside_tools::wait::ensure;

use crate::fleet::{http, until};

/// Enough that every store gains or loses some in each change.
pub(crate) const KEYS: usize = 60;

/// What reads of one key may find. `None` is an absent key.
#[derive(Debug, Default)]
struct History {
    acknowledged: Option<String>,
    /// A write that has failed may take effect at any later time.
    failed: Vec<Option<String>>,
}

/// The only writer of its keys.
pub(crate) struct Caller {
    keys: BTreeMap<String, History>,
    writes: usize,
    pub(crate) failures: Vec<String>,
}

impl Caller {
    pub(crate) fn new(keys: Range<usize>) -> Self {
        let keys = keys.map(|key| (format!("key-{key}"), History::default())).collect();
        Self { keys, writes: 0, failures: Vec::new() }
    }

    fn names(&self) -> Vec<String> {
        self.keys.keys().cloned().collect()
    }

    /// Every seventh write is a deletion.
    fn write(&mut self, port: u16, key: &str) -> Result<(), String> {
        self.writes += 1;
        let value = (!self.writes.is_multiple_of(7)).then(|| self.writes.to_string());
        let method = if value.is_some() { "PUT" } else { "DELETE" };
        let history = self.keys.get_mut(key).unwrap();
        match http(port, method, &format!("/keys/{key}"), value.as_deref().unwrap_or_default()) {
            Ok((200, _)) => history.acknowledged = value,
            other => {
                history.failed.push(value);
                return Err(format!("{method} {key}: {other:?}"));
            }
        }
        Ok(())
    }

    /// Panics if the read succeeds, and misses an acknowledged write.
    fn read(&self, port: u16, key: &str) -> Result<(), String> {
        let found = match http(port, "GET", &format!("/keys/{key}"), "") {
            Ok((200, value)) => Some(value),
            Ok((404, _)) => None,
            other => return Err(format!("GET {key}: {other:?}")),
        };
        let history = &self.keys[key];
        assert!(found == history.acknowledged || history.failed.contains(&found), "{key} is {found:?}: {history:?}");
        Ok(())
    }

    pub(crate) fn write_all(&mut self, port: u16) {
        for key in self.names() {
            until(|| self.write(port, &key));
        }
    }

    pub(crate) fn check_all(&self, port: u16) {
        for key in self.keys.keys() {
            until(|| self.read(port, key));
        }
    }

    /// How many keys cannot be read at present. The others are judged.
    pub(crate) fn unreadable(&self, port: u16) -> usize {
        self.keys.keys().filter(|key| self.read(port, key).is_err()).count()
    }
}

/// A caller on a thread, which goes through its keys and the stores in turn. It overwrites a key only after it has read
/// it, so that no write hides a loss.
pub(crate) struct Load {
    thread: Option<JoinHandle<Caller>>,
    acknowledged: Arc<AtomicUsize>,
    is_over: Arc<AtomicBool>,
}

impl Load {
    pub(crate) fn start(mut caller: Caller, ports: Vec<u16>) -> Self {
        let acknowledged = Arc::<AtomicUsize>::default();
        let is_over = Arc::<AtomicBool>::default();
        let (count, must_end) = (Arc::clone(&acknowledged), Arc::clone(&is_over));
        let thread = std::thread::spawn(move || {
            let keys = caller.names().into_iter().cycle().take_while(|_| !must_end.load(Ordering::Relaxed));
            for (turn, key) in keys.enumerate() {
                let [reader, writer] = [turn, turn + 1].map(|turn| ports[turn % ports.len()]);
                match caller.read(reader, &key).and_then(|()| caller.write(writer, &key)) {
                    Ok(()) => _ = count.fetch_add(1, Ordering::Relaxed),
                    Err(failure) => {
                        caller.failures.push(failure);
                        // Not a busy loop while stores are down.
                        std::thread::park_timeout(std::time::Duration::from_millis(5));
                    }
                }
            }
            caller
        });
        Self { thread: Some(thread), acknowledged, is_over }
    }

    /// Waits for twenty further acknowledged writes.
    pub(crate) fn until_progress(&self) {
        let wanted = self.acknowledged.load(Ordering::Relaxed) + 20;
        until(|| {
            assert!(!self.thread.as_ref().unwrap().is_finished(), "the caller has found a wrong value");
            ensure(self.acknowledged.load(Ordering::Relaxed) >= wanted, "no writes are acknowledged".to_owned())
        });
    }

    pub(crate) fn stop(mut self) -> Caller {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().expect("the caller has found no wrong value")
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}
