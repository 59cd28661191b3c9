//! Authorities and certificates as other people make them: with `openssl`, in files.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A directory in which `openssl` runs. Each NAME has the files `NAME.key` and `NAME.crt`.
#[derive(Debug)]
pub struct Openssl(tempfile::TempDir);

/// The usages that a member's certificate needs.
pub const BOTH_USAGES: &str = "extendedKeyUsage=serverAuth,clientAuth";

/// An authority's extensions.
const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign,cRLSign";

impl Openssl {
    /// An empty directory.
    #[expect(clippy::new_without_default, reason = "it creates a directory")]
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        self.0.path()
    }

    /// The path of a file in it.
    pub fn path(&self, file: &str) -> PathBuf {
        self.dir().join(file)
    }

    /// Reads a file in it.
    pub fn read(&self, file: &str) -> Vec<u8> {
        std::fs::read(self.path(file)).unwrap()
    }

    /// Writes a file in it.
    pub fn write(&self, file: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.path(file), bytes).unwrap();
    }

    /// Runs `openssl` in the directory. The arguments cannot contain spaces.
    pub fn run(&self, arguments: &str) {
        assert!(crate::OPENSSL.is_installed.get().is_some(), "begin this test with `skip_without!(OPENSSL)`");
        let ran = Command::new("openssl").args(arguments.split_whitespace()).current_dir(self.dir()).output();
        let ran = ran.expect("openssl runs");
        assert!(ran.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&ran.stderr));
    }

    /// A new key: `ec:P-256`, `ec:P-384`, `rsa:2048` or `ed25519`.
    pub fn key(&self, name: &str, kind: &str) {
        let kind = match kind.split_once(':') {
            Some(("ec", curve)) => format!("EC -pkeyopt ec_paramgen_curve:{curve}"),
            Some(("rsa", bits)) => format!("RSA -pkeyopt rsa_keygen_bits:{bits}"),
            _ => kind.to_owned(),
        };
        self.run(&format!("genpkey -algorithm {kind} -out {name}.key"));
    }

    /// A self-signed authority.
    pub fn root(&self, name: &str, kind: &str) {
        self.key(name, kind);
        self.run(&format!("req -new -key {name}.key -subj /CN={name} -out {name}.csr"));
        self.extensions(name, AUTHORITY);
        self.run(&format!("x509 -req -in {name}.csr -signkey {name}.key -days 30 -extfile {name}.ext -out {name}.crt"));
    }

    /// An authority signed by another one, with extensions in addition to the usual ones.
    pub fn intermediate(&self, name: &str, by: &str, kind: &str, extensions: &str) {
        self.key(name, kind);
        self.certificate(name, by, &format!("{AUTHORITY}\n{extensions}"), 20);
    }

    /// A member's key and certificate, with this name (`URI:...` or `DNS:...`).
    pub fn member(&self, name: &str, by: &str, kind: &str, alternative: &str) {
        self.key(name, kind);
        self.certificate(name, by, &format!("subjectAltName={alternative}\n{BOTH_USAGES}"), 10);
    }

    /// A certificate for an existing key.
    pub fn certificate(&self, name: &str, by: &str, extensions: &str, days: u32) {
        self.certificate_for(&format!("/CN={name}"), name, by, extensions, days);
    }

    /// The same, with another subject; `/` is an empty one.
    pub fn certificate_for(&self, subject: &str, name: &str, by: &str, extensions: &str, days: u32) {
        self.run(&format!("req -new -key {name}.key -subj {subject} -out {name}.csr"));
        self.extensions(name, extensions);
        self.run(&format!(
            "x509 -req -in {name}.csr -CA {by}.crt -CAkey {by}.key -CAcreateserial -days {days} -extfile {name}.ext -out {name}.crt"
        ));
    }

    fn extensions(&self, name: &str, extensions: &str) {
        self.write(&format!("{name}.ext"), format!("{extensions}\n"));
    }

    /// The concatenated contents of the files.
    pub fn joined(&self, files: &[&str]) -> Vec<u8> {
        files.iter().flat_map(|file| self.read(file)).collect()
    }

    /// An authority's revocation list with these certificates.
    pub fn revocation_list(&self, by: &str, revoked: &[&str]) -> Vec<u8> {
        self.write("index", "");
        self.write("number", "01\n");
        self.write("ca.cnf", "[ca]\ndefault_ca=all\n[all]\ndatabase=index\ncrlnumber=number\ndefault_md=default\n");
        let by = format!("-config ca.cnf -cert {by}.crt -keyfile {by}.key");
        for name in revoked {
            self.run(&format!("ca {by} -revoke {name}.crt"));
        }
        self.run(&format!("ca {by} -gencrl -crldays 7 -out list.crl"));
        self.read("list.crl")
    }
}
