//! Finds out why an address does not answer, by other means than QUIC, so that users know what to do.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use quinn::udp::UdpSocketState;
use tokio::net::UdpSocket;
use tokio::time::Instant;

use super::{binding, question};
use crate::transport::Silence;

/// The packet length that every path must carry, in bytes of UDP payload (RFC 9000, 14.1).
const NEEDED: usize = 1_200;

/// The timeout of the first question, for the round trip. It is sent twice.
const FIRST: Duration = Duration::from_millis(500);

/// The timeout of later questions is three round trips plus this.
const MARGIN: Duration = Duration::from_millis(20);

/// How long a TCP connection may take to be accepted or refused.
const TCP: Duration = Duration::from_secs(1);

/// The response to a question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Heard {
    Answer,
    /// The peer's kernel says that no process listens.
    Refusal,
    Nothing,
}

/// Examines `there` from `own`, the address that this node is bound to. Takes at most two seconds. `None` if this
/// machine cannot do it.
pub(super) async fn why_silent(own: IpAddr, there: SocketAddr) -> Option<Silence> {
    let mut way = Way::to(own, there).ok()?;
    let (over_tcp, over_udp) = tokio::join!(probe_tcp(own, there), way.carries(question::LEN_MIN));
    Some(match (over_udp, over_tcp) {
        (Heard::Answer, _) => match way.carries(NEEDED).await {
            Heard::Answer => Silence::Busy,
            Heard::Refusal | Heard::Nothing => Silence::Narrow { carries: way.widest().await },
        },
        (Heard::Refusal, _) | (Heard::Nothing, Heard::Refusal) => Silence::NobodyListens,
        (Heard::Nothing, Heard::Answer) => Silence::TcpOnly,
        (Heard::Nothing, Heard::Nothing) => Silence::Complete,
    })
}

/// How often UDP is tried again, and how many successes in a row are needed.
const AGAIN: Duration = Duration::from_secs(15);
const IN_A_ROW: usize = 2;

/// Whether a packet of full length is answered over UDP now.
pub(super) async fn gets_through(own: IpAddr, there: SocketAddr) -> bool {
    match Way::to(own, there) {
        Ok(mut way) => way.carries(NEEDED).await == Heard::Answer,
        Err(_) => false,
    }
}

/// Asks once, from a new port, and waits without a limit for the answer. `false` if there will be none.
pub(super) async fn answers_new_port(own: IpAddr, there: SocketAddr) -> bool {
    let Ok(way) = Way::to(own, there) else { return false };
    way.is_answered().await
}

/// How long each question that precedes a dial waits before the next is sent. A late answer still counts.
const BEFORE_DIAL_MS: [u64; 5] = [200, 400, 800, 1_600, 3_200];

/// Whether a dial from a new port would be answered, even if some packets are lost.
pub(super) async fn is_worth_dialling(own: IpAddr, there: SocketAddr) -> bool {
    let Ok(way) = Way::to(own, there) else { return false };
    for wait in BEFORE_DIAL_MS.map(Duration::from_millis) {
        if let Ok(is_answered) = tokio::time::timeout(wait, way.is_answered()).await {
            return is_answered;
        }
    }
    false
}

/// Waits until packets of full length are answered over UDP.
pub(super) async fn passes(own: IpAddr, there: SocketAddr) {
    let mut in_a_row = 0;
    while in_a_row < IN_A_ROW {
        tokio::time::sleep(AGAIN).await;
        in_a_row = if gets_through(own, there).await { in_a_row + 1 } else { 0 };
    }
}

async fn probe_tcp(own: IpAddr, there: SocketAddr) -> Heard {
    match tokio::time::timeout(TCP, binding::tcp(own, there)).await {
        Ok(Ok(_taken)) => Heard::Answer,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Heard::Refusal,
        Ok(Err(_)) | Err(_) => Heard::Nothing,
    }
}

/// Sends questions to one address.
struct Way {
    socket: UdpSocket,
    /// How long an answer may take.
    timeout: Duration,
    asked: u64,
}

impl Way {
    fn to(own: IpAddr, there: SocketAddr) -> io::Result<Self> {
        let any = if there.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
        let own = if own.is_ipv4() == there.is_ipv4() { own } else { any };
        let socket = std::net::UdpSocket::bind((own, 0))?;
        // Tells the system not to fragment packets that are too long for the path.
        UdpSocketState::new((&socket).into())?;
        socket.set_nonblocking(true)?;
        // Only a connected socket is told that no process listens.
        socket.connect(there)?;
        Ok(Self { socket: UdpSocket::from_std(socket)?, timeout: FIRST, asked: 0 })
    }

    /// Whether a packet of this length is answered. Tried twice, because one may be lost.
    async fn carries(&mut self, len: usize) -> Heard {
        for _ in 0..2 {
            self.asked += 1;
            let (number, sent) = (self.asked, Instant::now());
            if let Err(error) = self.socket.send(&question::ask(number, len)).await {
                // The packet is too long for this machine's own interface, or the previous question was refused.
                let refused = error.kind() == io::ErrorKind::ConnectionRefused;
                return if refused { Heard::Refusal } else { Heard::Nothing };
            }
            match tokio::time::timeout(self.timeout, self.hear(number)).await {
                Ok(Heard::Answer) => {
                    self.timeout = self.timeout.min(3 * sent.elapsed() + MARGIN);
                    return Heard::Answer;
                }
                Ok(other) => return other,
                Err(_elapsed) => {}
            }
        }
        Heard::Nothing
    }

    /// Sends the shortest question, and waits without a limit.
    async fn is_answered(&self) -> bool {
        self.socket.send(&question::ask(0, question::LEN_MIN)).await.is_ok() && self.hear(0).await == Heard::Answer
    }

    async fn hear(&self, number: u64) -> Heard {
        let mut packet = [0; question::LEN_MIN + 1];
        loop {
            match self.socket.recv(&mut packet).await {
                Ok(len) if question::answers(&packet[..len], number) => return Heard::Answer,
                // A late answer, or an unrelated packet.
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Heard::Refusal,
                Err(_) => return Heard::Nothing,
            }
        }
    }

    /// The longest packet that is answered, if the shortest is and one of [`NEEDED`] bytes is not.
    async fn widest(&mut self) -> u16 {
        let (mut carried, mut lost) = (question::LEN_MIN, NEEDED);
        while lost - carried > 1 {
            let tried = usize::midpoint(carried, lost);
            if self.carries(tried).await == Heard::Answer {
                carried = tried;
            } else {
                lost = tried;
            }
        }
        carried as u16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_without_a_listener_refuses_over_both_protocols() {
        // No test binds a port this low.
        let closed = SocketAddr::from((Ipv4Addr::LOCALHOST, 2));
        let mut way = Way::to(Ipv6Addr::LOCALHOST.into(), closed).unwrap();
        assert_eq!((probe_tcp(closed.ip(), closed).await, way.carries(NEEDED).await), (Heard::Refusal, Heard::Refusal));
        assert_eq!(way.carries(70_000).await, Heard::Nothing, "too long is not refused");
    }

    #[tokio::test]
    async fn the_answer_to_an_earlier_question_proves_nothing() {
        let there = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut way = Way::to(Ipv4Addr::LOCALHOST.into(), there.local_addr().unwrap()).unwrap();
        way.timeout = MARGIN;
        assert_eq!(way.carries(question::LEN_MIN).await, Heard::Nothing);
        let mut short = [0; question::LEN_MIN];
        let (_, from) = there.recv_from(&mut short).await.unwrap();
        there.send_to(&question::answer(&short).unwrap(), from).await.unwrap();
        assert_eq!(way.carries(NEEDED).await, Heard::Nothing);
    }
}
