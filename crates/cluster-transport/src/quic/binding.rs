//! Makes the system's sockets, alike on every system: `[::]` is dual-stack, and TCP leaves from the bound address.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpSocket, TcpStream};

pub(super) fn udp(addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = unbound_udp(addr)?;
    socket.bind(&addr.into())?;
    Ok(socket.into())
}

pub(super) fn unbound_udp(addr: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
    if addr.is_ipv6() {
        // A system without dual-stack sockets still serves IPv6.
        let _ = socket.set_only_v6(false);
    }
    Ok(socket)
}

/// Connects from `own`, as UDP is sent: routes and firewalls may depend on the source.
pub(super) async fn tcp(own: IpAddr, there: SocketAddr) -> io::Result<TcpStream> {
    let socket = if there.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if !own.is_unspecified() && own.is_ipv4() == there.is_ipv4() {
        socket.bind((own, 0).into())?;
    }
    socket.connect(there).await
}
