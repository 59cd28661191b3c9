//! Revocation fails closed: whatever form a list or a certificate has, the revoked stay out, or the operator is told.

use cluster_identity::internal::Signatures;
use cluster_identity::{Credentials, Fingerprint, Naming, Pki, Revocations};
use cluster_pool::pool::DialTarget;
use outside_tools::openssl::{BOTH_USAGES, Openssl};
use outside_tools::skip_without;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_cert::der::asn1::{Any, BitString, UintRef};
use x509_cert::der::{Decode, Encode};

use crate::node::{Node, unix_s};

/// The authority `ca` with the members `a` and `b`.
fn site(kind: &str) -> Openssl {
    let files = Openssl::new();
    files.root("ca", kind);
    ["a", "b"].iter().for_each(|name| files.member(name, "ca", "ec:P-256", &format!("URI:cluster://prod/{name}")));
    files
}

fn credentials(files: &Openssl, chain: &[&str], key: &str) -> Credentials {
    Credentials::from_pem(&files.joined(chain), &files.read(key), &files.read("ca.crt"), Naming::uris()).unwrap()
}

fn der(files: &Openssl, file: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(&files.read(file)).unwrap()
}

/// Whether `a` accepts a chain with the key of `b`. A refusal must be one for revocation.
async fn gets_in(files: &Openssl, chain: &[&str], revoked: &Revocations) -> bool {
    let a = Node::fresh(&credentials(files, &["a.crt"], "a.key"));
    a.pool.revoke(revoked.clone());
    let mut b = Node::fresh(&credentials(files, chain, "b.key"));
    b.pool.dial_control(DialTarget { addr: a.addr, node: None });
    b.dialled().await.inspect_err(|why| assert!(why.contains("revoked"), "{why}")).is_ok()
}

/// The list that was made last, again with other options.
fn list_again(files: &Openssl, options: &str) -> Revocations {
    files.run(&format!("ca -config ca.cnf -cert ca.crt -keyfile ca.key -gencrl -crldays 7 {options} -out list.crl"));
    Revocations::none().with_lists(&files.read("list.crl")).unwrap()
}

#[tokio::test]
async fn a_list_with_an_unsupported_signature_is_reported_and_still_keeps_out() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    files.revocation_list("ca", &["b"]);
    let a = credentials(&files, &["a.crt"], "a.key");
    list_again(&files, "-md sha384").check(&a).unwrap();
    let error = list_again(&files, "-md sha1").check(&a).unwrap_err().to_string();
    assert!(error.contains("CN=ca cannot be verified: its signature algorithm is not supported"), "{error}");
    for digest in ["sha1", "sha512"] {
        assert!(!gets_in(&files, &["b.crt"], &list_again(&files, &format!("-md {digest}"))).await, "{digest}");
    }
}

#[tokio::test]
async fn a_list_counts_whatever_scope_it_gives_itself() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    let extensions =
        format!("subjectAltName=URI:cluster://prod/b\n{BOTH_USAGES}\ncrlDistributionPoints=URI:http://one/");
    files.certificate("b", "ca", &extensions, 1);
    files.revocation_list("ca", &["b"]);
    let scope = "[scope]\nissuingDistributionPoint=critical,@point\n[point]\nfullname=URI:http://other/\n";
    files.write("ca.cnf", [&files.read("ca.cnf"), scope.as_bytes()].concat());
    assert!(!gets_in(&files, &["b.crt"], &list_again(&files, "-crlexts scope")).await);
}

#[test]
fn a_list_needs_a_signer_that_leads_to_a_trusted_authority() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    files.intermediate("between", "ca", "ec:P-256", "");
    files.member("c", "between", "ec:P-256", "URI:cluster://prod/c");
    let (a, c) = (credentials(&files, &["a.crt"], "a.key"), credentials(&files, &["c.crt", "between.crt"], "c.key"));
    let check = |list: &[u8], by| Revocations::none().with_lists(list).unwrap().check(by).map_err(|e| e.to_string());
    let list = files.revocation_list("between", &[]);
    assert_eq!(check(&list, &c), Ok(()));
    assert!(check(&list, &a).unwrap_err().contains("add its certificate to the list's file"));
    assert_eq!(check(&[list, files.read("between.crt")].concat(), &a), Ok(()));
    // Another authority of the same name, which brings its own certificate.
    let other = site("ec:P-256");
    let list = [other.revocation_list("ca", &[]), other.read("ca.crt")].concat();
    assert!(check(&list, &a).unwrap_err().contains("another authority of that name has signed it"));
}

#[tokio::test]
async fn every_list_of_a_file_is_read_or_the_file_is_refused() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    let (empty, with_b) = (files.revocation_list("ca", &[]), files.revocation_list("ca", &["b"]));
    let joined = |parts: &[&[u8]]| Revocations::none().with_lists(&parts.concat());
    for both in [joined(&[empty.trim_ascii_end(), &with_b]), joined(&[&empty, b"\xef\xbb\xbf", &with_b])] {
        assert!(!gets_in(&files, &["b.crt"], &both.unwrap()).await);
    }
    files.run("crl -in list.crl -outform DER -out list.der");
    let (binary, wide) = (files.read("list.der"), Vec::from_iter(with_b.iter().flat_map(|byte| [*byte, 0])));
    let relabelled = String::from_utf8(with_b).unwrap().replace("X509 CRL", "CRL").into_bytes();
    for (first, second, why) in [
        (&empty, &binary, "binary data"),
        (&binary, &binary, "other data follows it"),
        (&binary, &empty, "other data follows it"),
        (&empty, &wide, "in another encoding"),
        (&wide, &empty, "UTF-16"),
        (&empty, &relabelled, "unknown label"),
    ] {
        let error = joined(&[first, second]).unwrap_err();
        assert!(error.contains(why), "{why}: {error}");
    }
}

/// Writes the certificate of `b` with (r, n - s) in place of its signature (r, s). openssl tells n.
fn write_twin(files: &Openssl, curve: &str) {
    files.run(&format!("ecparam -name {curve} -param_enc explicit -text -noout -out curve"));
    let text = String::from_utf8(files.read("curve")).unwrap();
    let digits = text.split("Order:").nth(1).unwrap().split("Cofactor").next().unwrap();
    let mut number: Vec<i32> = digits.split(':').map(|pair| i32::from_str_radix(pair.trim(), 16).unwrap()).collect();
    let mut parts = Vec::<Any>::from_der(&der(files, "b.crt")).unwrap();
    let signature: BitString = parts[2].decode_as().unwrap();
    let [r, s] = Vec::<UintRef<'_>>::from_der(signature.raw_bytes()).unwrap()[..] else { panic!("not ECDSA") };
    number.iter_mut().rev().zip(s.as_bytes().iter().rev()).for_each(|(digit, less)| *digit -= i32::from(*less));
    for at in (1..number.len()).rev() {
        number[at - 1] += number[at].div_euclid(256);
    }
    let bytes: Vec<u8> = number.iter().map(|digit| digit.rem_euclid(256) as u8).collect();
    let twin = BitString::from_bytes(&[r, UintRef::new(&bytes).unwrap()].to_der().unwrap()).unwrap();
    parts[2] = Any::encode_from(&twin).unwrap();
    files.write("twin.crt", parts.to_der().unwrap());
}

#[tokio::test]
async fn a_revoked_certificate_stays_out_with_the_twin_of_its_signature() {
    skip_without!(OPENSSL);
    for curve in ["P-256", "P-384"] {
        let files = site(&format!("ec:{curve}"));
        write_twin(&files, curve);
        let [own, other] = ["b.crt", "a.crt"].map(|file| format!("sha256:{}", Fingerprint::of(&der(&files, file))));
        assert!(gets_in(&files, &["twin.crt"], &other.parse().unwrap()).await, "the twin is a valid certificate");
        assert!(!gets_in(&files, &["twin.crt"], &own.parse().unwrap()).await, "{curve}");
        // Nor do its signed statements count.
        let judge = Signatures::new(&credentials(&files, &["a.crt"], "a.key")).unwrap();
        let twin = credentials(&files, &["twin.crt"], "b.key").certificate_chain();
        assert!(judge.learn(&twin, unix_s()));
        judge.revoke(own.parse::<Revocations>().unwrap().into());
        assert!(!judge.learn(&twin, unix_s()));
    }
}

#[tokio::test]
async fn a_revoked_key_stays_out_with_any_certificate() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    files.run("pkey -in b.key -pubout -outform DER -out b.pub");
    files.run("dgst -sha256 -r -out b.sum b.pub");
    let digits = String::from_utf8(files.read("b.sum")[..64].to_vec()).unwrap();
    assert_eq!(Fingerprint::of_key(&der(&files, "b.crt")).unwrap().to_string(), digits);
    let revoked = format!("key-sha256:{digits}").parse().unwrap();
    files.certificate("b", "ca", &format!("subjectAltName=URI:cluster://prod/c\n{BOTH_USAGES}"), 1);
    assert!(!gets_in(&files, &["b.crt"], &revoked).await);
    files.member("b", "ca", "ec:P-256", "URI:cluster://prod/b");
    assert!(gets_in(&files, &["b.crt"], &revoked).await, "with a new key");
}

#[tokio::test]
async fn a_revoked_intermediate_authority_takes_its_members_along() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    files.intermediate("between", "ca", "ec:P-256", "");
    files.member("b", "between", "ec:P-256", "URI:cluster://prod/b");
    let by_fingerprint = Revocations::none().with_certificate(Fingerprint::of(&der(&files, "between.crt")));
    let by_list = Revocations::none().with_lists(&files.revocation_list("ca", &["between"])).unwrap();
    assert!(gets_in(&files, &["b.crt", "between.crt"], &Revocations::none()).await);
    for revoked in [by_fingerprint, by_list] {
        assert!(!gets_in(&files, &["b.crt", "between.crt"], &revoked).await, "{revoked:?}");
    }
}

#[test]
fn a_report_knows_every_kind_of_revocation() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    let b = der(&files, "b.crt");
    let pki = Pki::new(files.dir()).named_by(Naming::of("prod".parse().unwrap()));
    let revoked = || {
        let reports = pki.report(unix_s()).unwrap().into_iter();
        Vec::from_iter(reports.filter(|one| one.problem.as_deref() == Some("it is revoked")).flat_map(|one| one.names))
    };
    for entry in [Fingerprint::of(&b).to_string(), format!("key-sha256:{}", Fingerprint::of_key(&b).unwrap())] {
        files.write("revoked", entry);
        assert_eq!(revoked(), ["cluster://prod/b"]);
    }
    files.write("revoked", "");
    files.write("ca.crl", files.revocation_list("ca", &["a"]));
    assert_eq!(revoked(), ["cluster://prod/a"]);
    files.write("ca.crl", site("ec:P-256").revocation_list("ca", &[]));
    assert!(pki.report(unix_s()).unwrap_err().to_string().contains("ca.crl cannot be used"));
}

#[test]
fn a_name_is_added_to_a_list_that_windows_has_saved() {
    let files = Openssl::new();
    files.write("revoked", b"\xff\xfea\0\r\0\n\0");
    let pki = Pki::new(files.dir());
    assert!(pki.revoke(&cluster_identity::Role::Node("b".parse().unwrap())).unwrap());
    assert_eq!(pki.revocations().unwrap().in_words(), ["node a", "node b"]);
}

#[tokio::test]
async fn a_verified_list_covers_every_key_of_its_name_and_a_member_signs_none() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    files.key("new", "ec:P-256");
    files.run("req -x509 -new -key new.key -subj /CN=ca -days 9 -out new.crt");
    let both = files.joined(&["ca.crt", "new.crt"]);
    let a = Credentials::from_pem(&files.read("a.crt"), &files.read("a.key"), &both, Naming::uris()).unwrap();
    let by_new_key = Revocations::none().with_lists(&files.revocation_list("new", &["b"])).unwrap();
    by_new_key.check(&a).unwrap();
    assert!(!gets_in(&files, &["b.crt"], &by_new_key).await);

    files.key("member", "ec:P-256");
    files.certificate_for("/CN=ca", "member", "ca", "basicConstraints=CA:FALSE", 1);
    let list = [files.revocation_list("member", &["b"]), files.read("member.crt")].concat();
    let by_member = Revocations::none().with_lists(&list).unwrap();
    assert!(by_member.check(&a).unwrap_err().to_string().contains("cannot be verified"));
    assert!(gets_in(&files, &["b.crt"], &by_member).await);
}

#[tokio::test]
async fn a_revoked_trusted_authority_takes_its_members_along() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    let revoked = Revocations::none().with_certificate(Fingerprint::of(&der(&files, "ca.crt")));
    assert!(!gets_in(&files, &["b.crt"], &revoked).await);
}

#[test]
fn the_remedy_for_a_list_in_der_of_an_intermediate_authority_works() {
    skip_without!(OPENSSL);
    let files = site("ec:P-256");
    files.intermediate("between", "ca", "ec:P-256", "");
    files.revocation_list("between", &[]);
    files.run("crl -in list.crl -outform DER -out list.der");
    let a = credentials(&files, &["a.crt"], "a.key");
    let check = |parts: &[&str]| Revocations::none().with_lists(&files.joined(parts)).unwrap().check(&a);
    assert!(check(&["list.der"]).unwrap_err().to_string().contains("`openssl crl -inform DER -in FILE`"));
    files.run("crl -inform DER -in list.der -out list.pem");
    check(&["between.crt", "list.pem"]).unwrap();
}
