//! A directory of keys: issuing, renewing, and recovering from damage.

use super::*;
use crate::credentials::CredentialsInternals;
use crate::secret::NodeSecretInternals;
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
fn errors_name_the_missing_or_damaged_pki_file() {
    let (dir, pki) = fresh();
    let empty = Pki::new(dir.path().join("nothing")).load_or_issue(&node("a"), NOW).unwrap_err();
    assert!(matches!(empty, PkiError::NoAuthority { .. }), "{empty}");
    pki.load_or_issue(&node("a"), NOW).unwrap();
    let pki_dir = dir.path().join("pki");
    fs::rename(pki_dir.join("ca.key"), dir.path().join("away")).unwrap();
    pki.load_or_issue(&node("a"), NOW).expect("an issued node needs no authority's key");
    let cannot = pki.load_or_issue(&node("b"), NOW).unwrap_err();
    assert!(matches!(cannot, PkiError::CannotIssue { .. }), "{cannot}");
    let renewal = pki.issue(&node("a"), NOW).unwrap_err().to_string();
    assert!(renewal.contains("no ca.key") && !renewal.contains("no certificate"), "{renewal}");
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
            assert_eq!(fs::read(whole.join(file)).unwrap(), fs::read(cut.dir.join(file)).unwrap(), "{written}: {file}");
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
        for (file, harm) in ["a.crt", "a.key", "a.secret"].into_iter().flat_map(|file| (0..4).map(move |n| (file, n))) {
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
fn checking_and_reporting_write_no_files() {
    let (dir, pki) = fresh();
    pki.issue(&node("a"), NOW).unwrap();
    fs::remove_file(dir.path().join("pki/a.secret")).unwrap();
    let files = || fs::read_dir(dir.path().join("pki")).unwrap().count();
    let before = files();
    pki.check(&node("a"), NOW).unwrap();
    assert!(pki.report(NOW).unwrap().iter().all(|report| report.problem.is_none()));
    assert_eq!(files(), before);
}

/// While an authority is being replaced, both have the same name, and both are trusted.
#[test]
fn only_the_holders_of_an_ending_authority_are_warned() {
    const DAY_S: u64 = 86_400;
    let end = NOW + 3_650 * DAY_S;
    let [old, new] = [NOW, end].map(|made| Authority::generate("prod".parse().unwrap(), made).unwrap());
    let is_warned = |signer: &Authority, other: &Authority, unix_s| {
        let credentials = signer.issue(&node("a"), Validity::days(unix_s, 1)).unwrap();
        credentials.trusting(other.certificate().clone()).authority_warning(unix_s).is_some()
    };
    let times = [end - 31 * DAY_S, end - 29 * DAY_S, end + DAY_S];
    assert_eq!(times.map(|unix_s| is_warned(&old, &new, unix_s)), [false, true, true]);
    assert_eq!(times.map(|unix_s| is_warned(&new, &old, unix_s)), [false; 3]);
}
