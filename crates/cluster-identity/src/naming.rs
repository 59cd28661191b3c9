//! Derives the holder's identity from a certificate: by this project's own URIs, by patterns for another authority's
//! names, or by a rule of the application.

use std::fmt;
use std::sync::Arc;

use cluster_types::{ClusterName, NodeId};
use rustls::pki_types::CertificateDer;

use super::facts::CertificateFacts;
use super::{Identity, IdentityError, Role};

/// How certificates name the members of a cluster. All members must use the same naming.
///
/// An authority's name constraints on URIs and directory names are not supported. Use a separate authority for the
/// cluster instead.
///
/// By default, a certificate contains the URI `cluster://CLUSTER/NODE`, or `cluster://CLUSTER/client/NAME` for a
/// client. For an authority with other names, set patterns in which a `*` stands for the name:
///
/// ```
/// use cluster_identity::Naming;
///
/// let spire = Naming::of("prod".parse()?).members("spiffe://example.org/ns/db/pod/*")?;
/// let vault = Naming::of("prod".parse()?).members("*.db.example.org")?.clients("*.apps.example.org")?;
///
/// let error = Naming::of("prod".parse()?).members("spiffe://*/db").unwrap_err();
/// assert!(error.to_string().contains("after the host"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Default)]
pub struct Naming {
    /// `None`: taken from the certificate.
    cluster: Option<ClusterName>,
    patterns: Vec<Pattern>,
    rule: Option<Arc<Rule>>,
}

type Rule = dyn Fn(&CertificateFacts) -> Result<Role, String> + Send + Sync;

impl fmt::Debug for Naming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Naming")
            .field("cluster", &self.cluster)
            .field("patterns", &self.patterns)
            .finish_non_exhaustive()
    }
}

impl Naming {
    /// Accepts the URIs `cluster://CLUSTER/NODE` of any cluster. A node's own certificate determines its cluster.
    #[must_use]
    pub fn uris() -> Self {
        Self::default()
    }

    /// Sets the cluster. Without a pattern or a rule, members have the URI `cluster://CLUSTER/NODE`.
    #[must_use]
    pub fn of(cluster: ClusterName) -> Self {
        Self { cluster: Some(cluster), ..Self::default() }
    }

    /// Members have a URI or a DNS name of this form, in which a `*` stands for the node's name. Can be called more
    /// than once: while names change, both forms are accepted.
    ///
    /// # Errors
    /// The pattern does not contain exactly one `*`, or the `*` could match more than a name.
    pub fn members(self, pattern: &str) -> Result<Self, NamingError> {
        self.with(pattern, Kind::Member)
    }

    /// Like [`members`](Self::members), for clients. Clients open links to members but are not members.
    ///
    /// # Errors
    /// The same as those of `members`.
    pub fn clients(self, pattern: &str) -> Result<Self, NamingError> {
        self.with(pattern, Kind::Client)
    }

    fn with(mut self, pattern: &str, kind: Kind) -> Result<Self, NamingError> {
        self.patterns.push(Pattern::new(pattern, kind)?);
        Ok(self)
    }

    /// Uses a rule of the application, which returns the role of a certificate's holder, or why it has none. The
    /// certificate was signed by a trusted authority.
    #[must_use]
    pub fn by(
        cluster: ClusterName,
        rule: impl Fn(&CertificateFacts) -> Result<Role, String> + Send + Sync + 'static,
    ) -> Self {
        Self { cluster: Some(cluster), patterns: Vec::new(), rule: Some(Arc::new(rule)) }
    }

    /// The cluster, if one was set.
    #[must_use]
    pub const fn cluster(&self) -> Option<&ClusterName> {
        self.cluster.as_ref()
    }

    /// Whether this naming certainly gives the same names as the other.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let same_rule = match (&self.rule, &other.rule) {
            (None, None) => true,
            (Some(ours), Some(theirs)) => Arc::ptr_eq(ours, theirs),
            _ => false,
        };
        same_rule && self.cluster == other.cluster && self.patterns == other.patterns
    }

    /// The identity of a certificate's holder.
    ///
    /// # Errors
    /// The certificate names no holder or more than one, or it is for another cluster.
    pub fn identify(&self, certificate: &CertificateDer<'_>) -> Result<Identity, IdentityError> {
        let identity = match (&self.cluster, &self.rule) {
            (Some(cluster), Some(rule)) => {
                let role = rule(&CertificateFacts::of(certificate)?);
                let role = role.map_err(|reason| IdentityError::Rejected { reason })?;
                Identity { cluster: cluster.clone(), role }
            }
            (Some(cluster), None) if !self.patterns.is_empty() => {
                let role = self.role_of(certificate);
                // If all patterns are for clients, members keep their own URIs.
                let is_for_clients = self.patterns.iter().all(|pattern| pattern.kind == Kind::Client);
                match (role, is_for_clients) {
                    (Err(error), true) => Identity::of_certificate(certificate).map_err(|_none| error)?,
                    (role, _) => Identity { cluster: cluster.clone(), role: role? },
                }
            }
            _ => Identity::of_certificate(certificate)?,
        };
        match &self.cluster {
            Some(ours) if *ours != identity.cluster => {
                Err(IdentityError::OtherCluster { ours: ours.clone(), theirs: identity.cluster })
            }
            _ => Ok(identity),
        }
    }

    /// The URIs and DNS names that a certificate for `identity` must contain, one for each matching pattern.
    pub(super) fn names_of(&self, identity: &Identity) -> Vec<String> {
        let (Role::Node(name) | Role::Client(name)) = &identity.role;
        let is_of_its_kind = |pattern: &&Pattern| pattern.kind.role(name.clone()) == identity.role;
        let named = |pattern: &Pattern| format!("{}{name}{}", pattern.before, pattern.after);
        let names: Vec<String> = self.patterns.iter().filter(is_of_its_kind).map(named).collect();
        if names.is_empty() { vec![identity.uri()] } else { names }
    }

    fn role_of(&self, certificate: &CertificateDer<'_>) -> Result<Role, IdentityError> {
        let (uris, dns_names) = names_of(certificate)?;
        if uris.len() > 1 && self.patterns.iter().any(|pattern| pattern.is_uri) {
            // SPIFFE has the same rule: the holder of several URIs could choose between them.
            return Err(IdentityError::Several { count: uris.len() });
        }
        let names = || uris.iter().map(|uri| (true, uri)).chain(dns_names.iter().map(|name| (false, name)));
        let mut role = None;
        for pattern in &self.patterns {
            for (_, name) in names().filter(|(is_uri, _)| *is_uri == pattern.is_uri) {
                let Some(found) = pattern.name_in(name) else { continue };
                let found = NodeId::new(&found).map_err(|source| IdentityError::Name { uri: name.clone(), source })?;
                let found = pattern.kind.role(found);
                if role.as_ref().is_some_and(|role| *role != found) {
                    return Err(IdentityError::Ambiguous { names: list(names().map(|(_, name)| name)) });
                }
                role = Some(found);
            }
        }
        role.ok_or_else(|| IdentityError::NoPattern {
            names: list(names().map(|(_, name)| name)),
            patterns: list(self.patterns.iter().map(|pattern| &pattern.text)),
        })
    }
}

fn list<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let all: Vec<&str> = names.map(String::as_str).collect();
    if all.is_empty() { "no name at all".into() } else { all.join(", ") }
}

/// The URIs and the DNS names among the subject alternative names.
fn names_of(certificate: &CertificateDer<'_>) -> Result<(Vec<String>, Vec<String>), IdentityError> {
    let parsed = webpki::EndEntityCert::try_from(certificate)
        .map_err(|e| IdentityError::Unreadable { reason: e.to_string() })?;
    let uris = parsed.valid_uri_names().map(str::to_owned).collect();
    Ok((uris, parsed.valid_dns_names().map(str::to_owned).collect()))
}

/// Whether a pattern names members or clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Member,
    Client,
}

impl Kind {
    const fn role(self, name: NodeId) -> Role {
        match self {
            Self::Member => Role::Node(name),
            Self::Client => Role::Client(name),
        }
    }
}

/// The form of a name, with one `*` in it.
#[derive(Clone, PartialEq, Eq)]
struct Pattern {
    text: String,
    before: String,
    after: String,
    is_uri: bool,
    kind: Kind,
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Pattern {
    fn new(text: &str, kind: Kind) -> Result<Self, NamingError> {
        let wrong = |why| NamingError { pattern: text.to_owned(), why };
        let text = text.trim();
        let is_uri = text.contains("://");
        // DNS names ignore case.
        let folded = if is_uri { text.to_owned() } else { text.to_ascii_lowercase() };
        let (before, after) = folded.split_once('*').ok_or(wrong("a * must stand for the name in it"))?;
        if after.contains('*') {
            return Err(wrong("it has more than one *"));
        }
        if let Some((_scheme, rest)) = before.split_once("://") {
            if !rest.contains('/') {
                return Err(wrong(
                    "the * must come after the host: otherwise the issuer for another host could choose the name",
                ));
            }
        } else if is_uri || text.contains('/') {
            return Err(wrong(
                "it is neither a URI, as spiffe://example.org/db/*, nor a DNS name, as *.db.example.org",
            ));
        }
        let (before, after) = (before.to_owned(), after.to_owned());
        Ok(Self { text: text.to_owned(), before, after, is_uri, kind })
    }

    /// The part of `name` that the `*` stands for: one path segment, or one DNS label.
    fn name_in(&self, name: &str) -> Option<String> {
        let folded = if self.is_uri { name.to_owned() } else { name.to_ascii_lowercase() };
        let found = folded.strip_prefix(&self.before)?.strip_suffix(&self.after)?;
        let ends = if self.is_uri { ['/', '?', '#'] } else { ['.'; 3] };
        (!found.is_empty() && !found.contains(ends)).then(|| found.to_owned())
    }
}

/// A pattern that cannot identify a member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{pattern:?} cannot say which member a certificate is for: {why}")]
pub struct NamingError {
    /// The pattern.
    pub pattern: String,
    /// What is wrong with it.
    pub why: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(uris: &[&str], dns_names: &[&str]) -> CertificateDer<'static> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let mut params = rcgen::CertificateParams::default();
        let uri = |uri: &&str| rcgen::SanType::URI((*uri).try_into().unwrap());
        let name = |name: &&str| rcgen::SanType::DnsName((*name).try_into().unwrap());
        params.subject_alt_names = uris.iter().map(uri).chain(dns_names.iter().map(name)).collect();
        params.self_signed(&key).unwrap().der().clone()
    }

    fn naming() -> Naming {
        Naming::of("prod".parse().unwrap())
    }

    fn named(naming: &Naming, uris: &[&str], dns_names: &[&str]) -> Result<String, String> {
        naming.identify(&certificate(uris, dns_names)).map(|identity| identity.uri()).map_err(|e| e.to_string())
    }

    #[test]
    fn a_star_is_one_segment_or_one_label() {
        let spiffe = naming().members("spiffe://example.org/db/*").unwrap();
        let ok = |uri: &str| named(&spiffe, &[uri], &[]).unwrap();
        assert_eq!(ok("spiffe://example.org/db/db-1"), "cluster://prod/db-1");
        for other in ["db", "db/", "db/a/b", "web/db-1", "db/a?b", "db/-a"] {
            let refused = named(&spiffe, &[&format!("spiffe://example.org/{other}")], &[]);
            assert!(refused.is_err(), "{other}: {refused:?}");
        }
        assert!(named(&spiffe, &["spiffe://other.org/db/db-1"], &[]).unwrap_err().contains("members are named by"));

        let dns = naming().members("db-*.Example.org").unwrap();
        assert_eq!(named(&dns, &[], &["localhost", "DB-1.example.ORG"]).unwrap(), "cluster://prod/1");
        assert!(named(&dns, &[], &["db-1.a.example.org"]).is_err());
        // A wildcard certificate names no member.
        assert!(named(&dns, &[], &["*.example.org"]).is_err());
        assert!(named(&dns, &["spiffe://example.org/db-1"], &[]).unwrap_err().contains("spiffe://example.org/db-1"));
    }

    #[test]
    fn names_that_say_more_than_one_are_refused() {
        let both = naming().members("*.db.example.org").unwrap().clients("*.apps.example.org").unwrap();
        assert_eq!(
            named(&both, &[], &["a.db.example.org", "a.db.example.org."]).unwrap_or_default(),
            "cluster://prod/a"
        );
        assert_eq!(named(&both, &[], &["a.apps.example.org"]).unwrap(), "cluster://prod/client/a");
        for two in [["a.db.example.org", "b.db.example.org"], ["a.db.example.org", "a.apps.example.org"]] {
            assert!(named(&both, &[], &two).unwrap_err().contains("more than one member"));
        }
        let spiffe = naming().members("spiffe://example.org/db/*").unwrap();
        let two = ["spiffe://example.org/db/a", "https://example.org"];
        assert!(named(&spiffe, &two, &[]).unwrap_err().contains("2 URIs"));
    }

    /// While names change, certificates of either form belong to the same member.
    #[test]
    fn several_patterns_may_lead_to_one_name() {
        let moving = naming().members("*.old.example").unwrap().members("*.new.example").unwrap();
        for names in [&["a.old.example"][..], &["a.new.example"], &["a.old.example", "a.new.example"]] {
            assert_eq!(named(&moving, &[], names).unwrap(), "cluster://prod/a");
        }
    }

    #[test]
    fn patterns_for_clients_leave_members_their_own_names() {
        let clients = naming().clients("*.apps.example.org").unwrap();
        assert_eq!(named(&clients, &["cluster://prod/a"], &[]).unwrap(), "cluster://prod/a");
        assert_eq!(named(&clients, &[], &["a.apps.example.org"]).unwrap(), "cluster://prod/client/a");
        assert!(named(&clients, &["cluster://test/a"], &[]).unwrap_err().contains("is for cluster test"));
        assert!(named(&clients, &[], &["a.db.example.org"]).unwrap_err().contains("*.apps.example.org"));
    }

    #[test]
    fn the_clusters_own_uris_count_where_no_pattern_is() {
        let (any, prod) = (Naming::uris(), naming());
        assert_eq!(named(&any, &["cluster://test/a"], &["a.example"]).unwrap(), "cluster://test/a");
        assert_eq!(named(&prod, &["cluster://prod/client/a"], &[]).unwrap(), "cluster://prod/client/a");
        assert!(
            named(&prod, &["cluster://test/a"], &[]).unwrap_err().contains("is for cluster test, this is cluster prod")
        );
    }

    #[test]
    fn a_rule_of_ones_own_decides_by_whatever_the_certificate_says() {
        let rule = Naming::by("prod".parse().unwrap(), |certificate| match certificate.dns_names.as_slice() {
            [name] => name.replace('.', "-").parse().map(Role::Node).map_err(|e: cluster_types::IdError| e.to_string()),
            names => Err(format!("it has {} DNS names", names.len())),
        });
        assert_eq!(named(&rule, &[], &["a.b.c"]).unwrap(), "cluster://prod/a-b-c");
        assert_eq!(named(&rule, &[], &[]).unwrap_err(), "the certificate names no member: it has 0 DNS names");
    }

    #[test]
    fn a_malformed_or_spoofable_name_pattern_is_rejected() {
        let wrong = |pattern: &str| naming().members(pattern).unwrap_err().to_string();
        assert!(wrong("spiffe://example.org/db").contains("a * must stand for the name"));
        assert!(wrong("*.*.example.org").contains("more than one *"));
        assert!(wrong("spiffe://*/db").contains("after the host"));
        assert!(wrong("spiffe://example.*").contains("after the host"));
        assert!(wrong("*/db").contains("neither a URI"));
    }
}
