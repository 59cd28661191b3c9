//! No part of a key leaves its file, however the file is mangled and whatever it is mistaken for.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Debug;
use std::net::TcpListener;
use std::sync::LazyLock;

use cluster_manager::discovery::{Discovery, FileDiscovery};
use cluster_manager::internal::StateFile;
use cluster_manager::pool::Role;
use cluster_manager::pool::identity::{CertificateReport, CredentialFiles, Naming, NodeSecret, Revocations};
use cluster_manager::{Authority, Credentials, Pki};
use outside_tools::openssl::Openssl;
use outside_tools::skip_without;
use proptest::prelude::*;
use rustix::process::Signal;

use crate::admin::get;
use crate::agent::{Site, cluster, cluster_command, new_token, text};
use crate::saved::eventually;

/// A key with its certificate and authority, and every eight bytes of it in the forms that Rust prints.
struct Key {
    pem: String,
    der: Vec<u8>,
    certificate: Vec<u8>,
    authority: Vec<u8>,
    pieces: Vec<Vec<u8>>,
}

static KEYS: LazyLock<[Key; 3]> = LazyLock::new(|| ["ed25519", "ec:P-256", "rsa:2048"].map(Key::new));

/// Every eight characters of the base64 in a key file.
fn base64_pieces(pem: &str) -> Vec<Vec<u8>> {
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    body.as_bytes().windows(8).map(Vec::from).collect()
}

impl Key {
    fn new(kind: &str) -> Self {
        let files = Openssl::new();
        files.root("ca", "ed25519");
        files.member("a", "ca", kind, "URI:cluster://prod/a");
        files.run("pkey -in a.key -outform DER -out key.der");
        files.run("x509 -in a.crt -outform DER -out a.der");
        let (pem, der, public) = (text(&files.read("a.key")), files.read("key.der"), files.read("a.der"));
        let mut pieces = base64_pieces(&pem);
        let numbers = |bytes: &[u8]| format!("{bytes:?}").trim_matches(['[', ']']).into();
        pieces.extend(pieces.iter().map(|piece| numbers(piece)).collect::<Vec<_>>());
        // What the certificate holds as well is public.
        for bytes in der.windows(8).filter(|bytes| !public.windows(8).any(|known| known == *bytes)) {
            let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            pieces.extend([bytes.to_vec(), numbers(bytes), digits.into_bytes()]);
        }
        pieces.sort();
        Self { pem, der, certificate: files.read("a.crt"), authority: files.read("ca.crt"), pieces }
    }
}

/// `pieces` are sorted.
#[track_caller]
fn assert_silent(pieces: &[Vec<u8>], output: &str) {
    for rest in (0..output.len()).map(|at| &output.as_bytes()[at..]) {
        let before = pieces[..pieces.partition_point(|piece| **piece <= *rest)].last();
        assert!(!before.is_some_and(|piece| rest.starts_with(piece)), "a part of the key is in: {output}");
    }
}

/// What people, shells and templates do to a key.
fn mangle(pem: String, (how, at): (u8, usize)) -> String {
    let lines = || pem.lines();
    let at = at % (pem.len() + 1);
    let (head, tail) = pem.split_at_checked(at).unwrap_or((&pem, ""));
    match how {
        0 => pem.replace('\n', "\\n"),
        1 => pem.replace('\n', " "),
        2 => pem.replace('\n', ""),
        3 => pem.replace('\n', "\r"),
        4 => format!("{pem:?}"),
        5 => format!("key = {pem:?}"),
        6 => format!("{{\"version\": {pem:?}}}"),
        7 => lines().map(|line| format!("  {line}\n")).collect(),
        8 => lines().filter(|line| !line.starts_with('-')).map(|line| format!("{line}\n")).collect(),
        9 => pem.replacen("-----\n", "", 1),
        10 => pem.replacen('\n', "\nComment ", 1).replacen("\n-", "\n\n-", 1),
        11 => pem.replace("PRIVATE KEY", ["CERTIFICATE", "X509 CRL", "CERTIFICATE REQUEST"][at % 3]),
        12 => head.to_owned(),
        13 => format!("{head}{}{tail}", ["\n", "-----", "\u{feff}", "\0", "#", "ü"][at % 6]),
        _ => format!("\u{feff}{pem}"),
    }
}

fn mangled() -> impl Strategy<Value = (usize, Vec<u8>)> {
    let steps = prop::collection::vec((0..15u8, any::<usize>()), 0..4);
    (0..3usize, steps, 0..8u8, any::<usize>()).prop_map(|(key, steps, form, at)| {
        let (pem, der) = (steps.into_iter().fold(KEYS[key].pem.clone(), mangle), &KEYS[key].der);
        let bytes = match form {
            0 => pem.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            1 => der[..der.len() - at % 4].to_vec(),
            _ => pem.into_bytes(),
        };
        (key, bytes)
    })
}

/// All that a caller can print of a result.
fn printed<T: Debug, E: Error>(result: &Result<T, E>) -> String {
    let causes = std::iter::successors(result.as_ref().err().map(|e| e as &dyn Error), |e| (*e).source());
    causes.fold(format!("{result:?}"), |all, cause| format!("{all}\n{cause}"))
}

/// Gives the bytes to every function of the libraries that reads a file.
fn through_the_libraries(key: &Key, bytes: &[u8]) -> Vec<String> {
    let (files, now) = (Openssl::new(), std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs());
    ["mangled", "a.key", "ca.key", "state"].iter().for_each(|file| files.write(file, bytes));
    files.write("a.crt", &key.certificate);
    files.write("ca.crt", &key.authority);
    let (path, pki) =
        (files.path("mangled"), Pki::new(files.dir()).named_by(Naming::of("prod".parse().expect("a name"))));
    let (a, as_text, pem) = (Role::Node("a".parse().expect("a name")), text(bytes), key.pem.as_bytes());
    let by_path =
        |key: &std::path::Path| CredentialFiles::new(files.path("a.crt"), key, files.path("ca.crt"), Naming::uris());
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let state = StateFile::new(files.path("state"), "prod".parse().expect("a name"), "a".parse().expect("a name"));
    let mut said = vec![
        printed(&Credentials::from_pem(&key.certificate, bytes, &key.authority, Naming::uris())),
        printed(&Credentials::from_pem(bytes, pem, &key.authority, Naming::uris())),
        printed(&Credentials::from_pem(&key.certificate, pem, bytes, Naming::uris())),
        printed(&Authority::from_parts(&[], &as_text)),
        printed(&by_path(&path).check(now)),
        printed(&pki.check(a.clone(), now)),
        printed(&pki.check_or_issuable(a, now)),
        printed(&pki.issue(Role::Node("b".parse().expect("a name")), now)),
        printed(&pki.report(now)),
        printed(&pki.sign(&path, None, now, std::time::Duration::from_secs(60))),
        printed(&CertificateReport::of_file(&path, now)),
        printed(&NodeSecret::kept_in(&path)),
        printed(&Revocations::none().with_entries_in(&path)),
        printed(&Revocations::none().with_lists_in(&path)),
        printed(&runtime.block_on(FileDiscovery::new(&path).find())),
        printed(&state.load()),
    ];
    if as_text.starts_with("-----BEGIN PRIVATE KEY-----") {
        said.push(printed(&by_path(as_text.as_ref()).check(now)));
    }
    said
}

#[test]
fn no_library_repeats_eight_bytes_of_a_mangled_key() {
    skip_without!(OPENSSL);
    let config = ProptestConfig::with_cases(128);
    proptest!(config, |((key, bytes) in mangled())| {
        through_the_libraries(&KEYS[key], &bytes).iter().for_each(|said| assert_silent(&KEYS[key].pieces, said));
    });
}

#[test]
fn no_command_repeats_eight_bytes_of_a_mangled_key() {
    skip_without!(OPENSSL);
    let config = ProptestConfig { max_shrink_iters: 8, ..ProptestConfig::with_cases(16) };
    proptest!(config, |((key, bytes) in mangled())| {
        let (files, key) = (Openssl::new(), &KEYS[key]);
        files.write("mangled", bytes);
        files.write("a.crt", &key.certificate);
        files.write("ca.crt", &key.authority);
        files.write("key.toml", "cert = 'a.crt'\nkey = 'mangled'\nca = 'ca.crt'");
        files.write("revoked.toml", "revoked = 'mangled'");
        files.write("crl.toml", "crl = ['mangled']");
        for args in ["mangled", "key.toml", "revoked.toml", "crl.toml"].map(|file| ["config", "check", file]) {
            let output = cluster_command().args(args).current_dir(files.dir()).output().expect("it runs");
            assert_silent(&key.pieces, &(text(&output.stdout) + &text(&output.stderr)));
        }
    });
}

/// A line of base64 may be a valid name, and a node's secret looks like a fingerprint.
#[test]
fn what_passes_for_a_revoked_name_is_not_repeated() {
    skip_without!(OPENSSL);
    let (key, secret) = (&KEYS[0], "0123456789abcdef".repeat(4));
    let line: String = key.pem.lines().nth(1).expect("a body").chars().filter(char::is_ascii_alphanumeric).collect();
    for part in [line[..8].to_owned(), format!("{}\n{}", &line[..30], &line[30..]), secret.clone()] {
        for said in through_the_libraries(key, part.as_bytes()) {
            assert_silent(&key.pieces, &said);
            assert!(!said.contains(&secret[..8]), "{said}");
        }
    }
}

#[test]
fn a_key_in_place_of_the_name_of_its_file_is_not_repeated() {
    skip_without!(OPENSSL);
    let key = &KEYS[0];
    let agent = ["agent", "--bind", "127.0.0.1:0", "--name", "a"];
    for (variable, more) in [
        ("CLUSTER_KEY", &["--cert", "/dev/null", "--ca", "/dev/null"][..]),
        ("CLUSTER_KEY", &["--help"]),
        ("CLUSTER_PKI", &[]),
        ("CLUSTER_CONFIG", &[]),
        ("CLUSTER_JOIN", &[]),
        ("OTHER", &["--key", &key.pem]),
    ] {
        let output = cluster_command().args(agent).args(more).env(variable, &key.pem).output().expect("it runs");
        let said = text(&output.stdout) + &text(&output.stderr);
        assert!(said.contains("not shown") || more == ["--help"], "{variable}: {said}");
        assert_silent(&key.pieces, &said);
    }
}

#[test]
fn a_value_that_is_shortened_within_a_token_shows_nothing_of_it() {
    let token = new_token();
    for before in 180..190 {
        let said = text(&cluster(&["agent", "--name", &format!("{} {token}", "x".repeat(before))]).stderr);
        assert!(said.contains("bytes long") && !said.contains(&token[..9]), "{said}");
    }
}

#[test]
fn a_key_in_any_form_is_refused_as_a_path() {
    skip_without!(OPENSSL);
    let files = Openssl::new();
    for key in &*KEYS {
        files.write("a.key", &key.pem);
        files.run("base64 -A -in a.key -out a.b64");
        let body: String = key.pem.lines().filter(|line| !line.starts_with('-')).collect();
        for form in [key.pem.clone(), body, text(&files.read("a.b64"))] {
            for flag in ["state", "config", "pki"] {
                let mut command = cluster_command();
                command.args(["agent", "--bind", "127.0.0.1:0", "--name", "a"]);
                let output = command.env(format!("CLUSTER_{}", flag.to_uppercase()), &form).output().expect("it runs");
                assert_eq!(
                    text(&output.stderr),
                    format!(
                        "error: CLUSTER_{} is a private key, which is not shown: give a path\n",
                        flag.to_uppercase()
                    )
                );
            }
        }
    }
}

/// The key file is replaced by what `jq` writes without `-r`.
#[test]
fn a_running_agent_tells_nobody_its_key_and_strangers_no_reasons() {
    let site = Site::new("prod");
    let open = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port").to_string();
    let agent = site.agent("a", &["--admin", "127.0.0.1:0", "--metrics", &open]);
    let (admin, path) = (agent.admin.clone().expect("an address"), site.pki().join("a.key"));
    let pem = std::fs::read_to_string(&path).expect("a key");
    std::fs::write(&path, pem.replace('\n', "\\n")).expect("written");
    let mut said = Vec::new();
    // A fault is reported in health after three checks.
    eventually("health names the file", || {
        said.push(text(&cluster(&["reload", "--admin", &admin]).stderr));
        get(&admin, "/healthz").1.contains("a.key")
    });
    let bundle = site.dir.path().join("bundle");
    assert!(cluster(&["debug", bundle.to_str().expect("a path"), "--admin", &admin]).status.success());
    let saved =
        std::fs::read_dir(bundle).expect("a bundle").flatten().filter_map(|file| std::fs::read(file.path()).ok());
    said.extend(saved.map(|bytes| text(&bytes)));
    let probes = ["/healthz", "/readyz"].map(|route| get(&open, route).1);
    agent.signal(Signal::TERM);
    said.push(agent.wait().2);
    let pieces = Vec::from_iter(BTreeSet::from_iter(base64_pieces(&pem)));
    said.iter().chain(&probes).for_each(|said| assert_silent(&pieces, said));
    assert!(said[0].contains("a.key cannot be used") && said[0].contains("jq -r"), "{}", said[0]);
    for probe in probes {
        assert!(probe.contains("run `cluster health`") && !probe.contains("a.key"), "{probe}");
    }
}
