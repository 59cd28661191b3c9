//! Turns `sslmode` and its related settings into a configuration of rustls.
//!
//! By default, a remote server needs TLS, and TLS always checks the authority and the name. Only `uselibpqcompat=true`
//! allows libpq's weaker modes. The files are read anew for each connection, so they can be renewed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_manager::pool::identity::internal::input;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio_postgres::config::SslMode;

use super::errors::is_refused_by_rule;
use super::fields::{Fields, LIKE_LIBPQ, Variables};
use super::server::Server;
use super::verifier::{Check, Verifier};
use crate::store::{StoreError, StoreErrorKind};

/// Where all the servers are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Locality {
    Socket,
    Local,
    Remote,
}

#[derive(Clone)]
pub(super) struct Tls {
    /// The modes to try, in this order.
    attempts: &'static [SslMode],
    /// What `verifier.rs` checks of the server's certificate: nothing, its authority, or also the host's name.
    check: Check,
    /// The authorities to trust instead of the system's.
    authorities: Option<PathBuf>,
    /// The client's certificate and its key.
    identity: Option<(PathBuf, PathBuf)>,
    versions: Vec<&'static SupportedProtocolVersion>,
    sends_name: bool,
    is_like_libpq: bool,
}

const NEVER: &[SslMode] = &[SslMode::Disable];
const ALWAYS: &[SslMode] = &[SslMode::Require];

impl Tls {
    /// Removes the settings of TLS from those of the connection string. `variables` reads the environment.
    pub(super) fn take(
        fields: &mut Fields,
        is_like_libpq: bool,
        locality: Locality,
        variables: Variables<'_>,
    ) -> Result<Self, String> {
        let default_file = |name: &str| {
            let path = Path::new(&variables("HOME")?).join(".postgresql").join(name);
            (is_like_libpq && path.exists()).then_some(path)
        };
        let root = fields.take("sslrootcert");
        let trusts_system = root.as_deref() == Some("system");
        let authorities = root.map(PathBuf::from).or_else(|| default_file("root.crt")).filter(|_| !trusts_system);
        let certificate = fields.take("sslcert").map(PathBuf::from).or_else(|| default_file("postgresql.crt"));
        let key = fields.take("sslkey").map(PathBuf::from).or_else(|| default_file("postgresql.key"));
        let identity = certificate.map(|certificate| (certificate.clone(), key.unwrap_or(certificate)));
        let mode = take_mode(fields)?;
        let (attempts, check) = if is_like_libpq {
            like_libpq(mode.as_deref(), trusts_system, authorities.is_some())?
        } else {
            let has_files = trusts_system || authorities.is_some() || identity.is_some();
            (always_checked(mode.as_deref(), has_files || locality == Locality::Remote)?, Check::Name)
        };
        // The driver would refuse to begin, and the second attempt would then go without TLS.
        if attempts.len() > 1 && fields.each("sslnegotiation").iter().any(|how| how == "direct") {
            return Err("sslnegotiation=direct needs sslmode=require or a stricter one".into());
        }
        if let Some(list) = default_file("root.crl").filter(|_| check != Check::Nothing && attempts != NEVER) {
            return Err(format!("revocation lists such as {list:?} are not supported: remove it"));
        }
        Ok(Self {
            // PostgreSQL has no TLS on a socket.
            attempts: if locality == Locality::Socket { NEVER } else { attempts },
            check,
            authorities,
            identity,
            versions: take_versions(fields)?,
            sends_name: fields.take("sslsni").as_deref() != Some("0"),
            is_like_libpq,
        })
    }

    pub(super) fn attempts(&self, server: &Server) -> &'static [SslMode] {
        if self.is_like_libpq && server.is_socket() { NEVER } else { self.attempts }
    }

    /// Reads the system's authorities, if they are needed. This blocks the thread.
    pub(super) fn system_roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        if self.attempts != NEVER && self.authorities.is_none() && self.check != Check::Nothing {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Arc::new(roots)
    }

    /// Reads the files. This blocks the thread.
    pub(super) fn config(&self, system_roots: Arc<RootCertStore>) -> Result<ClientConfig, String> {
        let provider = provider();
        let algorithms = provider.signature_verification_algorithms;
        let verifier = match &self.authorities {
            Some(path) => Verifier::of_own(self.check, &certificates("sslrootcert", path)?, algorithms)
                .ok_or_else(|| format!("the sslrootcert {path:?} holds no certificate that can be read"))?,
            None => Verifier::of_system(self.check, system_roots, algorithms),
        };
        let identity =
            self.identity.as_ref().map(|(certificate, key)| identity(certificate, key, &provider)).transpose()?;
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&self.versions);
        let builder = builder
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = self.sends_name;
        // `sslnegotiation=direct` requires ALPN.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(config)
    }

    fn how_to_trust(&self, error: &StoreError) -> String {
        match &self.authorities {
            _ if error.text.contains("not valid for name") || error.text.contains("NotValidForName") => {
                "give the host as the certificate names it, and its address as hostaddr=ADDRESS".to_owned()
            }
            Some(path) => format!("it must be valid now, and signed by an authority in the sslrootcert {path:?}"),
            None => "give its authority as sslrootcert=PATH, or the certificate itself if it is self-signed".to_owned(),
        }
    }

    /// Names the change to the URL that may help.
    pub(super) fn explain(&self, error: StoreError) -> StoreError {
        // The rule is one of `pg_hba.conf`, or of a pooler.
        let is_refused_by_rule = is_refused_by_rule(&error);
        let advice = match error.kind() {
            StoreErrorKind::Tls if error.text.contains("does not support TLS") => {
                "turn TLS on in the server, or give sslmode=disable if the network is private".to_owned()
            }
            StoreErrorKind::Tls if !error.text.contains("invalid peer certificate") => return error,
            StoreErrorKind::Tls if self.is_like_libpq => self.how_to_trust(&error),
            StoreErrorKind::Tls => format!(
                "the certificate and its name are always checked: {}; or add {LIKE_LIBPQ}, with which verify-ca does not \
                 check the name, and require checks nothing",
                self.how_to_trust(&error)
            ),
            _ if is_refused_by_rule && self.attempts == NEVER && !self.is_like_libpq && mentions_tls(&error.text) => {
                format!("if the server insists on TLS, give sslmode=verify-full, or add {LIKE_LIBPQ}")
            }
            _ if is_refused_by_rule && self.identity.is_none() && error.text.contains("client certificate") => {
                format!("give one with sslcert=PATH and sslkey=PATH, or add {LIKE_LIBPQ} for that in ~/.postgresql")
            }
            _ => return error,
        };
        error.advising(&advice)
    }
}

fn mentions_tls(refusal: &str) -> bool {
    ["pg_hba.conf", "SSL"].iter().any(|word| refusal.contains(word))
}

/// The cryptography of the cluster's links, with P-384 added, since a database may insist on that key exchange.
fn provider() -> Arc<CryptoProvider> {
    let provider = cluster_manager::pool::identity::default_provider();
    #[cfg(all(feature = "ring", not(any(feature = "aws-lc-rs", feature = "fips"))))]
    if provider.kx_groups.iter().all(|group| group.name() != rustls::NamedGroup::secp384r1) {
        let mut extended = CryptoProvider::clone(&provider);
        extended.kx_groups.push(rustls::crypto::ring::kx_group::SECP384R1);
        return Arc::new(extended);
    }
    provider
}

/// JDBC's `ssl=true` and libpq's old `requiressl=1` stand for `require`.
fn take_mode(fields: &mut Fields) -> Result<Option<String>, String> {
    let is_required = match (fields.take("ssl").as_deref(), fields.take("requiressl").as_deref()) {
        (None | Some("true"), Some("1")) | (Some("true"), _) => true,
        (None, _) => false,
        (Some(_), _) => return Err("its `ssl` can only be true: give sslmode instead".into()),
    };
    Ok(fields.take("sslmode").or_else(|| is_required.then(|| "require".into())))
}

const MODES: &str = "its sslmode must be disable, allow, prefer, require, verify-ca or verify-full";

/// What `sslmode` means by default.
fn always_checked(mode: Option<&str>, is_tls_default: bool) -> Result<&'static [SslMode], String> {
    match mode {
        None if is_tls_default => Ok(ALWAYS),
        None | Some("disable") => Ok(NEVER),
        Some("require" | "verify-ca" | "verify-full") => Ok(ALWAYS),
        Some(mode @ ("allow" | "prefer")) => {
            Err(format!("sslmode={mode} checks nothing: give verify-full or disable, or add {LIKE_LIBPQ}"))
        }
        Some(_) => Err(MODES.into()),
    }
}

/// What `sslmode` means to libpq.
fn like_libpq(
    mode: Option<&str>,
    trusts_system: bool,
    has_authorities: bool,
) -> Result<(&'static [SslMode], Check), String> {
    let if_possible = if has_authorities { Check::Authority } else { Check::Nothing };
    match mode {
        Some("verify-full") => Ok((ALWAYS, Check::Name)),
        None if trusts_system => Ok((ALWAYS, Check::Name)),
        // Anyone can get a certificate from one of the system's authorities.
        Some(_) if trusts_system => Err("sslrootcert=system needs sslmode=verify-full".into()),
        Some("verify-ca") if !has_authorities => Err("sslmode=verify-ca needs sslrootcert=PATH".into()),
        Some("verify-ca" | "require") => Ok((ALWAYS, if_possible)),
        None | Some("prefer") => Ok((&[SslMode::Prefer, SslMode::Disable], if_possible)),
        Some("allow") => Ok((&[SslMode::Disable, SslMode::Require], if_possible)),
        Some("disable") => Ok((NEVER, Check::Nothing)),
        Some(_) => Err(MODES.into()),
    }
}

fn take_versions(fields: &mut Fields) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let mut minor = |key: &str, usual| match fields.take(key).map(|version| version.to_lowercase()).as_deref() {
        None => Ok(usual),
        Some("tlsv1" | "tlsv1.1") => Ok(1),
        Some("tlsv1.2") => Ok(2),
        Some("tlsv1.3") => Ok(3),
        Some(_) => Err(format!("its {key} must be TLSv1.2 or TLSv1.3")),
    };
    let allowed = minor("ssl_min_protocol_version", 2)?..=minor("ssl_max_protocol_version", 3)?;
    let versions = [(3, &TLS13), (2, &TLS12)].into_iter().filter(|(minor, _)| allowed.contains(minor));
    let versions = Vec::from_iter(versions.map(|(_, version)| version));
    if versions.is_empty() {
        Err("its ssl_max_protocol_version allows neither TLSv1.2 nor TLSv1.3".into())
    } else {
        Ok(versions)
    }
}

/// As for the files of a node's own certificates.
const FILE_MIB_MAX: u64 = 16;

fn read(option: &str, path: &Path) -> Result<Vec<u8>, String> {
    let bytes =
        input::read(path, FILE_MIB_MAX).map_err(|error| format!("cannot read the {option} {path:?}: {error}"))?;
    // A key may be in DER, which is no text.
    let pem = input::text(&bytes).ok().filter(|text| text.contains("-----BEGIN"));
    Ok(pem.map_or_else(|| bytes.to_vec(), |text| text.as_bytes().to_vec()))
}

fn certificates(option: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = Vec::from_iter(CertificateDer::pem_slice_iter(&read(option, path)?).flatten());
    if all.is_empty() { Err(format!("the {option} {path:?} holds no certificate in PEM")) } else { Ok(all) }
}

/// Loads the client's certificate and key. rustls's own check of the pair would refuse a certificate of version 1.
fn identity(certificate: &Path, key: &Path, provider: &CryptoProvider) -> Result<CertifiedKey, String> {
    let chain = certificates("sslcert", certificate)?;
    let bytes = read("sslkey", key)?;
    let parsed = PrivateKeyDer::from_pem_slice(&bytes).ok().or_else(|| PrivateKeyDer::try_from(bytes).ok());
    let signer = parsed.and_then(|parsed| provider.key_provider.load_private_key(parsed).ok()).ok_or_else(|| {
        format!("the sslkey {key:?} holds no usable key; if it is encrypted, decrypt it with `openssl pkey`")
    })?;
    Ok(CertifiedKey::new(chain, signer))
}
