//! Revocation: certificates that are no longer accepted, although an authority signed them and they have not expired.

pub(crate) mod lists;
mod sources;

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use cluster_types::{ClusterName, NodeId};
use rustls::pki_types::CertificateDer;

pub(super) use lists::Known;
use lists::List;
pub(super) use sources::{Reading, RevocationFile};

use super::files::{file_error, read_text};
use super::secret::parse_hex;
use super::signed::Signed;
use super::{Identity, PkiError, Role};
use crate::crypto::digest;
use crate::input;

/// The SHA-256 of a certificate's bytes, which identifies one certificate and not its holder.
///
/// ```
/// use cluster_identity::{Authority, Fingerprint, Revocations, Validity};
///
/// // The key of db-3 was stolen. The node has a new key now, and keeps its name.
/// let now = 1_795_000_000;
/// let authority = Authority::generate("demo".parse()?, now)?;
/// let [stolen, new] = [(); 2].map(|()| authority.issue(&"db-3".parse()?, Validity::days(now, 30)));
/// let (stolen, new) = (stolen?, new?);
/// let fingerprint: Fingerprint = stolen.fingerprint();
/// let revoked: Revocations = format!("sha256:{fingerprint}").parse()?;
/// assert!(revoked.covers(stolen.identity(), stolen.fingerprint()));
/// assert!(!revoked.covers(new.identity(), new.fingerprint()));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// The fingerprint of a certificate.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Self {
        Self::of_bytes(certificate)
    }

    /// The fingerprint of a certificate's public key: the SHA-256 of its `SubjectPublicKeyInfo`. In [`Revocations`], it
    /// stands for every certificate with that key. `None` if the bytes are not a certificate.
    #[must_use]
    pub fn of_key(certificate: &CertificateDer<'_>) -> Option<Self> {
        Some(Self::of_bytes(&webpki::EndEntityCert::try_from(certificate).ok()?.subject_public_key_info()))
    }

    fn of_bytes(bytes: &[u8]) -> Self {
        let digest = digest::digest(&digest::SHA256, bytes);
        Self(digest.as_ref().try_into().expect("SHA-256 is 32 bytes"))
    }

    /// The first eight bytes as a number: enough to find a certificate among those of a cluster, but not a proof.
    #[must_use]
    pub const fn short(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }

    /// Makes a fingerprint from its bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{self}")
    }
}

/// The prefix of a fingerprint in a list.
const SHA256: &str = "sha256:";

/// That of a key's fingerprint.
const KEY_SHA256: &str = "key-sha256:";

/// What may come before the digits of a fingerprint.
const PREFIXES: [&str; 4] = [SHA256, KEY_SHA256, "sha256 fingerprint=", "sha256 "];

/// A name of so many hexadecimal digits may have been meant as a fingerprint or a serial number.
const NUMBER_LEN_MIN: usize = 8;

/// The longest file of revocation lists, in MiB: a million entries.
const LISTS_MIB_MAX: u64 = 64;

/// Members, clients and certificates that are no longer accepted.
///
/// The text form has one entry per line: `NAME` revokes all certificates of a node, `client/NAME` those of a client,
/// `sha256:` with 64 hexadecimal digits revokes one certificate, and `key-sha256:` all certificates with [that
/// key](Fingerprint::of_key). Text after a `#` is a comment.
///
/// Revoking an authority's certificate also revokes all that it has issued. Fingerprints may also be written as openssl
/// prints them.
///
/// A misspelt name is accepted. A serial number or a SHA-1 fingerprint without colons is taken for a node's name.
///
/// ```
/// use cluster_identity::Revocations;
///
/// let revoked: Revocations = "db-3  # stolen on Monday\nclient/loader\n".parse().unwrap();
/// assert_eq!(revoked.len(), 2);
/// let error = "db 3".parse::<Revocations>().unwrap_err();
/// assert!(error.to_string().starts_with("line 1: \"db 3\" is neither"));
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Revocations {
    nodes: BTreeSet<NodeId>,
    clients: BTreeSet<NodeId>,
    /// Fingerprints of certificates and of keys.
    certificates: BTreeSet<Fingerprint>,
    /// Those of them that were given as a key's, and are shown so.
    keys: BTreeSet<Fingerprint>,
    /// Revocation lists signed by authorities.
    lists: Vec<List>,
    /// Whether the names came from a text that looks like a key: the lines of one may pass for names.
    may_be_key: bool,
}

impl fmt::Debug for Revocations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Revocations").field(&self.in_words()).finish()
    }
}

impl Revocations {
    /// Revokes nothing.
    #[must_use]
    pub fn none() -> Self {
        Self::default()
    }

    /// Revokes all certificates of a node or client.
    #[must_use]
    pub fn with(mut self, holder: &Role) -> Self {
        match holder {
            Role::Node(node) => self.nodes.insert(node.clone()),
            Role::Client(client) => self.clients.insert(client.clone()),
        };
        self
    }

    /// Revokes one certificate, or all that have [one key](Fingerprint::of_key). Their holder may use another.
    #[must_use]
    pub fn with_certificate(mut self, certificate: Fingerprint) -> Self {
        self.certificates.insert(certificate);
        self
    }

    /// Adds certificate revocation lists (RFC 5280) signed by authorities, PEM or DER, one or more. Each applies to
    /// certificates issued by its own authority, which may be a trusted or an intermediate one. Their signatures
    /// are verified by [`check`](Self::check).
    ///
    /// # Errors
    /// The lists cannot be read; the text says why.
    pub fn with_lists(mut self, bytes: &[u8]) -> Result<Self, String> {
        self.lists.extend(List::all_in(bytes, None)?);
        Ok(self)
    }

    /// Adds the entries of a file in the text form.
    ///
    /// # Errors
    /// The file cannot be read or has an invalid line.
    pub fn with_entries_in(self, path: &Path) -> Result<Self, PkiError> {
        let more = read_text(path)?.parse().map_err(|e: RevocationsError| PkiError::unusable(path, &e))?;
        Ok(self.and(more))
    }

    /// Adds the [revocation lists](Self::with_lists) in a file.
    ///
    /// # Errors
    /// The file cannot be read or contains no list.
    pub fn with_lists_in(mut self, path: &Path) -> Result<Self, PkiError> {
        let bytes = input::read(path, LISTS_MIB_MAX).map_err(|e| file_error(path, e))?;
        let unusable = |reason| PkiError::Unusable { path: path.to_owned(), reason };
        self.lists.extend(List::all_in(&bytes, Some(path)).map_err(unusable)?);
        Ok(self)
    }

    /// Adds all revocations of `other`.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.nodes.extend(other.nodes);
        self.clients.extend(other.clients);
        self.certificates.extend(other.certificates);
        self.keys.extend(other.keys);
        self.lists.extend(other.lists);
        self.may_be_key |= other.may_be_key;
        self
    }

    /// Says whom it revokes: one phrase for each name, fingerprint and list.
    #[must_use]
    pub fn in_words(&self) -> Vec<String> {
        self.entries_in_words(&Self::none()).chain(self.lists.iter().map(List::in_words)).collect()
    }

    /// Says whom it revokes that `former` does not: one phrase for each name, fingerprint and serial number.
    #[must_use]
    pub fn news_in_words(&self, former: &Self) -> Vec<String> {
        self.entries_in_words(former).chain(self.lists.iter().flat_map(|list| list.news(&former.lists))).collect()
    }

    fn entries_in_words<'a>(&'a self, except: &'a Self) -> impl Iterator<Item = String> {
        let named = |what: &str, name: &NodeId| format!("{what} {}", input::excerpt(name.as_str(), self.may_be_key));
        let bare: BTreeSet<_> = self.nodes.iter().filter_map(|node| parse_hex(node.as_str())).collect();
        let nodes = self.nodes.difference(&except.nodes).map(move |node| match node.as_str() {
            name if parse_hex(name).is_some() => named("fingerprint or node", node),
            name if name.len() >= NUMBER_LEN_MIN && name.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                let node = named("node", node);
                format!("{node} (a name of {} hex digits: it revokes no certificate with that number)", name.len())
            }
            _ => named("node", node),
        });
        let clients = self.clients.difference(&except.clients).map(move |client| named("client", client));
        let certificates = self.certificates.difference(&except.certificates).filter(move |one| !bare.contains(&one.0));
        let prefix = |one| if self.keys.contains(one) { KEY_SHA256 } else { SHA256 };
        nodes.chain(clients).chain(certificates.map(move |one| format!("{}{one}", prefix(one))))
    }

    /// Names the authorities whose next revocation list was due before `unix_s`, each in a sentence. Entries of the old
    /// list stay revoked, but newer revocations are unknown here.
    #[must_use]
    pub fn outdated(&self, unix_s: u64) -> Vec<String> {
        self.lists.iter().filter_map(|list| list.outdated(unix_s)).collect()
    }

    /// Whether a certificate is revoked by its holder's name or by this fingerprint. Its key, its other form and the
    /// authorities' lists are checked later, with the certificate's chain.
    #[must_use]
    pub fn covers(&self, identity: &Identity, certificate: Fingerprint) -> bool {
        self.holds(&identity.role) || self.certificates.contains(&certificate)
    }

    /// Whether a fingerprint names this certificate: in either form of its signature, or by its key.
    pub(super) fn fingerprints_name(&self, certificate: &CertificateDer<'_>) -> bool {
        if self.certificates.is_empty() {
            return false;
        }
        let twins: Vec<_> = Signed::of(certificate).iter().flat_map(Signed::twins).collect();
        let forms = twins.iter().map(|twin| Fingerprint::of_bytes(twin)).chain([Fingerprint::of(certificate)]);
        forms.chain(Fingerprint::of_key(certificate)).any(|one| self.certificates.contains(&one))
    }

    /// Whether all certificates of a node or client are revoked.
    #[must_use]
    pub fn holds(&self, holder: &Role) -> bool {
        match holder {
            Role::Node(node) => self.nodes.contains(node),
            Role::Client(client) => self.clients.contains(client),
        }
    }

    /// The number of entries. Each authority's list counts as one.
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len() + self.clients.len() + self.certificates.len() + self.lists.len()
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn add(mut self, entry: &str) -> Option<Self> {
        if let Some(fingerprint) = fingerprint_in(entry) {
            // Without a prefix, the digits are a valid name as well.
            self.nodes.extend(NodeId::new(entry));
            if entry.to_ascii_lowercase().starts_with(KEY_SHA256) {
                self.keys.insert(fingerprint);
            }
            return Some(self.with_certificate(fingerprint));
        }
        // Entries do not contain the cluster's name, because a file belongs to one cluster.
        let anywhere = ClusterName::new("any").ok()?;
        Some(self.with(&Identity::parse_uri(&format!("cluster://{anywhere}/{entry}")).ok()?.role))
    }
}

/// The text is not a valid list of revocations.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "line {line}: {entry:?} is neither a node's name, nor client/NAME, nor sha256: or key-sha256: with 64 hexadecimal digits: correct it or take it out"
)]
pub struct RevocationsError {
    /// The number of the line, from 1.
    pub line: usize,
    /// The invalid entry, cut short if it is long or may be part of a key.
    pub entry: String,
}

impl FromStr for Revocations {
    type Err = RevocationsError;

    fn from_str(text: &str) -> Result<Self, RevocationsError> {
        let may_be_key = input::may_hold_key(text);
        input::entries(text).try_fold(Self { may_be_key, ..Self::default() }, |revoked, (line, entry)| {
            revoked.add(entry).ok_or_else(|| RevocationsError { line, entry: input::excerpt(entry, may_be_key) })
        })
    }
}

/// A fingerprint as this project, openssl or a browser writes it.
fn fingerprint_in(entry: &str) -> Option<Fingerprint> {
    let entry = entry.to_ascii_lowercase();
    let digits = PREFIXES.iter().find_map(|prefix| entry.strip_prefix(prefix)).unwrap_or(&entry);
    parse_hex(&digits.replace([':', ' '], "")).map(Fingerprint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_is_covered_with_everything_and_a_certificate_alone() {
        let one = Fingerprint([7; 32]);
        let text = format!("# ours\ndb-1\n\nclient/loader # gone\n{SHA256}{one}\n");
        let revoked: Revocations = text.parse().unwrap();
        let covers = |uri: &str, fingerprint| revoked.covers(&Identity::parse_uri(uri).unwrap(), fingerprint);
        let other = Fingerprint([8; 32]);
        assert!(covers("cluster://prod/db-1", other) && covers("cluster://prod/client/loader", other));
        assert!(!covers("cluster://prod/loader", other) && !covers("cluster://prod/client/db-1", other));
        assert!(covers("cluster://prod/db-2", one) && !covers("cluster://prod/db-2", other));
    }

    #[test]
    fn a_fingerprint_counts_however_it_was_pasted() {
        let (digits, pairs) = ("ab".repeat(32), ["AB"; 32].join(":"));
        let anyone = Identity::parse_uri("cluster://prod/a").unwrap();
        let prefixed = [format!("SHA256:{digits}"), format!("sha256  {digits}"), format!("sha256 Fingerprint={pairs}")];
        for pasted in prefixed.iter().chain([&digits, &pairs]) {
            assert!(pasted.parse::<Revocations>().unwrap().covers(&anyone, Fingerprint([0xab; 32])), "{pasted}");
        }
        let bare: Revocations = digits.parse().unwrap();
        assert!(bare.holds(&Role::Node(digits.parse().unwrap())), "a node may have such a name");
        assert_eq!(bare.in_words(), ["fingerprint or node ababab…"]);
    }

    #[test]
    fn a_fingerprint_is_shown_as_the_kind_that_it_was_given_as() {
        let entries = [format!("sha256:{}", "ab".repeat(32)), format!("key-sha256:{}", "cd".repeat(32))];
        assert_eq!(Revocations::none().and(entries.join("\n").parse().unwrap()).in_words(), entries);
    }

    #[test]
    fn a_number_that_is_no_fingerprint_is_said_to_be_a_name() {
        for len in [16, 40, 63] {
            let said = "A".repeat(len).parse::<Revocations>().unwrap().in_words().concat();
            assert!(said.contains(&format!("a name of {len} hex digits: it revokes no certificate")), "{said}");
        }
    }

    #[test]
    fn a_wrong_line_is_named() {
        for wrong in ["a/b", "client/", "sha256:12", "client/a/b", "sha256:"] {
            let error = format!("fine\n{wrong}").parse::<Revocations>().unwrap_err();
            assert_eq!((error.line, error.entry.as_str()), (2, wrong));
        }
    }
}
