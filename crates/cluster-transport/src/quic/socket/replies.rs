//! Tracks whether anything has arrived from an address that is being dialled.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;

use crate::quic::question;

/// All addresses from which packets are expected.
#[derive(Debug, Default)]
pub(super) struct Replies(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The number of waiting dials. It is nearly always 0, and then packets cost nothing extra.
    waiting: AtomicUsize,
    /// The dials that wait for each address. Locked for one read or write, never across an await.
    expected: Mutex<BTreeMap<SocketAddr, Vec<Arc<Heard>>>>,
}

#[derive(Debug, Default)]
struct Heard {
    anything: AtomicBool,
    quic: AtomicBool,
    /// The answer to a question of [`question::send`].
    answer: Notify,
}

/// Registers one waiting dial until dropped.
#[derive(Debug)]
pub(in super::super) struct Reply {
    all: Arc<Inner>,
    addr: SocketAddr,
    heard: Arc<Heard>,
}

/// Converts the mapped address of an IPv4 peer on a dual-stack socket.
fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}

impl Replies {
    pub(super) fn expect(&self, addr: SocketAddr) -> Reply {
        let addr = canonical(addr);
        let heard = Arc::default();
        let mut expected = self.0.expected.lock();
        expected.entry(addr).or_default().push(Arc::clone(&heard));
        self.0.waiting.fetch_add(1, Ordering::Relaxed);
        Reply { all: Arc::clone(&self.0), addr, heard }
    }

    /// Notes that a packet came from this address.
    pub(super) fn note(&self, from: SocketAddr, packet: &[u8]) {
        if self.0.waiting.load(Ordering::Relaxed) == 0 {
            return;
        }
        let expected = self.0.expected.lock();
        for heard in expected.get(&canonical(from)).into_iter().flatten() {
            heard.anything.store(true, Ordering::Relaxed);
            heard.quic.fetch_or(!question::is_question_or_answer(packet), Ordering::Relaxed);
            if question::answers(packet, 0) {
                heard.answer.notify_one();
            }
        }
    }
}

impl Reply {
    /// Waits for the answer to the shortest path question.
    pub(in super::super) async fn answered(&self) {
        self.heard.answer.notified().await;
    }

    /// Whether any packet has come, even the answer to a path question.
    pub(in super::super) fn has_any_come(&self) -> bool {
        self.heard.anything.load(Ordering::Relaxed)
    }

    /// Whether a packet of QUIC has come. Short questions and their answers also pass a path that is too narrow for it.
    pub(in super::super) fn has_come(&self) -> bool {
        self.heard.quic.load(Ordering::Relaxed)
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        let mut expected = self.all.expected.lock();
        if let Some(dials) = expected.get_mut(&self.addr) {
            dials.retain(|dial| !Arc::ptr_eq(dial, &self.heard));
            if dials.is_empty() {
                expected.remove(&self.addr);
            }
        }
        self.all.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_dial_knows_whether_its_own_peer_has_answered() {
        let replies = Replies::default();
        let [a, b]: [SocketAddr; 2] = ["10.0.0.1:7", "10.0.0.2:7"].map(|addr| addr.parse().unwrap());
        replies.note(a, b"QUIC");
        let dials = [replies.expect(a), replies.expect(a), replies.expect(b)];
        let heard = || dials.each_ref().map(Reply::has_come);
        assert_eq!(heard(), [false; 3], "what came before is no answer");
        replies.note("[::ffff:10.0.0.1]:7".parse().unwrap(), b"QUIC");
        let asked = question::ask(0, 0);
        replies.note(b, &asked);
        replies.note(b, &question::answer(&asked).unwrap());
        assert_eq!(heard(), [true, true, false]);
        assert!(dials[2].has_any_come());
        drop(dials);
        assert!(replies.0.expected.lock().is_empty());
        assert_eq!(replies.0.waiting.load(Ordering::Relaxed), 0);
    }
}
