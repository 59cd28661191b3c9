//! Certificates of other authorities, made with `openssl`: members accept each other with them, and a peer that is
//! refused is told why.

use std::sync::Arc;

use cluster_identity::{Credentials, CredentialsError, Naming, Revocations, default_provider};
use cluster_pool::pool::DialTarget;
use cluster_pool::transport::{CertificateFault, LinkClass};
use outside_tools::openssl::{BOTH_USAGES, Openssl};
use outside_tools::skip_without;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};

use crate::node::{Node, echo, unix_s};
use crate::warnings::Warnings;

fn spiffe() -> Naming {
    Naming::of("prod".parse().unwrap()).members("spiffe://example.org/db/*").unwrap()
}

fn dns() -> Naming {
    Naming::of("prod".parse().unwrap()).members("*.db.example.org").unwrap()
}

/// The credentials of a member from files, with `between` as its intermediate certificates.
fn credentials(files: &Openssl, name: &str, between: &[&str], trusted: &str, naming: Naming) -> Credentials {
    let own = format!("{name}.crt");
    let chain: Vec<&str> = std::iter::once(own.as_str()).chain(between.iter().copied()).collect();
    let (key, trusted) = (files.read(&format!("{name}.key")), files.read(trusted));
    let credentials = Credentials::from_pem(&files.joined(&chain), &key, &trusted, naming).unwrap();
    credentials.check(unix_s()).unwrap();
    credentials
}

/// Two members connect in both directions, and each knows the other by the name in its certificate.
async fn they_link(a: &Credentials, b: &Credentials) {
    let [a, b] = [a, b].map(Node::fresh);
    for (from, to) in [(&a, &b), (&b, &a)] {
        let lease = from.data(to).await;
        assert_eq!(lease.link().remote_identity().as_node(), Some(&to.name));
        assert_eq!(echo(lease.link(), b"well?").await, b"well?");
    }
}

/// Covers each kind of key for a root, its intermediate authority and members, and each way to name members.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn members_of_anybodys_authority_link() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    for (at, [root, intermediate, member]) in [
        ["ec:P-256", "ec:P-256", "ec:P-256"],
        ["ec:P-384", "ec:P-256", "ed25519"],
        ["rsa:2048", "ec:P-384", "rsa:2048"],
        ["ed25519", "rsa:2048", "ec:P-384"],
    ]
    .into_iter()
    .enumerate()
    {
        files.root("root", root);
        files.intermediate("between", "root", intermediate, "");
        let (alternative, naming) = match at % 2 {
            0 => ("URI:spiffe://example.org/db/", spiffe()),
            _ => ("DNS:localhost,DNS:", dns()),
        };
        let suffix = if at % 2 == 0 { "" } else { ".db.example.org" };
        files.member("a", "between", member, &format!("{alternative}a{suffix}"));
        files.member("b", "root", member, &format!("{alternative}b{suffix}"));
        let a = credentials(&files, "a", &["between.crt"], "root.crt", naming.clone());
        let b = credentials(&files, "b", &[], "root.crt", naming);
        they_link(&a, &b).await;
    }
}

/// What these authorities add to certificates by default, besides the name and the usages.
const FORMS: [(&str, &str, &str, &str); 4] = [
    (
        "SPIRE",
        "URI:spiffe://example.org/db/",
        "",
        "basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature,keyEncipherment,keyAgreement\nsubjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid",
    ),
    // These certificates have no subject, so their names are critical.
    (
        "cert-manager",
        "critical,DNS:",
        ".db.example.org",
        "basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature,keyEncipherment",
    ),
    (
        "Vault",
        "DNS:",
        ".db.example.org",
        "keyUsage=critical,digitalSignature,keyEncipherment,keyAgreement\nauthorityInfoAccess=caIssuers;URI:http://vault/v1/pki/ca\n\
         crlDistributionPoints=URI:http://vault/v1/pki/crl",
    ),
    // Has an extension that names the provisioner.
    (
        "step-ca",
        "DNS:",
        ".db.example.org",
        "keyUsage=critical,digitalSignature\n1.3.6.1.4.1.37476.9000.64.1=DER:30:07:02:01:01:04:00:04:00",
    ),
];

#[tokio::test]
async fn certificates_in_the_forms_of_well_known_authorities_are_accepted() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.intermediate("between", "root", "ec:P-256", "subjectAltName=URI:spiffe://example.org");
    for (authority, before, after, more) in FORMS {
        let naming = if authority == "SPIRE" { spiffe() } else { dns() };
        for name in ["a", "b"] {
            files.key(name, "ec:P-256");
            let names = format!("subjectAltName={before}{name}{after}");
            let subject = if authority == "cert-manager" { "/" } else { "/O=example" };
            files.certificate_for(subject, name, "between", &format!("{names}\n{BOTH_USAGES}\n{more}"), 1);
        }
        let [a, b] = ["a", "b"].map(|name| credentials(&files, name, &["between.crt"], "root.crt", naming.clone()));
        they_link(&a, &b).await;
        // Its revocation list applies, wherever the certificate says that the list is published.
        let (a, mut b) = (Node::fresh(&a), Node::fresh(&b));
        a.pool.revoke(Revocations::none().with_lists(&files.revocation_list("between", &["b"])).unwrap());
        refuses(&Warnings::listen(), &a, &mut b, CertificateFault::Revoked).await;
    }
}

/// If an intermediate authority itself is trusted, the root is not needed, and members of the root's other authorities
/// are refused.
#[tokio::test]
async fn an_intermediate_authority_can_be_the_one_that_is_trusted() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    for between in ["ours", "theirs"] {
        files.intermediate(between, "root", "ec:P-256", "");
    }
    for (name, by) in [("a", "ours"), ("b", "ours"), ("c", "theirs")] {
        files.member(name, by, "ec:P-256", &format!("URI:cluster://prod/{name}"));
    }
    let [a, b] = ["a", "b"].map(|name| credentials(&files, name, &[], "ours.crt", Naming::uris()));
    they_link(&a, &b).await;
    let c = credentials(&files, "c", &["theirs.crt"], "root.crt", Naming::uris());
    refused_by(&a, &c, CertificateFault::OtherAuthority).await;
}

/// A stranger dials a member, which refuses it; both sides say why.
async fn refused_by(member: &Credentials, stranger: &Credentials, fault: CertificateFault) {
    let said = Warnings::listen();
    // The stranger trusts the member, so it is the member that refuses.
    let stranger = member.authorities().iter().fold(stranger.clone(), |all, more| all.trusting(more.clone()));
    let (member, mut stranger) = (Node::fresh(member), Node::fresh(&stranger));
    refuses(&said, &member, &mut stranger, fault).await;
}

async fn refuses(said: &Warnings, member: &Node, stranger: &mut Node, fault: CertificateFault) {
    stranger.pool.dial_control(DialTarget { addr: member.addr, node: None });
    let dialler = stranger.dialled().await.expect_err("a stranger must not get in");
    assert!(dialler.contains(&format!("the peer refused this node's certificate: it {fault}")), "{dialler}");
    let dialled = said.why_rejected(stranger.addr).await;
    assert!(dialled.contains(&format!("the peer's certificate {fault}")), "{dialled}");
    assert!(member.pool.is_empty(LinkClass::Control));
}

/// Files as they occur in practice: the chain in reverse order, Windows line endings, a byte order mark, the output of
/// `openssl x509 -text`, DER.
#[tokio::test]
async fn files_are_read_as_they_come() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.intermediate("between", "root", "ec:P-256", "");
    files.member("a", "between", "ec:P-256", "URI:cluster://prod/a");
    files.run("x509 -in a.crt -text -out text.crt");
    files.run("x509 -in root.crt -outform DER -out root.der");
    files.run("pkey -in a.key -outform DER -out a.der");
    // The older key formats: SEC 1, with the curve in a section of its own, and PKCS #1.
    files.run("ec -in a.key -out sec1.key");
    files.run("ecparam -name prime256v1 -out curve");
    let lines = |text: Vec<u8>| String::from_utf8(text).unwrap().replace('\n', "\r\n").into_bytes();
    let (chain, key, root) = (files.joined(&["a.crt", "between.crt"]), files.read("a.key"), files.read("root.crt"));
    let reads = |chain: &[u8], key: &[u8], root: &[u8]| {
        let credentials = Credentials::from_pem(chain, key, root, Naming::uris()).unwrap();
        credentials.check(unix_s()).unwrap();
        assert_eq!(credentials.identity().uri(), "cluster://prod/a");
    };
    reads(&chain, &key, &root);
    reads(&files.joined(&["root.crt", "between.crt", "a.crt"]), &key, &root);
    reads(&lines(chain.clone()), &lines(key.clone()), &lines(root.clone()));
    reads(&[b"\xef\xbb\xbf", &chain[..]].concat(), &key, &[b"\xef\xbb\xbf", &root[..]].concat());
    reads(&files.joined(&["text.crt", "between.crt"]), &key, &root);
    reads(&chain, &files.read("a.der"), &files.read("root.der"));
    reads(&chain, &files.joined(&["curve", "sec1.key"]), &root);
    files.member("r", "root", "rsa:2048", "URI:cluster://prod/r");
    files.run("rsa -in r.key -traditional -out pkcs1.key");
    assert!(Credentials::from_pem(&files.read("r.crt"), &files.read("pkcs1.key"), &root, Naming::uris()).is_ok());
}

fn words(error: &CredentialsError) -> String {
    let source = std::error::Error::source(error).map(|source| format!(": {source}")).unwrap_or_default();
    format!("{error}{source}")
}

/// Each error names the fault and says what to do about it.
#[test]
fn files_that_are_of_no_use_say_why() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.member("a", "root", "ec:P-256", "URI:cluster://prod/a");
    files.key("other", "ec:P-256");
    files.run("pkey -in a.key -aes256 -passout pass:secret -out locked.key");
    files.run("ec -in a.key -aes256 -passout pass:secret -out old.key");
    let (certificate, key, root) = (files.read("a.crt"), files.read("a.key"), files.read("root.crt"));
    let says = |chain: &[u8], key: &[u8], root: &[u8], expected: &str| {
        let error = Credentials::from_pem(chain, key, root, Naming::uris()).expect_err(expected);
        assert!(words(&error).contains(expected), "{}", words(&error));
    };
    says(&certificate, &files.read("other.key"), &root, "the key does not match the certificate");
    says(&certificate, &files.read("locked.key"), &root, "protected by a password");
    says(&certificate, &files.read("old.key"), &root, "protected by a password");
    says(b"", &key, &root, "the certificate cannot be read: it is empty");
    says(&certificate, b"\n", &root, "the key cannot be read: it is empty");
    says(&certificate, &key, b"", "the authorities' certificates cannot be read: it is empty");
    says(&key, &certificate, &root, "it holds a private key and no certificate");
    says(&certificate, &certificate, &root, "are the key and certificate files the wrong way round?");
    says(&files.read("a.csr"), &key, &root, "it holds a certificate request and no certificate");
    says(&certificate[..certificate.len() / 2], &key, &root, "it is truncated");
    says(b"a certificate", &key, &root, "no line that begins with -----BEGIN");
    let wide: Vec<u8> = certificate.iter().flat_map(|byte| [*byte, 0]).collect();
    says(&[b"\xff\xfe", &wide[..wide.len() - 1]].concat(), &key, &root, "UTF-16");
    says(&root, &files.read("root.key"), &root, "the certificate carries no cluster:// URI");
}

/// Certificates that can be read, but that every peer would refuse.
#[test]
fn certificates_that_nobody_accepts_say_why() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    for root in ["root", "other"] {
        files.root(root, "ec:P-256");
    }
    let name = "subjectAltName=URI:cluster://prod/a";
    files.key("a", "ec:P-256");
    let says = |by: &str, extensions: &str, trusted: &str, later_s: i64, expected: &str| {
        files.certificate("a", by, &format!("{name}\n{extensions}"), 10);
        let (chain, key) = (files.read("a.crt"), files.read("a.key"));
        let credentials = Credentials::from_pem(&chain, &key, &files.read(trusted), Naming::uris()).unwrap();
        let checked = credentials.check(unix_s().checked_add_signed(later_s).unwrap());
        let error = checked.expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    };
    says("root", BOTH_USAGES, "root.crt", 11 * 86_400, "renew it");
    says("root", BOTH_USAGES, "root.crt", -86_400, "one of the clocks is wrong");
    says("root", BOTH_USAGES, "other.crt", 0, "add CN=root to the authorities");
    says("root", "extendedKeyUsage=serverAuth", "root.crt", 0, "not for clients (clientAuth)");
    says("root", "extendedKeyUsage=clientAuth", "root.crt", 0, "not for servers (serverAuth)");
    files.intermediate("narrow", "root", "ec:P-256", "nameConstraints=critical,permitted;URI:other.example");
    says("narrow", BOTH_USAGES, "narrow.crt", 0, "name constraints");
}

/// An authority's own revocation list applies on both sides of a dial.
#[tokio::test]
async fn the_lists_of_authorities_count() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    for name in ["a", "stolen", "good"] {
        files.member(name, "root", "ec:P-256", &format!("URI:cluster://prod/{name}"));
    }
    let list = files.revocation_list("root", &["stolen"]);
    let [a, stolen, good] =
        ["a", "stolen", "good"].map(|name| Node::fresh(&credentials(&files, name, &[], "root.crt", Naming::uris())));
    let mut stolen = stolen;
    let revoked = Revocations::none().with_lists(&list).unwrap();
    assert_eq!(revoked.outdated(unix_s()), [] as [String; 0]);
    let late = revoked.outdated(unix_s() + 8 * 86_400);
    assert!(late[0].starts_with("the next revocation list of CN=root was due on "), "{late:?}");
    a.pool.revoke(revoked);
    let said = Warnings::listen();
    refuses(&said, &a, &mut stolen, CertificateFault::Revoked).await;
    assert_eq!(echo(good.data(&a).await.link(), b"well?").await, b"well?");
    let wrong = Revocations::none().with_lists(&files.read("a.crt")).unwrap_err();
    assert!(wrong.contains("it holds a certificate and no revocation list"), "{wrong}");
}

/// An authority has a new key under its old name. Its two lists, and those of others, are in one directory, and each
/// applies only to its own certificates.
#[tokio::test]
async fn lists_of_authorities_that_share_a_name_shut_out_nobody_else() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    let by = |key: &str| {
        files.key(key, "ec:P-256");
        files.run(&format!("req -x509 -new -key {key}.key -subj /CN=authority -days 9 -out {key}.crt"));
    };
    by("old");
    by("new");
    let mut lists = Vec::new();
    for (name, by) in [("a", "new"), ("b", "old"), ("c", "old"), ("d", "new")] {
        files.member(name, by, "ec:P-256", &format!("URI:cluster://prod/{name}"));
        // First a list that revokes nothing, then one of the same authority that does.
        if name > "b" {
            lists.extend([files.revocation_list(by, &[]), files.revocation_list(by, &[name])]);
        }
    }
    files.write("both.crt", files.joined(&["old.crt", "new.crt"]));
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| credentials(&files, name, &[], "both.crt", Naming::uris()));
    let (a, b) = (Node::fresh(&a), Node::fresh(&b));
    for node in [&a, &b] {
        let all = lists.iter().try_fold(Revocations::none(), |all, list| all.with_lists(list)).unwrap();
        node.pool.revoke(all);
    }
    assert_eq!(echo(a.data(&b).await.link(), b"well?").await, b"well?");
    for stolen in [c, d] {
        let mut stolen = Node::fresh(&stolen);
        stolen.pool.dial_control(DialTarget { addr: a.addr, node: None });
        let told = stolen.dialled().await.expect_err("a stolen one must not get in");
        assert!(told.contains(&format!("it {}", CertificateFault::Revoked)), "{}: {told}", stolen.name);
    }
}

/// A node may trust a file that also contains its own certificate. Its own key must not be able to sign for others.
#[test]
fn a_nodes_own_certificate_is_no_authority() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.member("a", "root", "ec:P-256", "URI:cluster://prod/a");
    files.member("b", "root", "ec:P-256", "URI:cluster://prod/b");
    let one = files.joined(&["a.key", "a.crt", "root.crt", "b.crt"]);
    let credentials = Credentials::from_pem(&one, &one, &one, Naming::uris()).unwrap();
    assert_eq!(credentials.authorities(), [CertificateDer::from_pem_slice(&files.read("root.crt")).unwrap()]);
    let alone = Credentials::from_pem(&one, &one, &files.read("a.crt"), Naming::uris()).unwrap_err();
    assert!(words(&alone).contains("is it the node's own?"), "{}", words(&alone));
}

/// A key that signs but cannot be read, as in hardware. It does not even reveal its public key.
#[derive(Debug)]
struct InHardware(Arc<dyn SigningKey>);

impl SigningKey for InHardware {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        self.0.choose_scheme(offered)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.0.algorithm()
    }
}

#[tokio::test]
async fn a_key_need_not_leave_its_hardware() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.member("a", "root", "ec:P-256", "URI:cluster://prod/a");
    files.member("b", "root", "ec:P-256", "URI:cluster://prod/b");
    let provider = default_provider();
    let key = PrivateKeyDer::from_pem_slice(&files.read("a.key")).unwrap();
    let key = Arc::new(InHardware(provider.key_provider.load_private_key(key).unwrap()));
    let read = |file: &str| CertificateDer::from_pem_slice(&files.read(file)).unwrap();
    let certified = CertifiedKey::new(vec![read("a.crt")], key);
    let a = Credentials::from_rustls(certified, vec![read("root.crt")], Naming::uris(), provider).unwrap();
    they_link(&a, &credentials(&files, "b", &[], "root.crt", Naming::uris())).await;
}

/// Members' signatures travel in datagrams.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_key_that_is_too_long_for_gossip_is_refused() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    files.root("root", "ec:P-256");
    files.member("a", "root", "rsa:5120", "URI:cluster://prod/a");
    let refused =
        Credentials::from_pem(&files.read("a.crt"), &files.read("a.key"), &files.read("root.crt"), Naming::uris());
    assert!(words(&refused.unwrap_err()).contains("RSA of 2048 to 4096 bits"));
}
