//! The directory with a cluster's keys, shared by any number of agents, which may all start at once.
//!
//! It contains `ca.crt`, `ca.key` (only where certificates are issued), and for each node `NAME.crt`, `NAME.key` and
//! `NAME.secret`; the files of clients are in `clients`. Each file is written beside its destination and then moved
//! there. Keys and secrets are hard-linked into place, which fails if the file exists, so the second process uses the
//! first one's file. There is no lock file that a killed process could leave behind, and the next command completes
//! what an interrupted one began.

mod report;
mod request;
mod revoked;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_types::{ClusterName, NodeId};
use rcgen::{KeyPair, PKCS_ED25519};
use rustls::pki_types::CertificateDer;

pub use report::CertificateReport;

use super::authority::{Authority, NODE_LIFETIME};
use super::error::RESERVED;
use super::facts::CertificateFacts;
use super::files::{Access, file_error, place, place_new, read, remove_abandoned};
use super::{
    Credentials, CredentialsError, Identity, Naming, NodeSecret, PkiError, Role, Validity, cluster_of_authority,
    encoded,
};

/// The directory of the clients' files. Node names cannot contain a `/`, so it clashes with none of their files.
const CLIENTS: &str = "clients";

/// A directory of keys and certificates.
#[derive(Debug, Clone)]
pub struct Pki {
    dir: PathBuf,
    naming: Naming,
    /// Revocation lists outside the directory.
    lists: Vec<PathBuf>,
    revoked: Vec<PathBuf>,
}

impl Pki {
    /// The directory at `dir`, which need not exist yet.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), naming: Naming::uris(), lists: Vec::new(), revoked: Vec::new() }
    }

    /// Uses certificates signed by another authority, with names of its own. Then the cluster's name is not taken from
    /// the authority's certificate.
    #[must_use]
    pub fn named_by(self, naming: Naming) -> Self {
        Self { naming, ..self }
    }

    /// Creates an authority for a cluster, and the directory if it does not exist. If an earlier call was interrupted
    /// before it wrote the certificate, this one completes the authority.
    ///
    /// # Errors
    /// [`PkiError::AuthorityExists`] if the directory already contains one, or the directory cannot be written.
    pub fn init(&self, cluster: ClusterName, unix_s: u64) -> Result<(), PkiError> {
        fs::create_dir_all(&self.dir).map_err(|e| file_error(&self.dir, e))?;
        remove_abandoned(&self.dir);
        let exists = || PkiError::AuthorityExists { dir: self.dir.clone() };
        if self.authority_path("crt").exists() {
            return Err(exists());
        }
        let path = self.authority_path("key");
        let authority = Authority::with_key(cluster, self.key_at(&path)?, unix_s)?;
        let made =
            place_new(&self.authority_path("crt"), pem_of(authority.certificate()).as_bytes(), Access::Everybody)?;
        if made { Ok(()) } else { Err(exists()) }
    }

    /// The cluster of this directory: that of its authority, unless its certificates are [named
    /// differently](Self::named_by).
    ///
    /// # Errors
    /// [`PkiError::NoAuthority`], or a file is damaged.
    pub fn cluster(&self) -> Result<ClusterName, PkiError> {
        let authorities = self.authorities()?;
        match (self.naming.cluster(), authorities.first()) {
            (Some(cluster), _) => Ok(cluster.clone()),
            (None, Some(authority)) => cluster_of_authority(authority)
                .map_err(|source| PkiError::unusable(&self.authority_path("crt"), &source)),
            (None, None) => Err(PkiError::NoAuthority { dir: self.dir.clone() }),
        }
    }

    /// Creates the key, certificate and secret of a node or client. An existing key is kept and gets a new certificate,
    /// with the lifetime of the previous one, or a year. If another process does the same at this moment, both end up
    /// with one key.
    ///
    /// # Errors
    /// There is no authority or no authority key, or a file cannot be read or written.
    pub fn issue(&self, holder: impl Into<Role>, unix_s: u64) -> Result<(), PkiError> {
        let holder = holder.into();
        let lifetime = self.lifetime_of(&holder);
        self.issue_for(holder, unix_s, lifetime.unwrap_or(NODE_LIFETIME))
    }

    /// Like [`issue`](Self::issue), with the given lifetime.
    ///
    /// # Errors
    /// The same as those of `issue`.
    pub fn issue_for(&self, holder: impl Into<Role>, unix_s: u64, lifetime: Duration) -> Result<(), PkiError> {
        let holder = holder.into();
        check_name(&holder)?;
        let authority = self.authority(&holder)?;
        let path = |extension| self.path(&holder, extension);
        if matches!(holder, Role::Client(_)) {
            let clients = self.dir.join(CLIENTS);
            fs::create_dir_all(&clients).map_err(|e| file_error(&clients, e))?;
        }
        remove_abandoned(&self.dir);
        let key = self.key_at(&path("key"))?;
        let identity = Identity { cluster: authority.cluster().clone(), role: holder.clone() };
        let certificate = authority.sign(&identity, &key, Validity::lasting(unix_s, lifetime))?;
        place(&path("crt"), pem_of(&certificate).as_bytes(), Access::Everybody)?;
        NodeSecret::kept_in(&path("secret")).map(drop)
    }

    /// The authority that signs in this directory.
    fn authority(&self, for_whom: &Role) -> Result<Authority, PkiError> {
        let certificates = self.authorities()?;
        let path = self.authority_path("key");
        let key = match read(&path) {
            Err(error) if error.is_not_found() => {
                let (Role::Node(name) | Role::Client(name)) = for_whom;
                return Err(PkiError::CannotIssue { dir: self.dir.clone(), name: name.clone() });
            }
            other => other?,
        };
        Authority::from_parts(&certificates, &String::from_utf8_lossy(&key))
    }

    /// Loads credentials. If the authority's key is available, issues missing files, and renews a certificate that has
    /// less than a third of its lifetime left or that no peer would accept. If the renewal fails, the existing
    /// certificate is used.
    ///
    /// # Errors
    /// There is no authority or no way to issue what is missing, a file is damaged or belongs to another identity, or
    /// peers would refuse the certificate for a reason other than its validity period.
    pub fn load_or_issue(&self, holder: impl Into<Role>, unix_s: u64) -> Result<Credentials, PkiError> {
        let (credentials, obstacle) = self.load_or_try_to_issue(&holder.into(), unix_s)?;
        if let Some(error) = obstacle {
            tracing::warn!(%error, "no new certificate can be made: the one that is there is used");
        }
        Ok(credentials)
    }

    /// Like `load_or_issue`; also returns why a new certificate could not be issued, if so.
    pub(super) fn load_or_try_to_issue(
        &self,
        holder: &Role,
        unix_s: u64,
    ) -> Result<(Credentials, Option<PkiError>), PkiError> {
        check_name(holder)?;
        self.authorities()?;
        let is_complete = ["crt", "key"].iter().all(|extension| self.path(holder, extension).exists());
        let wants_another = self.authority_path("key").exists() && !self.is_fresh(holder, unix_s);
        let issued = if !is_complete || wants_another { self.issue(holder.clone(), unix_s) } else { Ok(()) };
        let obstacle = match issued {
            Err(error) if !is_complete => return Err(error),
            other => other.err(),
        };
        let credentials = self.load(holder.clone())?.checked_but_for_time(unix_s);
        Ok((credentials.map_err(|e| PkiError::unusable(&self.path(holder, "crt"), &e))?, obstacle))
    }

    /// Whether no new certificate is needed. A certificate for another identity is not replaced.
    fn is_fresh(&self, holder: &Role, unix_s: u64) -> bool {
        match self.credentials(holder) {
            Ok(credentials) => credentials.check(unix_s).is_ok() && !credentials.validity().is_late(unix_s),
            Err(error) => matches!(error, PkiError::OtherIdentity { .. }),
        }
    }

    /// The lifetime with which the existing certificate was issued.
    fn lifetime_of(&self, holder: &Role) -> Option<Duration> {
        let chain = encoded::certificates(&read(&self.path(holder, "crt")).ok()?).ok()?;
        Some(CertificateFacts::of(chain.first()?).ok()?.validity.lifetime())
    }

    /// The path of a certificate, whether or not it exists.
    #[must_use]
    pub fn certificate_path(&self, holder: impl Into<Role>) -> PathBuf {
        self.path(&holder.into(), "crt")
    }

    /// Checks that [`load_or_issue`](Self::load_or_issue) would return credentials that are valid at `unix_s`, assuming
    /// that the directory is writable. Writes nothing.
    ///
    /// # Errors
    /// The files cannot be used, and new ones cannot be issued here.
    pub fn check_or_issuable(&self, holder: impl Into<Role>, unix_s: u64) -> Result<(), PkiError> {
        let holder = holder.into();
        check_name(&holder)?;
        let existing = |extension| Some(self.path(&holder, extension)).filter(|path| path.exists());
        existing("secret").map(|path| NodeSecret::kept_in(&path)).transpose()?;
        let issuable = self.authority(&holder).and_then(|_| existing("key").map(|path| self.key_at(&path)).transpose());
        let is_complete = existing("crt").and(existing("key")).is_some();
        if is_complete && (issuable.is_err() || self.is_fresh(&holder, unix_s)) {
            return self.check(holder, unix_s);
        }
        issuable.map(drop)
    }

    /// Checks that credentials can be used at `unix_s`. Writes nothing.
    ///
    /// # Errors
    /// The same as those of [`load`](Self::load), or why no peer would accept the credentials.
    pub fn check(&self, holder: impl Into<Role>, unix_s: u64) -> Result<(), PkiError> {
        let holder = holder.into();
        let checked = self.credentials(&holder)?.check(unix_s);
        checked.map_err(|e| PkiError::unusable(&self.path(&holder, "crt"), &e))
    }

    /// Loads credentials as they are. Writes nothing, except that a missing node secret is created if the directory is
    /// writable.
    ///
    /// # Errors
    /// There is no authority, or files are missing, damaged or belong to another identity.
    pub fn load(&self, holder: impl Into<Role>) -> Result<Credentials, PkiError> {
        let holder = holder.into();
        let credentials = self.credentials(&holder)?;
        Ok(credentials.with_secret(NodeSecret::kept_in_or_new(&self.path(&holder, "secret"))?))
    }

    fn credentials(&self, holder: &Role) -> Result<Credentials, PkiError> {
        check_name(holder)?;
        let wanted = Identity { cluster: self.cluster()?, role: holder.clone() };
        let [certificate_path, key_path] = ["crt", "key"].map(|extension| self.path(holder, extension));
        let unusable = |path: &Path| {
            let path = path.to_owned();
            move |e: encoded::EncodingError| PkiError::unusable(&path, &e)
        };
        let chain = encoded::certificates(&read(&certificate_path)?).map_err(unusable(&certificate_path))?;
        let key = encoded::private_key(&read(&key_path)?).map_err(unusable(&key_path))?;
        let credentials = Credentials::from_der(chain, key, self.authorities()?, self.naming.clone());
        let credentials = credentials.map_err(|e| match e {
            CredentialsError::Identity { .. } => PkiError::unusable(&certificate_path, &e),
            _ => PkiError::unusable(&key_path, &e),
        })?;
        if *credentials.identity() != wanted {
            let (found, wanted) = (Box::new(credentials.identity().clone()), Box::new(wanted));
            return Err(PkiError::OtherIdentity { path: certificate_path, found, wanted });
        }
        Ok(credentials)
    }

    fn path(&self, holder: &Role, extension: &str) -> PathBuf {
        match holder {
            Role::Node(name) => self.dir.join(format!("{name}.{extension}")),
            Role::Client(name) => self.dir.join(CLIENTS).join(format!("{name}.{extension}")),
        }
    }

    fn authority_path(&self, extension: &str) -> PathBuf {
        self.dir.join(format!("{RESERVED}.{extension}"))
    }

    /// All certificates in the file: while an authority is being replaced, the new one follows the old one.
    fn authorities(&self) -> Result<Vec<CertificateDer<'static>>, PkiError> {
        let path = self.authority_path("crt");
        match read(&path) {
            Err(error) if error.is_not_found() => Err(PkiError::NoAuthority { dir: self.dir.clone() }),
            other => encoded::certificates(&other?).map_err(|e| PkiError::unusable(&path, &e)),
        }
    }

    /// The key in a file, created if there is none.
    fn key_at(&self, path: &Path) -> Result<KeyPair, PkiError> {
        if !path.exists() {
            let fresh = KeyPair::generate_for(&PKCS_ED25519).map_err(PkiError::issue)?;
            place_new(path, fresh.serialize_pem().as_bytes(), Access::Owner)?;
        }
        let unusable = |reason: String| PkiError::Unusable { path: path.to_owned(), reason };
        let key = encoded::private_key(&read(path)?).map_err(|e| unusable(e.to_string()))?;
        KeyPair::try_from(&key).map_err(|e| unusable(e.to_string()))
    }
}

/// Compares without case, as some file systems do.
fn check_name(holder: &Role) -> Result<(), PkiError> {
    match holder {
        Role::Node(name) if name.as_str().eq_ignore_ascii_case(RESERVED) => Err(PkiError::ReservedName),
        _ => Ok(()),
    }
}

impl From<&NodeId> for Role {
    fn from(name: &NodeId) -> Self {
        Self::Node(name.clone())
    }
}

fn pem_of(certificate: &CertificateDer<'_>) -> String {
    let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new("CERTIFICATE", certificate.to_vec()), lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const NOW: u64 = 1_795_000_000;

    fn node(name: &str) -> NodeId {
        name.parse().unwrap()
    }

    fn fresh() -> (tempfile::TempDir, Pki) {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::new(dir.path().join("pki"));
        pki.init("prod".parse().unwrap(), NOW).unwrap();
        (dir, pki)
    }

    #[test]
    fn init_makes_the_directory_and_refuses_only_where_an_authority_stands() {
        let (dir, pki) = fresh();
        let before = fs::read(dir.path().join("pki/ca.crt")).unwrap();
        let again = pki.init("other".parse().unwrap(), NOW).unwrap_err();
        assert!(matches!(again, PkiError::AuthorityExists { .. }));
        assert_eq!(fs::read(dir.path().join("pki/ca.crt")).unwrap(), before);
        let elsewhere = dir.path().join("used");
        fs::create_dir(&elsewhere).unwrap();
        fs::write(elsewhere.join("notes.txt"), "mine").unwrap();
        Pki::new(&elsewhere).init("prod".parse().unwrap(), NOW).unwrap();
        assert_eq!(Pki::new(&elsewhere).cluster().unwrap().as_str(), "prod");
    }

    #[test]
    fn issued_files_are_private_and_carry_the_identity() {
        let (dir, pki) = fresh();
        let credentials = pki.load_or_issue(&node("a"), NOW).unwrap();
        assert_eq!(credentials.identity().uri(), "cluster://prod/a");
        for secret in ["ca.key", "a.key", "a.secret"] {
            let mode = fs::metadata(dir.path().join("pki").join(secret)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{secret}");
        }
        let names: Vec<_> = fs::read_dir(dir.path().join("pki")).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert!(names.iter().all(|n| !n.to_string_lossy().contains("tmp")), "{names:?}");
    }

    #[test]
    fn no_node_takes_the_place_of_the_authority() {
        let (dir, pki) = fresh();
        let files = || ["ca.crt", "ca.key"].map(|f| fs::read(dir.path().join("pki").join(f)).unwrap());
        let before = files();
        for name in ["ca", "CA"] {
            assert!(matches!(pki.load_or_issue(&node(name), NOW), Err(PkiError::ReservedName)));
            assert!(matches!(pki.issue(&node(name), NOW), Err(PkiError::ReservedName)));
        }
        assert_eq!(files(), before);
    }

    #[test]
    fn a_second_start_reuses_key_and_secret() {
        let (dir, pki) = fresh();
        pki.load_or_issue(&node("a"), NOW).unwrap();
        let files = || ["a.key", "a.secret"].map(|f| fs::read(dir.path().join("pki").join(f)).unwrap());
        let before = files();
        pki.issue(&node("a"), NOW + 5).unwrap();
        pki.load_or_issue(&node("a"), NOW + 9).unwrap();
        assert_eq!(files(), before);
    }

    #[test]
    fn a_certificate_about_to_expire_is_renewed_where_the_authority_is() {
        let (dir, pki) = fresh();
        pki.load_or_issue(&node("a"), NOW).unwrap();
        let certificate = || fs::read(dir.path().join("pki/a.crt")).unwrap();
        let first = certificate();
        pki.load_or_issue(&node("a"), NOW + 243 * 86_400).unwrap();
        assert_eq!(certificate(), first, "more than a third of the year is left");
        pki.load_or_issue(&node("a"), NOW + 244 * 86_400).unwrap();
        let renewed = certificate();
        assert_ne!(renewed, first, "less than a third is left");
        // Renewed with the lifetime of the previous one.
        pki.issue_for(&node("a"), NOW, Duration::from_secs(60)).unwrap();
        pki.load_or_issue(&node("a"), NOW + 41).unwrap();
        let validity = pki.load(&node("a")).unwrap().validity();
        assert_eq!(validity, Validity { from_unix_s: NOW - 19, until_unix_s: NOW + 101 });
    }

    #[test]
    fn many_starts_at_once_end_with_one_key() {
        let (_dir, pki) = fresh();
        let loaded: Vec<Credentials> = std::thread::scope(|scope| {
            let starts: Vec<_> = (0..8).map(|_| scope.spawn(|| pki.load_or_issue(&node("a"), NOW))).collect();
            starts.into_iter().map(|s| s.join().unwrap().unwrap()).collect()
        });
        let secrets: Vec<_> = loaded.iter().map(|c| c.secret().derive("test")).collect();
        assert!(secrets.windows(2).all(|w| w[0] == w[1]));
        pki.load_or_issue(&node("a"), NOW).expect("key and certificate still fit");
    }

    #[test]
    fn what_is_missing_or_damaged_is_named() {
        let (dir, pki) = fresh();
        let empty = Pki::new(dir.path().join("nothing")).load_or_issue(&node("a"), NOW).unwrap_err();
        assert!(matches!(empty, PkiError::NoAuthority { .. }), "{empty}");
        pki.load_or_issue(&node("a"), NOW).unwrap();
        let pki_dir = dir.path().join("pki");
        fs::rename(pki_dir.join("ca.key"), dir.path().join("away")).unwrap();
        pki.load_or_issue(&node("a"), NOW).expect("an issued node needs no authority's key");
        let cannot = pki.load_or_issue(&node("b"), NOW).unwrap_err();
        assert!(matches!(cannot, PkiError::CannotIssue { .. }), "{cannot}");
        fs::write(pki_dir.join("a.secret"), "zz").unwrap();
        assert!(pki.load_or_issue(&node("a"), NOW).unwrap_err().to_string().contains("64 hexadecimal digits"));
        fs::copy(pki_dir.join("a.crt"), pki_dir.join("b.crt")).unwrap();
        fs::copy(pki_dir.join("a.key"), pki_dir.join("b.key")).unwrap();
        let foreign = pki.load_or_issue(&node("b"), NOW).unwrap_err().to_string();
        assert!(foreign.contains("is a certificate for cluster://prod/a, not for cluster://prod/b"), "{foreign}");
    }

    /// Wherever a command was interrupted, the next one completes its work, and no existing file is lost.
    #[test]
    fn a_command_that_was_cut_short_is_completed_by_the_next() {
        let (dir, pki) = fresh();
        pki.issue(&node("a"), NOW).unwrap();
        let whole = dir.path().join("pki");
        // In the order in which they are written.
        for written in 0..=5 {
            let cut = Pki::new(dir.path().join(format!("cut-{written}")));
            fs::create_dir(&cut.dir).unwrap();
            for file in &["ca.key", "ca.crt", "a.key", "a.crt", "a.secret"][..written] {
                fs::copy(whole.join(file), cut.dir.join(file)).unwrap();
            }
            fs::write(cut.dir.join("a.tmp-0011223344556677"), "half").unwrap();
            if written < 2 {
                cut.init("prod".parse().unwrap(), NOW).unwrap();
            }
            let credentials = cut.load_or_issue(&node("a"), NOW).unwrap();
            credentials.check(NOW).unwrap();
            for file in &["ca.key", "ca.crt", "a.key", "a.crt", "a.secret"][..written] {
                assert_eq!(
                    fs::read(whole.join(file)).unwrap(),
                    fs::read(cut.dir.join(file)).unwrap(),
                    "{written}: {file}"
                );
            }
        }
    }

    #[test]
    fn clients_have_files_of_their_own() {
        let (_dir, pki) = fresh();
        let client = Role::Client("a".parse().unwrap());
        pki.issue(&node("a"), NOW).unwrap();
        pki.issue(client.clone(), NOW).unwrap();
        assert_eq!(pki.load(client).unwrap().identity().uri(), "cluster://prod/client/a");
        assert_eq!(pki.load(&node("a")).unwrap().identity().uri(), "cluster://prod/a");
        // A client named `ca` does not touch the authority's files.
        pki.issue(Role::Client("ca".parse().unwrap()), NOW).unwrap();
        assert_eq!(pki.cluster().unwrap().as_str(), "prod");
    }

    /// For directories mounted read-only, and for checks that must change nothing.
    /// Each file of a node is missing, damaged or another node's, with and without the authority's key, before and
    /// after the certificate has expired.
    #[test]
    fn a_check_foretells_whether_a_start_succeeds() {
        let harms: [fn(&Path); 4] = [
            |_| {},
            |file| fs::remove_file(file).unwrap(),
            |file| fs::write(file, "damaged").unwrap(),
            |file| fs::rename(file.with_file_name("b").with_extension(file.extension().unwrap()), file).unwrap(),
        ];
        let later = NOW + 400 * 86_400;
        for (can_issue, now) in [(true, NOW), (true, later), (false, NOW), (false, later)] {
            for (file, harm) in
                ["a.crt", "a.key", "a.secret"].into_iter().flat_map(|file| (0..4).map(move |n| (file, n)))
            {
                let (_dir, pki) = fresh();
                ["a", "b"].into_iter().for_each(|name| pki.issue(&node(name), NOW).unwrap());
                harms[harm](&pki.dir.join(file));
                if !can_issue {
                    fs::remove_file(pki.dir.join("ca.key")).unwrap();
                }
                let contents =
                    || Vec::from_iter(fs::read_dir(&pki.dir).unwrap().map(|e| fs::read(e.unwrap().path()).unwrap()));
                let before = contents();
                let foretold = pki.check_or_issuable(&node("a"), now);
                assert!(contents() == before, "a check writes nothing");
                let starts = pki.load_or_issue(&node("a"), now).is_ok_and(|credentials| credentials.check(now).is_ok());
                assert_eq!(foretold.is_ok(), starts, "{file}, harm {harm}, {can_issue}, {now}: {foretold:?}");
            }
        }
    }

    #[test]
    fn whoever_only_looks_writes_nothing() {
        let (dir, pki) = fresh();
        pki.issue(&node("a"), NOW).unwrap();
        fs::remove_file(dir.path().join("pki/a.secret")).unwrap();
        let files = || fs::read_dir(dir.path().join("pki")).unwrap().count();
        let before = files();
        pki.check(&node("a"), NOW).unwrap();
        assert!(pki.report(NOW).unwrap().iter().all(|report| report.problem.is_none()));
        assert_eq!(files(), before);
    }
}
