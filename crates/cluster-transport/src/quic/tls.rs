//! TLS 1.3 with certificates on both sides, and nothing else: no resumption (it would skip the verification), no early
//! data, one crypto provider.

use std::sync::Arc;
use std::time::Duration;

use cluster_identity::internal::{CredentialsInternals, MemberVerifier, OwnCertificate, Shown, TlsRole, Trust};
use cluster_identity::{CertificateStanding, Credentials, Identity, Role};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use rustls::{ClientConfig, KeyLogFile, ServerConfig};

/// The ALPN protocols with which one role dials.
pub(super) struct Alpn {
    pub(super) plain: &'static [u8],
    /// The same protocol with our own credit.
    pub(super) with_credit: &'static [u8],
}

const MEMBER_ALPN: Alpn = Alpn { plain: b"cluster/1", with_credit: b"cluster/1+credit" };
const CLIENT_ALPN: Alpn = Alpn { plain: b"cluster-client/1", with_credit: b"cluster-client/1+credit" };

impl Alpn {
    pub(super) const fn of(role: &Role) -> Self {
        match role {
            Role::Node(_) => MEMBER_ALPN,
            Role::Client(_) => CLIENT_ALPN,
        }
    }

    /// In the order of preference.
    fn offered(&self) -> Vec<Vec<u8>> {
        vec![self.with_credit.to_vec(), self.plain.to_vec()]
    }
}

pub(super) struct Tls {
    pub(super) trust: Arc<Trust>,
    /// For control links, whose streams are read at once and so need no credit of our own.
    pub(super) control_client: Arc<QuicClientConfig>,
    pub(super) data_client: Arc<QuicClientConfig>,
    pub(super) server: Arc<QuicServerConfig>,
    time: Arc<dyn TimeProvider>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls")
    }
}

impl Tls {
    pub(super) fn new(credentials: &Credentials, time: Option<super::UnixTime>, key_log: bool) -> Result<Self, String> {
        let provider = Arc::clone(credentials.provider());
        let trust = Arc::new(Trust::new(credentials)?);
        let verifier = Arc::new(MemberVerifier::new(Arc::clone(&trust)));
        let certificate = Arc::new(OwnCertificate(Arc::clone(&trust)));
        let time: Arc<dyn TimeProvider> = match time {
            Some(time) => Arc::new(InjectedTime(time)),
            None => Arc::new(DefaultTimeProvider),
        };

        let alpn = Alpn::of(&credentials.identity().role);
        let mut client =
            client((Arc::clone(&provider), Arc::clone(&time)), Arc::clone(&verifier), Arc::clone(&certificate), &alpn)?;
        let mut server = server((provider, Arc::clone(&time)), verifier, certificate)?;
        if key_log {
            let log = Arc::new(KeyLogFile::new());
            client.key_log = Arc::clone(&log) as _;
            server.key_log = log;
        }

        let mut control_client = client.clone();
        control_client.alpn_protocols = vec![alpn.plain.to_vec()];
        Ok(Self {
            trust,
            time,
            control_client: Arc::new(QuicClientConfig::try_from(control_client).map_err(|e| e.to_string())?),
            data_client: Arc::new(QuicClientConfig::try_from(client).map_err(|e| e.to_string())?),
            server: Arc::new(QuicServerConfig::try_from(server).map_err(|e| e.to_string())?),
        })
    }

    /// The judge for this endpoint's connections.
    pub(super) fn judge(&self) -> Judge {
        Judge { trust: Arc::clone(&self.trust), time: Arc::clone(&self.time) }
    }
}

type Details = (Arc<CryptoProvider>, Arc<dyn TimeProvider>);

fn client(
    (provider, time): Details,
    verifier: Arc<MemberVerifier>,
    certificate: Arc<OwnCertificate>,
    alpn: &Alpn,
) -> Result<ClientConfig, String> {
    let mut client = ClientConfig::builder_with_details(provider, time)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|e| e.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(certificate);
    client.alpn_protocols = alpn.offered();
    client.resumption = Resumption::disabled();
    client.enable_sni = false;
    Ok(client)
}

fn server(
    (provider, time): Details,
    verifier: Arc<MemberVerifier>,
    certificate: Arc<OwnCertificate>,
) -> Result<ServerConfig, String> {
    let mut server = ServerConfig::builder_with_details(provider, time)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|e| e.to_string())?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificate);
    server.alpn_protocols = [MEMBER_ALPN.offered(), CLIENT_ALPN.offered()].concat();
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(server)
}

/// Judges the certificates that a peer presented, even long after the handshake.
#[derive(Debug, Clone)]
pub(super) struct Judge {
    pub(super) trust: Arc<Trust>,
    time: Arc<dyn TimeProvider>,
}

impl Judge {
    /// Records the certificates of a handshake that has just completed.
    pub(super) fn shown(&self, shows: TlsRole, identity: Identity, chain: Vec<CertificateDer<'static>>) -> Shown {
        let at = self.time.current_time().unwrap_or_else(|| UnixTime::since_unix_epoch(Duration::ZERO));
        Shown::new(&self.trust, shows, (identity, chain), at)
    }

    pub(super) fn standing(&self, shown: &Shown) -> CertificateStanding {
        // Without a clock, all certificates count as good.
        self.time.current_time().map_or(CertificateStanding::Good, |now| shown.standing(&self.trust, now))
    }
}

struct InjectedTime(super::UnixTime);

impl std::fmt::Debug for InjectedTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("InjectedTime")
    }
}

impl TimeProvider for InjectedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch((self.0)()))
    }
}

#[cfg(test)]
mod tests {
    use rustls::quic::{ClientConnection, Connection, KeyChange, ServerConnection, Space, Version};
    use rustls::{HandshakeKind, NamedGroup};

    use super::*;
    use cluster_identity::Authority;

    /// Sends what one side has to say with its current keys. Returns whether it continues with new ones.
    fn say(from: &mut Connection, to: &mut Connection, keys: &mut Space) -> bool {
        let mut said = Vec::new();
        let next = from.write_hs(&mut said);
        to.read_hs_in_space(&said, *keys).unwrap();
        match next {
            Some(KeyChange::Handshake { .. }) => *keys = Space::Handshake,
            Some(KeyChange::OneRtt { .. }) => *keys = Space::ApplicationData,
            None => return false,
        }
        true
    }

    #[test]
    fn the_protocols_are_those_of_0_9_0() {
        assert_eq!(MEMBER_ALPN.offered(), [&b"cluster/1+credit"[..], b"cluster/1"]);
        assert_eq!(CLIENT_ALPN.offered(), [&b"cluster-client/1+credit"[..], b"cluster-client/1"]);
    }

    /// If the server preferred other keys than the offered ones, it would ask for them, which costs every handshake
    /// another round trip.
    #[test]
    fn a_handshake_takes_one_round_trip_and_the_cheapest_of_the_safe_keys() {
        let now = Duration::from_secs(1_800_000_000);
        let authority = Authority::generate("prod".parse().unwrap(), now.as_secs()).unwrap();
        let validity = cluster_identity::Validity::days(now.as_secs(), 1);
        let credentials = authority.issue(&"a".parse().unwrap(), validity).unwrap();
        let trust = Arc::new(Trust::new(&credentials).unwrap());
        let verifier = Arc::new(MemberVerifier::new(Arc::clone(&trust)));
        let certificate = Arc::new(OwnCertificate(trust));
        let time: Arc<dyn TimeProvider> = Arc::new(InjectedTime(Arc::new(move || now)));
        let details = || (Arc::clone(credentials.provider()), Arc::clone(&time));

        let config = client(details(), Arc::clone(&verifier), Arc::clone(&certificate), &MEMBER_ALPN).unwrap();
        let name = "member".try_into().unwrap();
        let dials = ClientConnection::new(Arc::new(config), Version::V1, name, Vec::new()).unwrap();
        let config = Arc::new(server(details(), verifier, certificate).unwrap());
        let answers = ServerConnection::new(config, Version::V1, Vec::new()).unwrap();
        let (mut dials, mut answers) = (Connection::Client(dials), Connection::Server(answers));
        let mut keys = [Space::Initial; 2];
        while dials.is_handshaking() || answers.is_handshaking() {
            while say(&mut dials, &mut answers, &mut keys[0]) | say(&mut answers, &mut dials, &mut keys[1]) {}
        }
        assert_eq!(answers.handshake_kind(), Some(HandshakeKind::Full));
        if cfg!(not(any(feature = "aws-lc-rs", feature = "fips"))) {
            let group = answers.negotiated_key_exchange_group().map(|group| group.name());
            assert_eq!(group, Some(NamedGroup::X25519));
        }
    }
}
