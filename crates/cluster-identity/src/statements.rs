//! Signed statements that outlive the link they arrived over. They are signed with the key of a certificate, and any
//! member can verify them, however many others relayed them.
//!
//! Any key that can be used for a handshake can sign. Each statement starts with a prefix of its own, so no signature
//! of a handshake is valid for a statement, or the other way round (a handshake's signed content starts with 64 spaces,
//! RFC 8446, section 4.4.3).

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::chains::{TlsRole, decode_chain, encode_chain};
use super::facts::validity_of;
use super::trust::Trust;
use super::{Credentials, Fingerprint, Identity, PkiError, ReloadError, Revocations};

/// How many certificates of other members are kept, the latest ones: enough for all members that have recently accused
/// another or left.
const KNOWN_MAX: usize = 4_096;

/// The signature of a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signature {
    /// Identifies the signer's certificate among the known ones.
    pub certificate: u64,
    /// The TLS number of the signature scheme, in two bytes, followed by the signature itself.
    pub bytes: Vec<u8>,
}

/// The result of checking a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureCheck {
    /// The signer signed this.
    Good,
    /// The signer's certificate is not known or no longer accepted here, or the signature scheme is unknown.
    Unknown,
    /// The signer did not sign this.
    Bad,
}

/// Signs with the current credentials, and checks signatures of other members.
pub struct Signatures {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
    known: Mutex<Known>,
    grace: Duration,
}

#[derive(Default)]
struct Known {
    certificates: BTreeMap<u64, Arc<Certificate>>,
    by_age: VecDeque<u64>,
}

/// A certificate that was valid when it was learnt.
struct Certificate {
    identity: Identity,
    leaf: CertificateDer<'static>,
    chain: Vec<u8>,
    /// When it was learnt, in seconds since 1970, and the version of the trust under which it was last accepted.
    shown_unix_s: u64,
    version: AtomicU64,
}

impl fmt::Debug for Signatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signatures").field("own", self.trust.own()).finish_non_exhaustive()
    }
}

impl Signatures {
    /// Signs with these credentials, and trusts their authorities.
    ///
    /// # Errors
    /// An authority's certificate cannot be used.
    pub fn new(credentials: &Credentials) -> Result<Self, PkiError> {
        let trust = Trust::new(credentials).map_err(|reason| PkiError::Issue { reason })?;
        let algorithms = trust.provider().signature_verification_algorithms;
        Ok(Self { trust, algorithms, known: Mutex::default(), grace: Duration::ZERO })
    }

    /// Also [learns](Self::learn) certificates that expired less than `grace` ago. A member whose links outlive its
    /// certificate must still be able to refute a suspicion.
    #[must_use]
    pub const fn with_grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Signs with other credentials of the same holder from now on, and trusts their authorities. Earlier signatures
    /// stay valid.
    ///
    /// # Errors
    /// They are for another identity, or cannot be used.
    pub fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.trust.reload(credentials)
    }

    /// Sets the revocations: signatures of revoked members are no longer accepted.
    pub fn revoke(&self, revoked: Arc<Revocations>) {
        self.trust.revoke(revoked);
    }

    /// Signs a statement with the current key. `None` if that key cannot sign now.
    #[must_use]
    pub fn sign(&self, statement: &[u8]) -> Option<Signature> {
        let own = Arc::clone(&self.trust.current().certified_key);
        let schemes: Vec<SignatureScheme> = self.algorithms.mapping.iter().map(|(scheme, _)| *scheme).collect();
        let signer = own.key.choose_scheme(&schemes)?;
        let made = signer.sign(statement).ok()?;
        let scheme = u16::from(signer.scheme()).to_le_bytes();
        Some(Signature { certificate: tag_of(own.cert.first()?), bytes: [&scheme[..], &made].concat() })
    }

    /// Checks whether a member signed a statement.
    #[must_use]
    pub fn check(&self, signer: &NodeId, statement: &[u8], certificate: u64, signature: &[u8]) -> SignatureCheck {
        let Some(known) = self.known.lock().certificates.get(&certificate).map(Arc::clone) else {
            return self.check_own(signer, statement, certificate, signature);
        };
        if !self.is_still_good(&known) {
            return SignatureCheck::Unknown;
        }
        if known.identity.as_node() != Some(signer) {
            return SignatureCheck::Bad;
        }
        self.verify(&known.leaf, statement, signature)
    }

    /// Whether a certificate would still be accepted if it were presented again: authorities and revocations change.
    fn is_still_good(&self, known: &Certificate) -> bool {
        let version = self.trust.current().version();
        if known.version.load(Ordering::Relaxed) == version {
            return true;
        }
        let chain = decode_chain(&known.chain).unwrap_or_default();
        let good = self.member_of(&chain, known.shown_unix_s).is_some_and(|(identity, _)| identity == known.identity);
        if good {
            known.version.store(version, Ordering::Relaxed);
        }
        good
    }

    /// This node's own statements also come back to it.
    fn check_own(&self, signer: &NodeId, statement: &[u8], certificate: u64, signature: &[u8]) -> SignatureCheck {
        let own = Arc::clone(&self.trust.current().certified_key);
        match own.cert.first() {
            Some(leaf) if tag_of(leaf) == certificate && self.trust.own().as_node() == Some(signer) => {
                self.verify(leaf, statement, signature)
            }
            _ => SignatureCheck::Unknown,
        }
    }

    fn verify(&self, leaf: &CertificateDer<'_>, statement: &[u8], signature: &[u8]) -> SignatureCheck {
        let Some((scheme, made)) = signature.split_first_chunk::<2>() else { return SignatureCheck::Bad };
        let scheme = SignatureScheme::from(u16::from_le_bytes(*scheme));
        let Some((_, algorithms)) = self.algorithms.mapping.iter().find(|(known, _)| *known == scheme) else {
            return SignatureCheck::Unknown;
        };
        let Ok(parsed) = webpki::EndEntityCert::try_from(leaf) else { return SignatureCheck::Bad };
        let good = algorithms.iter().any(|algorithm| parsed.verify_signature(*algorithm, statement, made).is_ok());
        if good { SignatureCheck::Good } else { SignatureCheck::Bad }
    }

    /// A known certificate with its intermediate certificates, encoded for sending.
    #[must_use]
    pub fn certificate(&self, tag: u64) -> Option<Vec<u8>> {
        if let Some(known) = self.known.lock().certificates.get(&tag) {
            return Some(known.chain.clone());
        }
        let own = Arc::clone(&self.trust.current().certified_key);
        (tag_of(own.cert.first()?) == tag).then(|| encode_chain(&own.cert))
    }

    /// Adds an encoded certificate if it belongs to a member of this cluster and is valid at `unix_s` (seconds since
    /// 1970). Returns whether it is now known.
    pub fn learn(&self, chain: &[u8], unix_s: u64) -> bool {
        let Some(certificates) = decode_chain(chain) else { return false };
        let Some(leaf) = certificates.first() else { return false };
        let tag = tag_of(leaf);
        if self
            .known
            .lock()
            .certificates
            .get(&tag)
            .is_some_and(|known| known.leaf == *leaf && self.is_still_good(known))
        {
            return true;
        }
        let expiry = validity_of(leaf).map_or(unix_s, |validity| validity.until_unix_s);
        // Within the grace period, the chain is checked as of its last valid second.
        let unix_s = if unix_s.saturating_sub(expiry) < self.grace.as_secs() { unix_s.min(expiry) } else { unix_s };
        let Some((identity, version)) = self.member_of(&certificates, unix_s) else { return false };
        let (leaf, version) = (leaf.clone().into_owned(), AtomicU64::new(version));
        let held = Arc::new(Certificate { identity, leaf, chain: chain.to_vec(), shown_unix_s: unix_s, version });
        let mut known = self.known.lock();
        if known.certificates.insert(tag, held).is_none() {
            known.by_age.push_back(tag);
        }
        while known.by_age.len() > KNOWN_MAX {
            if let Some(oldest) = known.by_age.pop_front() {
                known.certificates.remove(&oldest);
            }
        }
        true
    }

    /// The identity in a valid certificate of a member, and the version of the trust under which it is valid.
    fn member_of(&self, chain: &[CertificateDer<'_>], unix_s: u64) -> Option<(Identity, u64)> {
        let (leaf, between) = chain.split_first()?;
        let snapshot = self.trust.current();
        let at = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
        snapshot.chains.check(TlsRole::Server, leaf, between, at).ok()?;
        let identity = snapshot.identify(self.trust.own(), leaf).ok()?;
        identity.as_node().is_some().then(|| (identity, snapshot.version()))
    }
}

/// The first bytes of the certificate's fingerprint.
fn tag_of(certificate: &CertificateDer<'_>) -> u64 {
    Fingerprint::of(certificate).short()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chains::CHAIN_MAX;
    use crate::{Authority, Role, Validity};

    const NOW: u64 = 1_795_000_000;

    fn credentials(authority: &Authority, name: &str) -> Credentials {
        authority.issue(&name.parse().unwrap(), Validity::days(NOW, 2)).unwrap()
    }

    fn shown(credentials: &Credentials) -> Vec<u8> {
        encode_chain(&credentials.certified_key().cert)
    }

    #[test]
    fn a_signature_is_valid_only_for_the_member_that_made_it() {
        let authority = Authority::generate("test".parse().unwrap(), NOW).unwrap();
        let [a, b] = ["a", "b"].map(|name| credentials(&authority, name));
        let (signer, judge) = (Signatures::new(&a).unwrap(), Signatures::new(&b).unwrap());
        let signature = signer.sign(b"x is silent").unwrap();
        let check = |name: &str, statement: &[u8], bytes: &[u8]| {
            judge.check(&name.parse().unwrap(), statement, signature.certificate, bytes)
        };
        assert_eq!(check("a", b"x is silent", &signature.bytes), SignatureCheck::Unknown, "no certificate yet");
        assert!(judge.learn(&signer.certificate(signature.certificate).unwrap(), NOW));
        assert_eq!(check("a", b"x is silent", &signature.bytes), SignatureCheck::Good);
        assert_eq!(check("a", b"y is silent", &signature.bytes), SignatureCheck::Bad);
        assert_eq!(check("b", b"x is silent", &signature.bytes), SignatureCheck::Bad, "in another name");
        for at in 0..signature.bytes.len() {
            let mut flipped = signature.bytes.clone();
            flipped[at] ^= 1;
            let checked = check("a", b"x is silent", &flipped);
            // The first two bytes are the signature scheme.
            assert_ne!(checked, SignatureCheck::Good, "byte {at}");
            assert!(at < 2 || checked == SignatureCheck::Bad, "byte {at}");
        }
        assert_eq!(check("a", b"x is silent", &[]), SignatureCheck::Bad);
        let own = judge.sign(b"mine").unwrap();
        assert_eq!(judge.check(&"b".parse().unwrap(), b"mine", own.certificate, &own.bytes), SignatureCheck::Good);
        assert_eq!(judge.certificate(own.certificate), Some(shown(&b)));
        assert_eq!(judge.certificate(7), None);
    }

    #[test]
    fn only_certificates_of_members_that_are_in_force_are_held() {
        let authority = Authority::generate("test".parse().unwrap(), NOW).unwrap();
        let other = Authority::generate("test".parse().unwrap(), NOW).unwrap();
        let judge = Signatures::new(&credentials(&authority, "j")).unwrap();
        let a = shown(&credentials(&authority, "a"));
        assert!(!judge.learn(&a, NOW + 3 * 86_400), "over");
        assert!(!judge.learn(&shown(&credentials(&other, "a")), NOW), "of another authority");
        let client = Identity { cluster: "test".parse().unwrap(), role: Role::Client("c".parse().unwrap()) };
        let client = authority.issue_identity(client, Validity::days(NOW, 2)).unwrap();
        assert!(!judge.learn(&shown(&client), NOW), "a client's");
        for cut in 0..a.len() {
            assert!(!judge.learn(&a[..cut], NOW), "cut at {cut}");
        }
        assert!(!judge.learn(&a.repeat(CHAIN_MAX + 1), NOW), "too many");
        assert!(judge.learn(&a, NOW) && judge.learn(&a, NOW));
        judge.revoke(Arc::new(Revocations::none().with(&Role::Node("b".parse().unwrap()))));
        assert!(!judge.learn(&shown(&credentials(&authority, "b")), NOW), "revoked");
        assert!(judge.learn(&shown(&credentials(&authority, "d")), NOW));
    }

    #[test]
    fn an_expired_certificate_is_learnt_only_within_the_grace_period() {
        let authority = Authority::generate("test".parse().unwrap(), NOW).unwrap();
        let judge = Signatures::new(&credentials(&authority, "j")).unwrap().with_grace(Duration::from_secs(60));
        let (a, expiry) = (shown(&credentials(&authority, "a")), NOW + 2 * 86_400);
        assert_eq!([NOW - 30 * 86_400, expiry + 60, expiry + 59].map(|at| judge.learn(&a, at)), [false, false, true]);
    }

    /// A replaced certificate signs nothing new, but its signatures stay valid.
    #[test]
    fn a_renewed_certificate_signs_from_then_on() {
        let authority = Authority::generate("test".parse().unwrap(), NOW).unwrap();
        let (signer, judge) = (
            Signatures::new(&credentials(&authority, "a")).unwrap(),
            Signatures::new(&credentials(&authority, "j")).unwrap(),
        );
        let former = signer.sign(b"one").unwrap();
        assert!(judge.learn(&signer.certificate(former.certificate).unwrap(), NOW));
        signer.reload(&credentials(&authority, "a")).unwrap();
        let renewed = signer.sign(b"two").unwrap();
        assert_ne!(former.certificate, renewed.certificate);
        assert!(judge.learn(&signer.certificate(renewed.certificate).unwrap(), NOW));
        for (signature, statement) in [(former, b"one"), (renewed, b"two")] {
            let checked = judge.check(&"a".parse().unwrap(), statement, signature.certificate, &signature.bytes);
            assert_eq!(checked, SignatureCheck::Good);
        }
        assert!(signer.reload(&credentials(&authority, "b")).is_err(), "another node's credentials");
    }

    #[test]
    fn the_latest_certificates_are_held() {
        let authority = Authority::generate("test".parse().unwrap(), NOW).unwrap();
        let judge = Signatures::new(&credentials(&authority, "j")).unwrap();
        // As if that many certificates had been learnt before.
        {
            let mut known = judge.known.lock();
            known.by_age.extend(0..KNOWN_MAX as u64);
        }
        let a = credentials(&authority, "a");
        assert!(judge.learn(&shown(&a), NOW));
        assert_eq!(judge.known.lock().by_age.len(), KNOWN_MAX);
        assert!(judge.certificate(a.fingerprint().short()).is_some());
    }
}
