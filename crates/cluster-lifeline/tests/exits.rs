//! What `wait_for_exit` concludes from an acceptor that ends, and from a proxy or a device that closes the lifeline.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_lifeline::{Acceptor, Keys, Lifeline};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const KEYS: Keys = Keys { question: [3; 32], answer: [4; 32] };

fn acceptor() -> Acceptor {
    let acceptor = Acceptor::listen(([127, 0, 0, 1], 0).into()).unwrap();
    acceptor.admit_client(&KEYS);
    acceptor
}

async fn has_exited(lifeline: Lifeline) -> bool {
    timeout(Duration::from_secs(10), lifeline.wait_for_exit()).await.unwrap()
}

/// Sets a lifeline up through a relay, which then closes it in order. If the relay hides itself, the answer names the
/// holder's own port. Returns the relay's listener too.
async fn closed_by_relay(to: SocketAddr, hides_itself: bool) -> (Lifeline, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relay = async {
        let ((mut near, from), mut far) = (listener.accept().await.unwrap(), TcpStream::connect(to).await.unwrap());
        let (mut question, mut answer) = ([0; 40], [0; 68]);
        near.read_exact(&mut question).await.unwrap();
        far.write_all(&question).await.unwrap();
        far.read_exact(&mut answer).await.unwrap();
        if hides_itself {
            answer[48..50].copy_from_slice(&from.port().to_be_bytes());
        }
        near.write_all(&answer).await.unwrap();
    };
    let both = async { tokio::join!(Lifeline::hold(listener.local_addr().unwrap(), &KEYS), relay) };
    let (lifeline, ()) = timeout(Duration::from_secs(10), both).await.unwrap();
    (lifeline.unwrap(), listener)
}

#[tokio::test]
async fn an_orderly_end_and_a_closed_port_are_an_exit_and_a_reset_is_none() {
    for is_reset in [false, true] {
        let acceptor = acceptor();
        let lifeline = Lifeline::hold(acceptor.addr(), &KEYS).await.unwrap();
        if is_reset {
            acceptor.reset_clients_on_drop();
        }
        drop(acceptor);
        assert_eq!(has_exited(lifeline).await, !is_reset);
    }
}

#[tokio::test]
async fn the_end_of_a_proxy_is_no_exit() {
    let acceptor = acceptor();
    let (lifeline, listener) = closed_by_relay(acceptor.addr(), false).await;
    drop(listener);
    assert!(!lifeline.is_direct() && !has_exited(lifeline).await);
}

#[tokio::test]
async fn an_orderly_end_is_no_exit_while_the_port_is_open() {
    let acceptor = acceptor();
    let (lifeline, _listener) = closed_by_relay(acceptor.addr(), true).await;
    assert!(lifeline.is_direct() && !has_exited(lifeline).await);
}

#[tokio::test]
async fn a_port_that_closes_after_the_lifeline_is_probed_again() {
    let acceptor = acceptor();
    let (lifeline, listener) = closed_by_relay(acceptor.addr(), true).await;
    let closes_after_a_probe = async move { drop(listener.accept().await.unwrap()) };
    let both = async { tokio::join!(lifeline.wait_for_exit(), closes_after_a_probe) };
    assert!(timeout(Duration::from_secs(10), both).await.unwrap().0);
}
