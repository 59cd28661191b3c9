//! The revocation lists of authorities (RFC 5280, 5): whether one can be used, and whether it names a certificate.
//!
//! Both questions fail closed. A list that no known authority has signed is reported. A certificate whose serial number
//! is on a verified list with its issuer's name is revoked, whichever key of that name signed the list, and whatever
//! scope the list gives itself: an issuer uses a serial number once. A list that is not verified counts as well, unless
//! the certificate's issuer provably did not sign it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, SubjectPublicKeyInfoDer};
use webpki::{Cert, CertRevocationList, EndEntityCert, OwnedCertRevocationList};
use x509_cert::crl::CertificateList;
use x509_cert::der::{Decode, Tag};

use super::Revocations;
use crate::credentials::CredentialsInternals;
use crate::fault::date;
use crate::signed::{ALGORITHMS, Signed, Signer};
use crate::{CertificateFacts, Credentials, PkiError, encoded};

/// The most serial numbers of one list that are put into words.
const SERIALS_MAX: usize = 100;

/// An authority's revocation list.
#[derive(Clone)]
pub(super) struct List {
    contents: Arc<Contents>,
}

struct Contents {
    der: CertificateRevocationListDer<'static>,
    parsed: CertRevocationList<'static>,
    issuer: String,
    len: usize,
    /// When the next list is due, in seconds since 1970.
    next_unix_s: Option<u64>,
    file: Option<PathBuf>,
    /// The certificates in the same file. They may lead from its signer to a trusted authority.
    beside: Arc<[CertificateDer<'static>]>,
    /// Whether it has ever been verified. Its authority may have left this node's chain since.
    was_verified: AtomicBool,
}

impl PartialEq for List {
    fn eq(&self, other: &Self) -> bool {
        self.contents.der == other.contents.der && self.contents.beside == other.contents.beside
    }
}

impl Eq for List {}

impl List {
    /// All lists in the contents of a file.
    pub(super) fn all_in(bytes: &[u8], file: Option<&Path>) -> Result<Vec<Self>, String> {
        let (lists, beside) = encoded::revocation_lists(bytes).map_err(|e| e.to_string())?;
        let beside: Arc<[_]> = beside.into();
        let one = |der: CertificateRevocationListDer<'static>| {
            // All entries are parsed now, so that a malformed one is found here and not during a handshake.
            let parsed = OwnedCertRevocationList::from_der(&der).map_err(|e| unreadable(&der, &e))?.into();
            let read = <CertificateList>::from_der(&der).map_err(|e| format!("it is malformed ({e})"))?.tbs_cert_list;
            let (issuer, len) = (read.issuer.to_string(), read.revoked_certificates.map_or(0, |all| all.len()));
            let next_unix_s = read.next_update.map(|next| next.to_unix_duration().as_secs());
            let (file, beside) = (file.map(Path::to_owned), Arc::clone(&beside));
            let was_verified = AtomicBool::new(false);
            Ok(Self {
                contents: Arc::new(Contents { der, parsed, issuer, len, next_unix_s, file, beside, was_verified }),
            })
        };
        let all: Result<_, String> = lists.into_iter().map(one).collect();
        all.map_err(|why| format!("its revocation list cannot be used: {why}"))
    }

    pub(super) fn in_words(&self) -> String {
        let Contents { len, issuer, .. } = &*self.contents;
        format!("{len} {} on the list of {issuer}", if *len == 1 { "certificate" } else { "certificates" })
    }

    fn was_verified(&self) -> bool {
        self.contents.was_verified.load(Ordering::Acquire)
    }

    fn set_verified(&self) {
        self.contents.was_verified.store(true, Ordering::Release);
    }

    /// Parsed again, because they are seldom needed and may be a million.
    fn serials(&self) -> BTreeSet<Vec<u8>> {
        let entries = <CertificateList>::from_der(&self.contents.der)
            .ok()
            .and_then(|list| list.tbs_cert_list.revoked_certificates);
        entries.iter().flatten().map(|entry| entry.serial_number.as_bytes().to_vec()).collect()
    }

    /// Whether this is `old`, or has taken its place and revokes all that it did.
    pub(super) fn includes(&self, old: &Self) -> bool {
        let is_next = self.contents.issuer == old.contents.issuer && self.contents.file == old.contents.file;
        self == old || (is_next && self.was_verified() && self.serials().is_superset(&old.serials()))
    }

    /// The serial numbers that are on none of its issuer's `former` lists, in words.
    pub(super) fn news(&self, former: &[Self]) -> Vec<String> {
        if former.contains(self) {
            return Vec::new();
        }
        let issuer = &self.contents.issuer;
        let known: BTreeSet<_> =
            former.iter().filter(|old| old.contents.issuer == *issuer).flat_map(Self::serials).collect();
        let new = &self.serials() - &known;
        let first = new.iter().take(SERIALS_MAX).map(|serial| format!("serial {}", hex::encode(serial)));
        let others = (new.len() > SERIALS_MAX).then(|| format!("{} more", new.len() - SERIALS_MAX));
        first.chain(others).map(|what| format!("{what} on the list of {issuer}")).collect()
    }

    pub(super) fn outdated(&self, unix_s: u64) -> Option<String> {
        let next = self.contents.next_unix_s.filter(|next| *next < unix_s)?;
        Some(format!("the next revocation list of {} was due on {}: fetch it", self.contents.issuer, date(next)))
    }

    fn signer(&self, key: &SubjectPublicKeyInfoDer<'_>, algorithms: &WebPkiSupportedAlgorithms) -> Signer {
        Signed::of(&self.contents.der).map_or(Signer::Unknown, |signed| signed.signer(key, algorithms))
    }

    fn verify(&self, known: &Known<'_>) -> Result<(), String> {
        let Contents { issuer, parsed, beside, .. } = &*self.contents;
        let named = known.authorities(beside).into_iter().filter(|authority| authority.subject() == parsed.issuer());
        let signers: Vec<Signer> =
            named.map(|by| self.signer(&by.subject_public_key_info(), known.algorithms)).collect();
        let why = match signers.first() {
            _ if signers.contains(&Signer::This) => {
                self.set_verified();
                return Ok(());
            }
            Some(Signer::Unknown) => {
                format!("its signature algorithm is not supported; have it signed with {ALGORITHMS}")
            }
            Some(_) => "it is damaged, or another authority of that name has signed it; fetch it again".to_owned(),
            None => "no such authority is known here; if it is an intermediate one, add its certificate to the list's \
                     file, both in PEM (`openssl crl -inform DER -in FILE` converts a list); otherwise this is the \
                     wrong list"
                .to_owned(),
        };
        Err(format!("the revocation list of {issuer} cannot be verified: {why}"))
    }

    fn error(&self, reason: String) -> PkiError {
        match &self.contents.file {
            Some(path) => PkiError::Unusable { path: path.clone(), reason },
            None => PkiError::RevocationList { reason },
        }
    }
}

fn unreadable(der: &[u8], error: &webpki::Error) -> String {
    let is_version_1 = Signed::of(der).and_then(|signed| signed.first_tag()) == Ok(Tag::Sequence);
    match error {
        _ if is_version_1 => {
            "it has version 1: make one of version 2 (in openssl, set `crlnumber` in the CA's section)".into()
        }
        webpki::Error::UnsupportedDeltaCrl => "it is a delta list: give the complete one".into(),
        webpki::Error::TrailingData(_) => "other data follows it: only lists in PEM can share a file".into(),
        webpki::Error::UnsupportedIndirectCrl
        | webpki::Error::UnsupportedRevocationReasonsPartitioning
        | webpki::Error::UnsupportedCrlIssuingDistributionPoint => {
            "it is indirect or partitioned: give a complete list that the certificates' issuer has signed".into()
        }
        other => format!("it is damaged, or something else ({other}): fetch it again"),
    }
}

/// The certificates that a node has, to verify lists with.
pub(crate) struct Known<'a> {
    pub(crate) trusted: &'a [CertificateDer<'static>],
    /// These count if they lead to a trusted one.
    pub(crate) others: &'a [CertificateDer<'static>],
    pub(crate) algorithms: &'a WebPkiSupportedAlgorithms,
}

impl<'a> Known<'a> {
    fn to(credentials: &'a Credentials) -> Self {
        let algorithms = &credentials.provider().signature_verification_algorithms;
        Self { trusted: credentials.authorities(), others: &credentials.certified_key().cert, algorithms }
    }

    /// The trusted authorities, and all authorities that they have signed, directly or not. A member is none.
    fn authorities(&self, more: &'a [CertificateDer<'static>]) -> Vec<EndEntityCert<'a>> {
        let parsed = |der: &'a CertificateDer<'static>| {
            EndEntityCert::try_from(der)
                .ok()
                .filter(|_| CertificateFacts::of(der).is_ok_and(|facts| facts.is_authority))
        };
        let mut found: Vec<_> = self.trusted.iter().filter_map(parsed).collect();
        let mut open: Vec<_> = self.others.iter().chain(more).filter_map(parsed).collect();
        while let Some(at) = open.iter().position(|next| found.iter().any(|issuer| self.has_signed(issuer, next))) {
            found.push(open.swap_remove(at));
        }
        found
    }

    fn has_signed(&self, issuer: &Cert<'_>, certificate: &Cert<'_>) -> bool {
        let is_its =
            |signed: Signed<'_>| signed.signer(&issuer.subject_public_key_info(), self.algorithms) == Signer::This;
        issuer.subject() == certificate.issuer() && Signed::of(&certificate.der()).is_ok_and(is_its)
    }
}

impl Revocations {
    /// Verifies that an authority has signed each of the [lists](Self::with_lists): one that these credentials trust, or
    /// an intermediate one whose certificate is in their chain or in the list's file. From then on, a list also
    /// applies to certificates from other keys of its authority's name.
    ///
    /// # Errors
    /// The first list that cannot be verified, with its file, the reason and the remedy.
    pub fn check(&self, credentials: &Credentials) -> Result<(), PkiError> {
        self.check_with(&Known::to(credentials))
    }

    pub(crate) fn check_with(&self, known: &Known<'_>) -> Result<(), PkiError> {
        self.lists.iter().try_for_each(|list| list.verify(known).map_err(|why| list.error(why)))
    }

    /// Whether a list names a certificate that the key `issuer` has signed.
    pub(crate) fn lists_name(
        &self,
        certificate: &Cert<'_>,
        issuer: &SubjectPublicKeyInfoDer<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> bool {
        self.lists.iter().any(|list| {
            let parsed = &list.contents.parsed;
            parsed.issuer() == certificate.issuer()
                && !matches!(parsed.find_serial(certificate.serial()), Ok(None))
                && (list.was_verified() || list.signer(issuer, algorithms) != Signer::Another)
        })
    }
}

/// What sibling crates need of [`Revocations`].
pub trait RevocationsInternals {
    /// Adds what `former` revokes: while a file cannot be read, nobody knows which of that it still holds.
    fn keep(&mut self, former: &Self);

    /// Marks the lists that are verified, now or in `former`. If one is not, returns why, and keeps the former lists of
    /// the authorities that have no verified one now: a wrong file must not let anyone back in.
    fn succeed(&mut self, former: &Self, credentials: &Credentials) -> Result<(), PkiError>;

    /// Whether the same lists are verified: a list revokes more once it is.
    fn is_verified_as(&self, other: &Self) -> bool;
}

impl RevocationsInternals for Revocations {
    fn keep(&mut self, former: &Self) {
        let lists =
            former.lists.iter().filter(|old| !self.lists.iter().any(|new| new.includes(old))).cloned().collect();
        *self = std::mem::take(self).and(Self { lists, ..former.clone() });
    }

    fn succeed(&mut self, former: &Self, credentials: &Credentials) -> Result<(), PkiError> {
        let former = || former.lists.iter().filter(|list| list.was_verified());
        let mut outcome = Ok(());
        for list in &self.lists {
            if former().any(|old| old == list) {
                list.set_verified();
            } else {
                outcome = outcome.and(list.verify(&Known::to(credentials)).map_err(|why| list.error(why)));
            }
        }
        if outcome.is_err() {
            // Of one issuer's lists, each file has its own: they may be those of an old and a new key.
            let place = |list: &List| (list.contents.issuer.clone(), list.contents.file.clone());
            let is_damaged = |old: &List| self.lists.iter().any(|new| !new.was_verified() && place(new) == place(old));
            let is_replaced = |old: &List| self.lists.iter().any(|new| place(new) == place(old)) && !is_damaged(old);
            let kept: Vec<List> =
                former().filter(|old| !is_replaced(old) && !self.lists.contains(old)).cloned().collect();
            self.lists.extend(kept);
        }
        outcome
    }

    fn is_verified_as(&self, other: &Self) -> bool {
        self.lists.iter().map(List::was_verified).eq(other.lists.iter().map(List::was_verified))
    }
}
