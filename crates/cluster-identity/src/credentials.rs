//! A node's credentials: its certificate and key, the authorities that it trusts, and the node secret.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{ClusterName, NodeId};
use rustls::Error;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;

use super::chains::{CHAIN_MAX, Chains, TlsRole, encode_chain};
use super::expiry::{authority_warning, is_authority_ending};
use super::facts::{CertificateFacts, build_chain, validity_of};
use super::fault::{CredentialsError, fault_of_chain, unsupported_constraints, why_none_fits};
use super::signature_cache::SignatureCache;
use super::token_name::TokenName;
use super::{Fingerprint, Identity, Naming, NodeSecret, Role, Validity, encoded};
use crate::crypto::default_provider;
use crate::input::Secret;

/// The longest public key in its envelope, in bytes: a 4,096-bit RSA key takes 550.
const KEY_LEN_MAX: usize = 600;

/// The credentials of a node or client, checked: the key matches the certificate, and the certificate names its holder.
///
/// They come from a [`Pki`](super::Pki) directory, from an [`Authority`](super::Authority) in memory, or from anywhere
/// else:
///
/// ```no_run
/// use cluster_identity::{Credentials, Naming};
///
/// let naming = Naming::of("prod".parse()?).members("spiffe://example.org/ns/db/pod/*")?;
/// let read = |name: &str| std::fs::read(format!("/run/spire/{name}.pem"));
/// let credentials = Credentials::from_pem(&read("svid")?, &read("svid_key")?, &read("bundle")?, naming)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Credentials {
    identity: Identity,
    naming: Naming,
    certified_key: Secret<Arc<CertifiedKey>>,
    validity: Validity,
    authorities: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
    /// Shared by all that check chains with these credentials.
    signature_cache: Arc<SignatureCache>,
    secret: NodeSecret,
}

impl Credentials {
    /// Reads the contents of PEM or DER files: the certificate and its intermediate certificates, in any order; the
    /// private key (PKCS #8, PKCS #1 or SEC 1, without a password); and the certificates of all trusted authorities.
    ///
    /// # Errors
    /// See [`CredentialsError`]. The validity period is not checked here but when the certificate is used: see
    /// [`check`](Self::check).
    pub fn from_pem(
        certificates: &[u8],
        key: &[u8],
        authorities: &[u8],
        naming: Naming,
    ) -> Result<Self, CredentialsError> {
        let certificates =
            encoded::certificates(certificates).map_err(|source| CredentialsError::Certificate { source })?;
        let key = encoded::private_key(key).map_err(|source| CredentialsError::Key { source })?;
        let authorities =
            encoded::certificates(authorities).map_err(|source| CredentialsError::Authorities { source })?;
        Self::from_der(certificates, key, authorities, naming)
    }

    /// Like [`from_pem`](Self::from_pem), from decoded certificates and key.
    ///
    /// # Errors
    /// The same as those of `from_pem`.
    pub fn from_der(
        certificates: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        authorities: Vec<CertificateDer<'static>>,
        naming: Naming,
    ) -> Result<Self, CredentialsError> {
        let provider = default_provider();
        let unusable = |e: Error| CredentialsError::UnusableKey { reason: e.to_string() };
        let key = provider.key_provider.load_private_key(key).map_err(unusable)?;
        Self::from_rustls(CertifiedKey::new(certificates, key), authorities, naming, provider)
    }

    /// Uses a key that signs by itself, for example in hardware ([`SigningKey`](rustls::sign::SigningKey)), and any
    /// crypto provider. The key signs handshakes and, now and then, the node's statements about itself. These calls
    /// block, so it should answer within milliseconds.
    ///
    /// Signing runs on the thread that handles membership, so do not keep a node's key in a remote HSM.
    ///
    /// # Errors
    /// The same as those of [`from_pem`](Self::from_pem).
    pub fn from_rustls(
        key: CertifiedKey,
        authorities: Vec<CertificateDer<'static>>,
        naming: Naming,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, CredentialsError> {
        let CertifiedKey { cert: mut chain, key, ocsp } = key;
        // A member's signed statements travel with gossip, in datagrams.
        if key.public_key().is_some_and(|public| public.len() > KEY_LEN_MAX) {
            return Err(CredentialsError::UnusableKey { reason: "it has more than 4096 bits".into() });
        }
        // The certificates may be in any order: the key determines which one is the node's own.
        let fits = |certificate: &CertificateDer<'static>| {
            CertifiedKey::new(vec![certificate.clone()], Arc::clone(&key)).keys_match().is_ok()
        };
        let leaf = match chain.iter().position(fits) {
            Some(at) => chain.swap_remove(at),
            None if key.public_key().is_none() && !chain.is_empty() => chain.remove(0),
            None => return Err(why_none_fits(&chain)),
        };
        let of_leaf = |source| CredentialsError::Identity { source };
        let identity = naming.identify(&leaf).map_err(of_leaf)?;
        let validity = CertificateFacts::of(&leaf).map_err(of_leaf)?.validity;
        let authorities = authorities_among(authorities, &leaf)?;
        let chain = build_chain(leaf, chain).map_err(of_leaf)?;
        if chain.len() > CHAIN_MAX {
            return Err(CredentialsError::TooMany { count: chain.len() });
        }
        let certified_key = Secret(Arc::new(CertifiedKey { cert: chain, key, ocsp }));
        let secret = NodeSecret::generate().map_err(|e| CredentialsError::UnusableKey { reason: e.to_string() })?;
        let signature_cache = Arc::default();
        Ok(Self { identity, naming, certified_key, validity, authorities, provider, signature_cache, secret })
    }

    /// Sets a secret that outlives the process: then peers notice a restart within one round trip. Otherwise they
    /// notice when they hear of the new process, or after seconds.
    #[must_use]
    pub fn with_secret(self, secret: NodeSecret) -> Self {
        Self { secret, ..self }
    }

    /// The identity that they prove.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The cluster that they are for.
    #[must_use]
    pub const fn cluster(&self) -> &ClusterName {
        &self.identity.cluster
    }

    /// The node's or client's name.
    #[must_use]
    pub const fn name(&self) -> &NodeId {
        let (Role::Node(name) | Role::Client(name)) = &self.identity.role;
        name
    }

    /// How certificates name members.
    #[must_use]
    pub const fn naming(&self) -> &Naming {
        &self.naming
    }

    pub(crate) const fn certified_key(&self) -> &Arc<CertifiedKey> {
        &self.certified_key.0
    }

    pub(super) fn signature_cache(&self) -> Arc<SignatureCache> {
        Arc::clone(&self.signature_cache)
    }

    /// The certificates of the trusted authorities: one, or two while an authority is being replaced.
    #[must_use]
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    /// The fingerprints of the [tokens](super::Token) whose authorities are trusted.
    #[must_use]
    pub fn tokens(&self) -> Vec<String> {
        self.authorities.iter().filter_map(TokenName::of_authority).map(|name| name.fingerprint).collect()
    }

    /// Trusts another authority, in addition to the current ones.
    #[must_use]
    pub fn trusting(mut self, authority: CertificateDer<'static>) -> Self {
        self.authorities.push(authority);
        self
    }

    /// The fingerprint of the certificate that the node presents.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(self.certificate())
    }

    /// The certificate that the node presents.
    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        self.certified_key.cert.first().expect("checked where it was made: there is one")
    }

    /// The certificate that the node presents and its intermediate certificates, encoded for
    /// [`Signatures::learn`](crate::statements::Signatures::learn).
    #[must_use]
    pub fn certificate_chain(&self) -> Vec<u8> {
        encode_chain(&self.certified_key.cert)
    }

    /// When the node's own certificate is valid. An intermediate certificate may expire sooner: see
    /// [`valid_until`](Self::valid_until).
    #[must_use]
    pub const fn validity(&self) -> Validity {
        self.validity
    }

    /// Whether both have the same certificates and the same authorities.
    #[must_use]
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.certified_key.cert == other.certified_key.cert && self.authorities == other.authorities
    }

    /// Checks that peers with the same trusted authorities accept these credentials at `unix_s`, in seconds since 1970.
    ///
    /// # Errors
    /// [`CredentialsError::NotNow`] or [`CredentialsError::Refused`], with the reason and what to do.
    pub fn check(&self, unix_s: u64) -> Result<(), CredentialsError> {
        self.accepted_until(unix_s).map(drop)
    }

    /// When peers stop accepting these credentials, in seconds since 1970. `None` if peers do not accept them at
    /// `unix_s`: expired, not yet valid, or signed by none of the trusted authorities.
    #[must_use]
    pub fn valid_until(&self, unix_s: u64) -> Option<u64> {
        self.accepted_until(unix_s).ok()
    }

    fn accepted_until(&self, unix_s: u64) -> Result<u64, CredentialsError> {
        let unusable = |reason| CredentialsError::Refused { reason };
        let chains =
            Chains::under(&self.authorities, &self.provider).map_err(unusable)?.with_cache(self.signature_cache());
        let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
        let between = self.certified_key.cert.get(1..).unwrap_or_default();
        let as_server = chains.check(TlsRole::Server, self.certificate(), between, now);
        let validity = as_server.and_then(|()| chains.validity(TlsRole::Client, self.certificate(), between, now));
        validity.map(|validity| validity.until_unix_s).map_err(|error| {
            let facts = CertificateFacts::of(self.certificate()).ok();
            unsupported_constraints(&error, between.iter().chain(&self.authorities))
                .unwrap_or_else(|| fault_of_chain(&error, facts.as_ref(), unix_s))
        })
    }

    /// Returns the credentials unless they have a fault other than their validity period: an expired certificate may be
    /// replaced at any moment.
    pub(super) fn checked_but_for_time(self, unix_s: u64) -> Result<Self, CredentialsError> {
        match self.check(unix_s) {
            Ok(()) | Err(CredentialsError::NotNow { .. }) => Ok(self),
            Err(error) => Err(error),
        }
    }
}

/// Selects the certificates that may be trusted. The file may also contain the node's own certificate, and trusting
/// that would let its holder sign for any name.
fn authorities_among(
    all: Vec<CertificateDer<'static>>,
    own: &CertificateDer<'static>,
) -> Result<Vec<CertificateDer<'static>>, CredentialsError> {
    let is_one = |certificate: &CertificateDer<'static>| {
        certificate != own && CertificateFacts::of(certificate).is_ok_and(|facts| facts.is_authority)
    };
    let authorities: Vec<_> = all.into_iter().filter(is_one).collect();
    if authorities.is_empty() { Err(CredentialsError::NoAuthority) } else { Ok(authorities) }
}

/// What sibling crates need of [`Credentials`].
pub trait CredentialsInternals {
    /// The cryptography that these credentials use.
    fn provider(&self) -> &Arc<CryptoProvider>;

    /// The same credentials, with other cryptography.
    #[must_use]
    fn with_provider(self, provider: Arc<CryptoProvider>) -> Self;

    /// A warning if the authority that has signed these credentials expires soon or has expired.
    #[must_use]
    fn authority_warning(&self, unix_s: u64) -> Option<String>;

    /// The secret from which this node derives its other keys.
    fn secret(&self) -> &NodeSecret;
}

impl CredentialsInternals for Credentials {
    fn provider(&self) -> &Arc<CryptoProvider> {
        &self.provider
    }

    fn with_provider(self, provider: Arc<CryptoProvider>) -> Self {
        // Another provider may refuse a key that this one accepts.
        Self { provider, signature_cache: Arc::default(), ..self }
    }

    fn authority_warning(&self, unix_s: u64) -> Option<String> {
        // The usual answer needs only the dates, and no signature.
        let is_ending = |authority| validity_of(authority).is_ok_and(|validity| is_authority_ending(validity, unix_s));
        if !self.authorities.iter().any(is_ending) {
            return None;
        }
        let chains = Chains::under(&self.authorities, &self.provider).ok()?.with_cache(self.signature_cache());
        let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
        let authority = chains.authority_of(self.certificate(), self.certified_key.cert.get(1..)?, now)?;
        authority_warning(&CertificateFacts::of(authority).ok()?, unix_s)
    }

    fn secret(&self) -> &NodeSecret {
        &self.secret
    }
}
