//! Where an agent's key and certificate come from: a token, a directory created by `cluster pki`, or the files of
//! another authority.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_manager::pool::Role;
use cluster_manager::pool::identity::internal::input::may_hold_key;
use cluster_manager::pool::identity::{CredentialFiles, CredentialsSource, Identity, Naming, PkiError, Revocations};
use cluster_manager::types::ClusterName;
use cluster_manager::{NodeId, Pki, TokenSource};

use crate::failure::Failure;
use crate::list::{self, List};
use crate::origin::origin;
use crate::plain::plain;
use crate::token;

/// The options for keys, from the command line, the environment or the settings file.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct KeyArgs {
    /// A file with one to three tokens from `cluster token new`, instead of the variable CLUSTER_TOKEN; read again
    /// while the agent runs. The first signs, and all are accepted
    #[arg(long, env = "CLUSTER_TOKEN_FILE", value_name = "FILE", help_heading = "Identity")]
    pub token_file: Option<PathBuf>,
    /// The token in the environment.
    #[arg(skip = token::Variable::read())]
    pub token: token::Variable,
    /// The directory with the keys, created by `cluster pki init`
    #[arg(long, env = "CLUSTER_PKI", value_name = "DIR", help_heading = "Identity")]
    pub pki: Option<PathBuf>,
    /// The node's certificate, followed by its intermediate certificates; use this instead of --pki for another
    /// authority
    #[arg(long, env = "CLUSTER_CERT", value_name = "FILE", help_heading = "Identity")]
    pub cert: Option<PathBuf>,
    /// The key of the certificate in --cert
    #[arg(long, env = "CLUSTER_KEY", value_name = "FILE", help_heading = "Identity")]
    pub key: Option<PathBuf>,
    /// The certificates of the trusted authorities
    #[arg(long, env = "CLUSTER_CA", value_name = "FILE", help_heading = "Identity")]
    pub ca: Option<PathBuf>,
    /// The authorities' certificate revocation lists (CRLs)
    #[arg(long, env = "CLUSTER_CRL", value_name = "FILE", help_heading = "Identity")]
    pub crl: Vec<List<PathBuf>>,
    /// The revoked nodes and clients, one per line: NAME, client/NAME, sha256:FINGERPRINT or key-sha256:FINGERPRINT
    #[arg(long, env = "CLUSTER_REVOKED", value_name = "FILE", help_heading = "Identity")]
    pub revoked: Option<PathBuf>,
    /// The cluster's name, if the certificates do not contain it [default with a token: default]
    #[arg(long, env = "CLUSTER_CLUSTER", value_name = "NAME", help_heading = "Identity")]
    pub cluster: Option<String>,
    /// How certificates name members: a URI or DNS name with * for the node's name, such as spiffe://example.org/db/*
    /// or *.db.example.org [default: cluster://CLUSTER/*]
    #[arg(long, env = "CLUSTER_IDENTITY", value_name = "PATTERN", help_heading = "Identity")]
    pub identity: Vec<List<String>>,
    /// How certificates name clients, which may open links to members
    #[arg(long, env = "CLUSTER_CLIENT_IDENTITY", value_name = "PATTERN", help_heading = "Identity")]
    pub client_identity: Vec<List<String>>,
}

/// The source of an agent's key and certificate.
#[derive(Debug, Clone)]
pub enum Keys {
    /// A directory.
    Directory(Pki),
    /// Files.
    Files(CredentialFiles),
    /// A token. If there are other keys too, their certificate is presented, and those of the token are accepted.
    Token(TokenSource, Option<Box<Self>>),
}

impl KeyArgs {
    /// Options set here override those in the settings file, one by one.
    pub fn over(self, file: Self) -> Self {
        let several = |ours: Vec<List<PathBuf>>, theirs| if ours.is_empty() { theirs } else { ours };
        let patterns = |ours: Vec<List<String>>, theirs| if ours.is_empty() { theirs } else { ours };
        // A directory and single files exclude each other: setting one of them here removes the other from the file's
        // options.
        let has_files = self.cert.is_some() || self.key.is_some() || self.ca.is_some();
        let (pki, file) = match (&self.pki, has_files) {
            (Some(_), false) => (self.pki, Self { cert: None, key: None, ca: None, ..file }),
            (None, true) => (None, file),
            _ => (self.pki.or(file.pki.clone()), file),
        };
        Self {
            token: self.token,
            token_file: self.token_file.or(file.token_file),
            pki,
            cert: self.cert.or(file.cert),
            key: self.key.or(file.key),
            ca: self.ca.or(file.ca),
            crl: several(self.crl, file.crl),
            revoked: self.revoked.or(file.revoked),
            cluster: self.cluster.or(file.cluster),
            identity: patterns(self.identity, file.identity),
            client_identity: patterns(self.client_identity, file.client_identity),
        }
    }

    /// `secret` is a file that belongs to the agent, next to its state file, if it has one.
    pub fn keys(self, secret: Option<PathBuf>) -> Result<Keys, Failure> {
        let single = [
            ("token-file", &self.token_file),
            ("pki", &self.pki),
            ("cert", &self.cert),
            ("key", &self.key),
            ("ca", &self.ca),
            ("revoked", &self.revoked),
        ];
        single.iter().try_for_each(|(flag, path)| path.iter().try_for_each(|path| refuse_key(flag, path)))?;
        self.crl.iter().flat_map(|list| &list.0).try_for_each(|path| refuse_key("crl", path))?;
        let Some(token) = self.token()? else { return self.files(secret) };
        if self.has_certificate() {
            return Ok(Keys::Token(token, Some(Box::new(self.files(secret)?))));
        }
        let token = self.ca.iter().fold(token.named_by(self.naming()?), TokenSource::trusting);
        let token = list::all(self.crl).into_iter().fold(token, TokenSource::with_revocation_list);
        Ok(Keys::Token(self.revoked.into_iter().fold(token, TokenSource::with_revoked), None))
    }

    pub(crate) const fn has_certificate(&self) -> bool {
        self.pki.is_some() || self.cert.is_some() || self.key.is_some()
    }

    /// The token, if there is one.
    pub fn token(&self) -> Result<Option<TokenSource>, Failure> {
        token::source(self.token_file.clone(), &self.token, self.has_certificate())
    }

    fn files(self, secret: Option<PathBuf>) -> Result<Keys, Failure> {
        let (naming, lists) = (self.naming()?, list::all(self.crl).into_iter());
        let files = [("cert", &self.cert), ("key", &self.key), ("ca", &self.ca)];
        let given =
            Vec::from_iter(files.iter().filter(|(_, path)| path.is_some()).map(|(key, _)| origin(key))).join(" and ");
        match (self.pki, self.cert, self.key, self.ca) {
            (Some(dir), None, None, None) => {
                let pki = lists.fold(Pki::new(dir).named_by(naming), Pki::with_revocation_list);
                Ok(Keys::Directory(self.revoked.into_iter().fold(pki, Pki::with_revoked)))
            }
            (None, Some(cert), Some(key), Some(ca)) => {
                let files = lists
                    .fold(CredentialFiles::new(cert, key, ca, naming), |files, list| files.with_revocation_list(list));
                let files = self.revoked.into_iter().fold(files, CredentialFiles::with_revoked);
                Ok(Keys::Files(match secret {
                    Some(secret) => files.with_secret(secret),
                    None => files,
                }))
            }
            (None, None, None, None) => Err(Failure::usage(
                "the node's credentials are not configured: set CLUSTER_TOKEN to what `cluster token new` prints, or give --token-file, --pki DIR, or --cert, --key and --ca, as flags, in the environment or in the --config file",
            )),
            (Some(_), ..) => Err(Failure::usage(format!("{} cannot be used with {given}: remove one", origin("pki")))),
            (None, ..) => {
                Err(Failure::usage(format!("--cert, --key and --ca belong together: give all three, not only {given}")))
            }
        }
    }

    /// How certificates name the members.
    pub fn naming(&self) -> Result<Naming, Failure> {
        let cluster: Option<ClusterName> = match &self.cluster {
            Some(cluster) => Some(cluster.parse().map_err(|e| Failure::usage(format!("{}: {e}", origin("cluster"))))?),
            None => None,
        };
        let (members, clients) = (list::all(self.identity.clone()), list::all(self.client_identity.clone()));
        let Some(cluster) = cluster else {
            return match members.iter().chain(&clients).next() {
                Some(pattern) => Err(Failure::usage(format!(
                    "{} {pattern}: this pattern does not include the cluster name, so --cluster is required",
                    origin(if members.is_empty() { "client-identity" } else { "identity" })
                ))),
                None => Ok(Naming::uris()),
            };
        };
        let wrong = |key| move |e| Failure::usage(format!("{}: {e}", origin(key)));
        let naming = members.iter().try_fold(Naming::of(cluster), |naming, pattern| naming.members(pattern));
        let naming = naming.map_err(wrong("identity"))?;
        clients.iter().try_fold(naming, |naming, pattern| naming.clients(pattern)).map_err(wrong("client-identity"))
    }
}

impl Keys {
    /// Those that the certificate comes from.
    pub fn presented(self) -> Self {
        match self {
            Self::Token(_, Some(other)) => *other,
            keys => keys,
        }
    }

    /// The source from which credentials are read again and again. A directory needs to know the node's name.
    pub fn source(&self, name: Option<&NodeId>) -> Result<Arc<dyn CredentialsSource>, Failure> {
        match (self, name) {
            (Self::Directory(pki), Some(name)) => Ok(pki.clone().source(name)),
            (Self::Directory(_), None) => Err(Failure::missing("name")),
            (Self::Files(files), _) => Ok(Arc::new(files.clone())),
            (Self::Token(token, Some(other)), _) => Ok(Arc::new(token.clone().beside(other.source(name)?))),
            (Self::Token(token, None), _) => Ok(Arc::new(name.into_iter().fold(token.clone(), TokenSource::holder))),
        }
    }

    /// Whether an agent could start with these keys now, and whom it would refuse. Writes nothing.
    pub fn check(&self, name: Option<&NodeId>) -> Result<Revocations, Failure> {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        // The error names its file or the host's name, and the token may come from a variable.
        let of_token = |e| Failure::usage(Failure::from_error(&e));
        match (self, name) {
            (Self::Token(token, Some(other)), name) => token.tokens().map_err(of_token).and_then(|_| other.check(name)),
            (Self::Token(token, None), name) => {
                name.into_iter().fold(token.clone(), TokenSource::holder).check(now).map_err(of_token)
            }
            (Self::Directory(pki), name) => {
                pki.cluster().map_err(|e| Failure::in_file("pki", &Failure::from_error(&e)))?;
                if let Some(name) = name {
                    pki.check_or_issuable(name, now).map_err(|e| Failure::in_file("pki", &Failure::from_error(&e)))?;
                }
                pki.checked_revocations(name.map(Role::from).as_slice())
                    .map_err(|e| Failure::in_file("pki", &Failure::from_error(&e)))
            }
            (Self::Files(files), name) => {
                let holder = files.check(now).map_err(|e| Failure::in_file("cert", &Failure::from_error(&e)))?;
                match name.filter(|name| holder.as_node() != Some(name)) {
                    Some(name) => Err(Failure::in_file("name", &other_name(name, &holder))),
                    None => files.read_revocations().map_err(|e| Failure::in_file("revoked", &Failure::from_error(&e))),
                }
            }
        }
    }
}

/// Refuses a key in place of a path, which errors and the log would repeat. A long random path is no key.
pub(crate) fn refuse_key(flag: &str, path: &Path) -> Result<(), Failure> {
    // The label of a key file, and its three forms when the whole file is in base64.
    const LABELS: [&str; 4] = ["PRIVATE KEY-----", "UFJJVkFURSBLRV", "BSSVZBVEUgS0VZ", "QUklWQVRFIEtFW"];
    let text: String = path.to_string_lossy().replace(['\r', '\n'], "");
    let is_base64 = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/= \\".contains(&byte));
    // Eight characters look like a key only if they are the beginning of one.
    let is_body = is_base64 && text.len() >= 64 && may_hold_key(&text[..8]);
    match (is_body || LABELS.iter().any(|label| text.contains(label))) && !path.exists() {
        true => Err(Failure::usage(format!("{} is a private key, which is not shown: give a path", origin(flag)))),
        false => Ok(()),
    }
}

/// The message for a certificate that belongs to another name.
pub(crate) fn other_name(name: &NodeId, holder: &Identity) -> String {
    format!("the certificate is for {holder}, not for {name}: leave the name out, or give the certificate of {name}")
}

/// The error when an agent finds no keys, with the two commands that create them.
pub(crate) fn advice(error: &PkiError, name: Option<&NodeId>) -> Failure {
    let (PkiError::NoAuthority { dir } | PkiError::CannotIssue { dir, .. }) = error else {
        return Failure::from_error(error);
    };
    let has_authority = dir.join("ca.crt").exists();
    let (dir, name) = (plain(&dir.to_string_lossy()), name.map_or("NAME", NodeId::as_str));
    let error = Failure::from_error(error);
    if has_authority {
        return Failure::new(format!(
            "{error}\non the machine that has ca.key, issue a certificate for this node:\n  cluster pki issue DIR --name {name}\n\
             and copy {name}.crt, {name}.key and {name}.secret to {dir}\n\
             if the cluster has a token, use `cluster token issue` on a machine that has it"
        ));
    }
    Failure::new(format!(
        "{error}\nmake an authority once, and a certificate for this node:\n  \
         cluster pki init {dir} --cluster NAME\n  cluster pki issue {dir} --name {name}\n\
         if the cluster has a token, leave --pki out, or use `cluster token issue`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(given: &str, value: &str) -> KeyArgs {
        let path = |flag| given.split(' ').any(|word| word == flag).then(|| value.into());
        KeyArgs { pki: path("pki"), cert: path("cert"), key: path("key"), ca: path("ca"), ..KeyArgs::default() }
    }

    #[test]
    fn a_long_path_is_no_key() {
        for path in ["/var/folders/Zx/Q9aB3kLmN0pQrS7tUvWxYzAbCdEfGh12/T/MC4CAQAw/state", &"MyCluster/NodeA1".repeat(9)]
        {
            assert!(refuse_key("state", Path::new(path)).is_ok(), "{path}");
        }
    }

    #[test]
    fn flags_override_the_file_and_remove_what_they_exclude() {
        for (flags, file, merged) in [
            ("pki", "cert key ca", "flag - - -"),
            ("cert", "pki", "- flag - -"),
            ("key", "pki", "- - flag -"),
            ("ca", "pki", "- - - flag"),
            ("key", "cert key ca", "- file flag file"),
            ("", "pki", "file - - -"),
        ] {
            let KeyArgs { pki, cert, key, ca, .. } = args(flags, "flag").over(args(file, "file"));
            let sources = [pki, cert, key, ca].map(|path| path.map_or("-".into(), |path| path.display().to_string()));
            assert_eq!(sources.join(" "), merged, "{flags} over {file}");
        }
    }
}
