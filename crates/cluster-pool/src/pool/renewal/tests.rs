//! Tests of renewal with real files that change under it, in virtual time.
//!
//! Each test starts a [`Site`], overwrites some of its files, and then advances the clock or asks for a check. The
//! times follow from the constants of the parent module: a check every 30 s, another after 1 s if it fails, and a
//! report at the third failure in a row. So a lasting fault is found at 30 s, and reported at 32 s.
//!
//! A `Pki` is a directory with an authority, which issues files into it. The renewal reads only the copies one level
//! above, so a test decides when each new file appears. The texts that the tests match come from `cluster-identity`,
//! apart from that of `RenewalError`.
//!
//! A site's only file of revocations is `revoked`, which has one node name on each line. Signed lists are X.509 CRLs,
//! in PEM or DER, and have files of their own, which `CredentialFiles::with_revocation_list` adds. A `Pki` signs none;
//! other tests make them with `revocation_list` of `outside_tools::openssl`. Every added file must exist. A source
//! returns `PartlyRead` only if one file fails while another revokes something, or if several fail. So a site reaches
//! neither that error nor the verification of lists.

use std::path::Path;

use cluster_identity::{Authority, CredentialFiles, Naming, Pki, Role};
use cluster_transport::RuntimeSpawner;
use tokio::time::Instant;

use super::*;

/// The time of day that certificates are issued and checked at, in seconds since 1970. It does not advance.
const NOW: u64 = 1_795_000_000;

/// Records what was taken into use.
#[derive(Default)]
struct Taken {
    credentials: Mutex<usize>,
    revoked: Mutex<Vec<Revocations>>,
}

impl CredentialsUser for Taken {
    fn reload(&self, _credentials: &Credentials) -> Result<(), ReloadError> {
        *self.credentials.lock() += 1;
        Ok(())
    }

    fn revoke(&self, revoked: Revocations) {
        self.revoked.lock().push(revoked);
    }
}

/// A certificate of `a` in files that are replaced by others, and a record of what is taken into use.
struct Site {
    dir: tempfile::TempDir,
    renewal: Renewal,
    taken: Arc<Taken>,
    began: Instant,
}

/// The certificate and key of node `a`, and the certificate of its authority.
const FILES: [&str; 3] = ["a.crt", "a.key", "ca.crt"];

/// Issues another key and certificate for `a`, by the same authority, and returns the files.
fn issued(from: &Path) -> [Vec<u8>; 3] {
    let pki = Pki::new(from);
    // `issue` would keep an existing key.
    let _ = std::fs::remove_file(from.join("a.key"));
    pki.issue(Role::Node("a".parse().unwrap()), NOW).unwrap();
    FILES.map(|file| std::fs::read(from.join(file)).unwrap())
}

impl Site {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Pki::new(dir.path().join("pki")).init("prod".parse().unwrap(), NOW).unwrap();
        let site = dir.path().to_owned();
        for (file, bytes) in FILES.iter().zip(issued(&site.join("pki"))) {
            std::fs::write(site.join(file), bytes).unwrap();
        }
        let [certificate, key, authorities] = FILES.map(|file| site.join(file));
        let files = CredentialFiles::new(certificate, key, authorities, Naming::uris());
        std::fs::write(site.join("revoked"), "").unwrap();
        let files = files.with_revoked(site.join("revoked"));
        let first = (files.credentials(NOW).await.unwrap(), files.revocations().await.unwrap());
        let taken = Arc::<Taken>::default();
        let user = Arc::clone(&taken) as _;
        let renewal = Renewal::start(Arc::new(files), first, &RuntimeSpawner::current(), || NOW, user);
        Self { dir, renewal, taken, began: Instant::now() }
    }

    fn write(&self, file: &str, bytes: &[u8]) {
        std::fs::write(self.dir.path().join(file), bytes).unwrap();
    }

    /// How often new credentials were taken into use.
    fn taken(&self) -> usize {
        *self.taken.credentials.lock()
    }

    /// Runs the clock until a time after the start, and a little longer for what happens then.
    async fn at(&self, seconds: u64) {
        tokio::time::sleep_until(self.began + Duration::from_millis(seconds * 1_000 + 100)).await;
    }
}

/// While three files are replaced one by one, they do not match. The next check, a second later, finds them
/// complete.
#[tokio::test(start_paused = true)]
async fn files_that_are_replaced_one_by_one_are_no_fault() {
    let site = Site::start().await;
    let [certificate, key, _] = issued(&site.dir.path().join("pki"));
    site.write("a.crt", &certificate);
    site.at(30).await;
    assert_eq!((site.taken(), site.renewal.status()), (0, RenewalStatus::default()));
    site.write("a.key", &key);
    site.at(31).await;
    assert_eq!(site.taken(), 1);
    assert_eq!(site.renewal.status(), RenewalStatus { renewed: 1, ..RenewalStatus::default() });
    // Unchanged credentials are not taken into use again.
    site.at(120).await;
    assert_eq!(site.taken(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_persistent_renewal_error_is_reported_once_and_cleared_when_fixed() {
    let site = Site::start().await;
    let key = std::fs::read(site.dir.path().join("a.key")).unwrap();
    site.write("a.key", b"");
    site.at(31).await;
    assert_eq!(site.renewal.status().last_error, None);
    site.at(32).await;
    let status = site.renewal.status();
    assert!(status.last_error.is_some_and(|why| why.contains("a.key cannot be used") && why.contains("it is empty")));
    site.at(95).await;
    // The failures at 32, 62 and 92 s are counted: after the report, the checks are 30 s apart again.
    assert_eq!((site.renewal.status().failures, site.taken()), (3, 0));
    let told = site.renewal.look_now().await.unwrap_err().to_string();
    assert!(told.contains("the previous ones stay in use") && told.contains("it is empty"), "{told}");
    site.write("a.key", &key);
    assert_eq!(site.renewal.look_now().await, Ok(false));
    assert_eq!(site.renewal.status().last_error, None);
}

/// A fault in credentials does not block revocations, nor the other way round.
#[tokio::test(start_paused = true)]
async fn revocations_and_certificates_are_taken_each_for_itself() {
    let site = Site::start().await;
    let [certificate, key, _] = issued(&site.dir.path().join("pki"));
    site.write("a.crt", &certificate);
    site.write("revoked", b"b\n");
    let told = site.renewal.look_now().await.unwrap_err().to_string();
    assert!(told.contains("the key does not match"), "{told}");
    assert_eq!(*site.taken.revoked.lock(), ["b".parse::<Revocations>().unwrap()]);

    site.write("a.key", &key);
    site.write("revoked", b"no name\n");
    let told = site.renewal.look_now().await.unwrap_err().to_string();
    assert!(told.contains("line 1"), "{told}");
    assert_eq!((site.taken(), site.taken.revoked.lock().len()), (1, 1));
    // A missing file does not clear the revocations.
    std::fs::remove_file(site.dir.path().join("revoked")).unwrap();
    assert!(site.renewal.look_now().await.is_err());
    assert_eq!(site.taken.revoked.lock().len(), 1);
}

/// A pipe can be read only once. A second check must not take its emptiness for a list that revokes nothing.
#[cfg(target_os = "linux")]
#[test]
fn a_pipe_keeps_its_revocations() {
    use std::io::Write;
    use std::os::fd::AsRawFd;

    let (pipe, mut writer) = std::io::pipe().unwrap();
    writer.write_all(b"b\n").unwrap();
    drop(writer);
    // Only the revocations are read, so the directory need not exist. Clones of a `Pki` share what a pipe has said.
    let pki = Pki::new("nowhere").with_revoked(format!("/dev/fd/{}", pipe.as_raw_fd()));
    for reader in [pki.clone(), pki] {
        assert_eq!(reader.revocations().unwrap(), "b".parse().unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn it_ends_when_it_is_dropped() {
    let site = Site::start().await;
    let (weak, tasks) = (Arc::downgrade(&site.taken), site.renewal.tasks.clone());
    drop(site);
    tasks.close();
    tasks.wait().await;
    assert!(weak.upgrade().is_none());
}

#[test]
fn short_lives_are_looked_at_more_often() {
    let authority = Authority::generate("prod".parse().unwrap(), NOW).unwrap();
    let looks = [10, 60, 360, 86_400].map(|seconds| {
        let validity = Validity::lasting(NOW, Duration::from_secs(seconds));
        let credentials: Credentials = authority.issue(&"a".parse().unwrap(), validity).unwrap();
        period(credentials.validity()).as_millis()
    });
    // `lasting` also makes each valid for as long before `NOW`, so a 24th of the span is a twelfth of these seconds.
    assert_eq!(looks, [1_000, 5_000, 30_000, 30_000]);
}
