//! Directories of keys used with other tools: requests that others sign, and requests of others that are signed here.

use std::time::Duration;

use cluster_identity::{CertificateReport, Naming, Pki, Role};
use outside_tools::openssl::{BOTH_USAGES, Openssl};
use outside_tools::skip_without;

use crate::node::unix_s;

const DAY: Duration = Duration::from_secs(86_400);

/// The key stays where it was made. The request contains the names that the patterns match.
#[test]
fn a_certificate_request_can_be_signed_by_an_external_authority() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("ca", "ec:P-256");
    let naming = Naming::of("prod".parse().unwrap()).members("*.db.example.org").unwrap();
    let pki = Pki::new(files.dir()).named_by(naming);
    let a = || Role::Node("a".parse().unwrap());
    assert_eq!(pki.request(a()).unwrap(), files.path("a.csr"));
    // `openssl` checks the request's signature, and copies the requested names.
    files.run("req -in a.csr -verify -noout");
    files.run("req -in a.csr -noout -text -out a.text");
    let asked = String::from_utf8(files.read("a.text")).unwrap();
    assert!(asked.contains("DNS:a.db.example.org"), "{asked}");
    files.write("a.ext", format!("subjectAltName=DNS:a.db.example.org\n{BOTH_USAGES}\n"));
    files.run("x509 -req -in a.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 5 -extfile a.ext -out a.crt");
    let credentials = pki.load(a()).unwrap();
    credentials.check(unix_s()).unwrap();
    assert_eq!(credentials.identity().uri(), "cluster://prod/a");
}

/// Covers each kind of key. The certificate is for the identity in the request, or for the one that the signer gives.
#[test]
fn requests_of_others_are_signed_here() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    let pki = Pki::new(files.path("pki"));
    pki.init("prod".parse().unwrap(), unix_s()).unwrap();
    let request = |name: &str, kind: &str, more: &str| {
        files.key(name, kind);
        files.run(&format!("req -new -key {name}.key -subj /CN={name} {more} -out {name}.csr"));
        files.path(&format!("{name}.csr"))
    };
    for (name, kind) in [("a", "ec:P-256"), ("b", "ec:P-384"), ("c", "rsa:2048"), ("d", "ed25519")] {
        let asked = request(name, kind, &format!("-addext subjectAltName=URI:cluster://prod/{name}"));
        let (identity, certificate) = pki.sign(&asked, None, unix_s(), DAY).unwrap();
        assert_eq!(identity.uri(), format!("cluster://prod/{name}"));
        std::fs::copy(files.path(&format!("{name}.key")), files.path(&format!("pki/{name}.key"))).unwrap();
        pki.load(identity.role).unwrap().check(unix_s()).unwrap();
        assert_eq!(certificate, files.path(&format!("pki/{name}.crt")));
    }
    let nobodys = request("e", "ec:P-256", "");
    let refused = |file: &std::path::Path| pki.sign(file, None, unix_s(), DAY).unwrap_err().to_string();
    assert!(refused(&nobodys).contains("specify who it is for"));
    let client = Role::Client("loader".parse().unwrap());
    let (identity, _) = pki.sign(&nobodys, Some(client), unix_s(), DAY).unwrap();
    assert_eq!(identity.uri(), "cluster://prod/client/loader");
    let foreign = request("f", "ec:P-256", "-addext subjectAltName=URI:cluster://test/f");
    assert!(refused(&foreign).contains("it is for cluster://test/f, and this authority is for prod"));
    // A request with another node's key: the signature does not match.
    files.run("req -in a.csr -outform DER -out stolen.csr");
    let mut stolen = files.read("stolen.csr");
    *stolen.last_mut().unwrap() ^= 1;
    files.write("stolen.csr", stolen);
    assert!(refused(&files.path("stolen.csr")).contains("it is not signed by its own key"));
    assert!(refused(&files.path("a.key")).contains("it holds a private key and no certificate request"));
}

/// Each fault is reported for the certificate that has it.
#[test]
fn a_directory_says_what_is_in_it() {
    skip_without!(OPENSSL);
    let (files, now) = (Openssl::new(), unix_s());
    let pki = Pki::new(files.path("pki"));
    pki.init("prod".parse().unwrap(), now).unwrap();
    for name in ["good", "gone", "other-key"] {
        pki.issue(Role::Node(name.parse().unwrap()), now).unwrap();
    }
    pki.issue_for(Role::Node("over".parse().unwrap()), now, Duration::from_secs(60)).unwrap();
    pki.issue(Role::Client("loader".parse().unwrap()), now).unwrap();
    pki.revoke(&Role::Node("gone".parse().unwrap())).unwrap();
    std::fs::copy(files.path("pki/good.key"), files.path("pki/other-key.key")).unwrap();
    let said: Vec<(String, Option<String>)> =
        pki.report(now + 100).unwrap().into_iter().map(|report| (report.names.join(" "), report.problem)).collect();
    let problem = |name: &str| {
        let found = said.iter().find(|(names, _)| names == name).unwrap_or_else(|| panic!("{name} is not in {said:?}"));
        found.1.as_deref()
    };
    assert_eq!(said.len(), 6);
    for good in ["cluster://prod", "cluster://prod/good", "cluster://prod/client/loader"] {
        assert_eq!(problem(good), None);
    }
    assert_eq!(problem("cluster://prod/gone"), Some("it is revoked"));
    assert_eq!(problem("cluster://prod/over"), Some("it has expired: renew it"));
    assert!(problem("cluster://prod/other-key").is_some_and(|why| why.contains("the key does not match")));

    let shown = CertificateReport::of_file(&files.path("pki/good.crt"), now).unwrap().swap_remove(0).to_string();
    assert!(shown.contains("issuer  CN=prod cluster authority") && shown.contains("365 days left"), "{shown}");
    // The fingerprint is the one that other tools print.
    files.run("x509 -in pki/good.crt -noout -fingerprint -sha256 -out fingerprint");
    let printed = String::from_utf8(files.read("fingerprint")).unwrap();
    let digits = printed.split_once('=').unwrap().1.trim().replace(':', "").to_lowercase();
    assert!(shown.contains(&digits), "{shown}");
}
