//! A relay between two nodes that remembers flows like a NAT: real packets over loopback, with each flow staying on its
//! first destination.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

/// A flow without packets for this long is forgotten, and its next packet starts a new flow. This is the UDP timeout of
/// Linux's connection tracking.
pub(crate) const FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// A buffer size that fits every packet.
const PACKET: usize = 65_536;

/// Forwards packets sent to its address. Once dropped, it forwards nothing.
///
/// ```
/// use cluster_manager::Cluster;
/// use cluster_testkit::internal::Relay;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = Cluster::local_authority("demo")?;
/// let relay = Relay::to(([127, 0, 0, 1], 9).into()).await; // nothing listens there yet
///
/// // Other nodes reach this node at the relay's address.
/// let inside = Cluster::local("inside", &authority).configure(|config| config.advertise = Some(relay.addr()));
/// let inside = inside.start().await?;
/// relay.lead_to(inside.local_addr());
///
/// let outside = Cluster::local("outside", &authority).start().await?;
/// outside.join([relay.addr()]).await?;
/// assert_eq!(outside.member("inside").map(|member| member.addr), Some(relay.addr()));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Relay {
    addr: SocketAddr,
    rules: Arc<Mutex<Rules>>,
    work: AbortHandle,
    /// Keeps the port's number free for TCP until the relay listens there. It refuses connections meanwhile.
    reserved: Mutex<Option<TcpSocket>>,
}

#[derive(Debug)]
struct Rules {
    leads_to: SocketAddr,
    dead: HashSet<SocketAddr>,
    widest: usize,
}

impl Rules {
    fn pass(&self, client: SocketAddr, len: usize) -> bool {
        len <= self.widest && !self.dead.contains(&client)
    }
}

fn bind_tcp(addr: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    // As for any listener, because one that binds for the second time may find its former connections still closing.
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(addr).map(|()| socket)
}

/// The kernel numbers the ports of UDP and TCP apart, so a free one of the first may be taken in the second.
async fn bind_both() -> io::Result<(UdpSocket, TcpSocket)> {
    for _ in 0..100 {
        let udp = UdpSocket::bind("127.0.0.1:0").await?;
        if let Ok(tcp) = bind_tcp(udp.local_addr()?) {
            return Ok((udp, tcp));
        }
    }
    Err(io::Error::other("none is free for both UDP and TCP"))
}

struct Flow {
    /// The socket connected to the destination.
    onward: Arc<UdpSocket>,
    last: Instant,
}

impl Relay {
    /// Creates a relay on a new port that forwards to `there`. Must be called within a tokio runtime.
    ///
    /// # Panics
    /// No port can be bound.
    #[expect(clippy::disallowed_methods, reason = "ended when the relay is dropped")]
    pub async fn to(there: SocketAddr) -> Self {
        let (socket, tcp) = bind_both().await.unwrap_or_else(|e| panic!("a test needs a port: {e}"));
        let addr = socket.local_addr().unwrap_or_else(|e| panic!("a bound socket has an address: {e}"));
        let rules = Arc::new(Mutex::new(Rules { leads_to: there, dead: HashSet::new(), widest: PACKET }));
        let work = tokio::spawn(relay(Arc::new(socket), Arc::clone(&rules))).abort_handle();
        Self { addr, rules, work, reserved: Mutex::new(Some(tcp)) }
    }

    /// Also forwards TCP connections to the same port, until the returned value is dropped.
    ///
    /// # Panics
    /// The relay listens already, or has stopped listening and another program has taken the port since.
    #[expect(clippy::disallowed_methods, reason = "ended when what it returns is dropped")]
    pub fn listen_over_tcp(&self) -> TcpRelay {
        let reserved = self.reserved.lock().take();
        let listener = reserved.map_or_else(|| bind_tcp(self.addr), Ok).and_then(|socket| socket.listen(128));
        let listener = listener.unwrap_or_else(|e| panic!("a test needs the port: {e}"));
        let rules = Arc::clone(&self.rules);
        TcpRelay(
            tokio::spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((mut here, _)) = listener.accept().await {
                    let there = rules.lock().leads_to;
                    connections.spawn(async move {
                        if let Ok(mut there) = TcpStream::connect(there).await {
                            // Ends when either side does.
                            let _ = tokio::io::copy_bidirectional(&mut here, &mut there).await;
                        }
                    });
                }
            })
            .abort_handle(),
        )
    }

    /// The address of the relay.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sets the destination of new flows. Existing flows keep their destination for as long as packets are sent on
    /// them.
    pub fn lead_to(&self, there: SocketAddr) {
        self.rules.lock().leads_to = there;
    }

    /// Drops all packets between this client address and the relay from now on. Other ports of the client are not
    /// affected.
    pub fn kill_path_of(&self, client: SocketAddr) {
        self.rules.lock().dead.insert(client);
    }

    /// Drops all packets longer than this many bytes, in both directions.
    pub fn narrow_to(&self, bytes: usize) {
        self.rules.lock().widest = bytes;
    }
}

/// Forwards TCP connections until it is dropped.
#[derive(Debug)]
pub struct TcpRelay(AbortHandle);

impl Drop for TcpRelay {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.work.abort();
    }
}

async fn relay(socket: Arc<UdpSocket>, rules: Arc<Mutex<Rules>>) {
    let (mut flows, mut back, mut packet) = (HashMap::<SocketAddr, Flow>::new(), JoinSet::new(), vec![0; PACKET]);
    loop {
        // An error here belongs to a packet sent earlier.
        let Ok((len, client)) = socket.recv_from(&mut packet).await else { continue };
        let (passes, leads_to) = {
            let rules = rules.lock();
            (rules.pass(client, len), rules.leads_to)
        };
        if !passes {
            continue;
        }
        let now = Instant::now();
        flows.retain(|_, flow| now - flow.last < FORGOTTEN_AFTER);
        let flow = match flows.entry(client) {
            Entry::Occupied(flow) => flow.into_mut(),
            Entry::Vacant(place) => {
                let Ok(onward) = onward(leads_to).await else { continue };
                back.spawn(pass_back(Arc::clone(&onward), Arc::clone(&socket), client, Arc::clone(&rules)));
                place.insert(Flow { onward, last: now })
            }
        };
        flow.last = now;
        // The destination may be gone.
        let _ = flow.onward.send(&packet[..len]).await;
    }
}

async fn onward(leads_to: SocketAddr) -> io::Result<Arc<UdpSocket>> {
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    socket.connect(leads_to).await?;
    Ok(Arc::new(socket))
}

async fn pass_back(onward: Arc<UdpSocket>, socket: Arc<UdpSocket>, client: SocketAddr, rules: Arc<Mutex<Rules>>) {
    let mut packet = vec![0; PACKET];
    loop {
        // As above, an error belongs to a packet sent earlier.
        let Ok(len) = onward.recv(&mut packet).await else { continue };
        let passes = rules.lock().pass(client, len);
        if passes {
            let _ = socket.send_to(&packet[..len], client).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_relay_keeps_its_port_free_for_tcp_and_refuses_connections_until_it_listens() {
        let relay = Relay::to(([127, 0, 0, 1], 9).into()).await;
        // This is how the kernel would give the port to any outgoing connection of another test.
        assert!(TcpSocket::new_v4().unwrap().bind(relay.addr()).is_err());
        assert!(TcpStream::connect(relay.addr()).await.is_err());
        let _listening = relay.listen_over_tcp();
        TcpStream::connect(relay.addr()).await.unwrap();
    }
}
