//! The secrets of a carrier. All are exported from its link's TLS session (RFC 8446, 7.5), so only the two ends of that
//! link have them, and they end with it.

use std::fmt;

use cluster_identity::internal::hmac;
use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;
use rustls::quic::{Algorithm, PacketKey};

/// Each key seals so many records. QUIC allows eight times as many packets of this length (RFC 9001, 6.6).
const RECORDS_PER_KEY: u64 = 1 << 20;

/// By which the acceptor of a TCP connection finds its link.
pub(super) type LinkId = [u8; 16];

/// AES-256-GCM, from the provider that TLS uses. `None` if that lacks it.
pub(super) fn cipher_of(provider: &CryptoProvider) -> Option<&'static dyn Algorithm> {
    let suite = provider.cipher_suites.iter().find(|suite| suite.suite() == CipherSuite::TLS13_AES_256_GCM_SHA384)?;
    suite.tls13()?.quic
}

#[derive(Clone)]
pub(super) struct Secrets {
    connection: quinn::Connection,
    cipher: &'static dyn Algorithm,
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets(..)")
    }
}

impl Secrets {
    /// The connection's handshake must be complete.
    pub(super) fn of(connection: &quinn::Connection, cipher: &'static dyn Algorithm) -> Self {
        Self { connection: connection.clone(), cipher }
    }

    pub(super) const fn connection(&self) -> &quinn::Connection {
        &self.connection
    }

    fn export<const LEN: usize>(&self, label: &str, context: &[u8]) -> [u8; LEN] {
        let mut secret = [0; LEN];
        let exported = self.connection.export_keying_material(&mut secret, label.as_bytes(), context);
        exported.expect("after the handshake, only kilobytes are too long to be exported");
        secret
    }

    pub(super) fn link_id(&self) -> LinkId {
        self.export("cluster carrier id", &[])
    }

    pub(super) fn greeting_key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.export::<32>("cluster carrier greeting", &[]))
    }

    pub(super) fn sealing(&self) -> Keys {
        Keys { secrets: self.clone(), is_of_dialler: self.connection.side().is_client(), current: None }
    }

    pub(super) fn opening(&self) -> Keys {
        Keys { secrets: self.clone(), is_of_dialler: self.connection.side().is_server(), current: None }
    }
}

/// The keys of the records that one side sends.
pub(super) struct Keys {
    secrets: Secrets,
    is_of_dialler: bool,
    /// With its index.
    current: Option<(u64, Box<dyn PacketKey>)>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(..)")
    }
}

impl Keys {
    pub(super) fn of_record(&mut self, number: u64) -> &dyn PacketKey {
        let index = number / RECORDS_PER_KEY;
        self.current.take_if(|(current, _)| *current != index);
        let (_, key) = self.current.get_or_insert_with(|| {
            let context = [&[u8::from(self.is_of_dialler)][..], &index.to_le_bytes()].concat();
            let key = self.secrets.export::<32>("cluster carrier key", &context);
            let iv = self.secrets.export::<12>("cluster carrier iv", &context);
            (index, self.secrets.cipher.packet_key(key.into(), iv.into()))
        });
        &**key
    }
}
