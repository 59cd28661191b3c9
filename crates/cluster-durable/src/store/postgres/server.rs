//! One of the servers that a connection string names.

use std::net::IpAddr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Server {
    /// A name, an address, or the directory of a socket.
    pub(super) host: String,
    pub(super) port: u16,
    /// The address to dial instead of the host, whose name then serves only for TLS and the file of passwords.
    pub(super) address: Option<IpAddr>,
}

impl Server {
    pub(super) fn is_socket(&self) -> bool {
        self.host.starts_with('/') && self.address.is_none()
    }

    /// Whether the server is on this machine, judged without DNS. TLS is the default unless all servers are.
    pub(super) fn is_local(&self) -> bool {
        let is_loopback = self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        (is_loopback || self.host.starts_with('/')) && self.address.is_none_or(|address| address.is_loopback())
    }
}
