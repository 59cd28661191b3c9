//! Reports on a directory of keys: which certificates it contains, until when they are valid, and what is wrong.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster_types::NodeId;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};
use serde::Serialize;

use super::{CLIENTS, Pki};
use crate::chains::{Chains, TlsRole};
use crate::error::RESERVED;
use crate::expiry::authority_warning;
use crate::fault::{date, display_chain};
use crate::files::{file_error, read};
use crate::words::rounded;
use crate::{CertificateFacts, Fingerprint, PkiError, Role, default_provider, encoded};

/// One certificate and its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CertificateReport {
    /// The file that contains it.
    pub file: PathBuf,
    /// The names that it contains, or the subject if it contains none.
    pub names: Vec<String>,
    /// The issuer.
    pub issuer: String,
    /// The serial number, in hexadecimal digits.
    pub serial: String,
    /// SHA-256, as it is written after `sha256:` in the file `revoked`.
    pub fingerprint: String,
    /// SHA-256 of its public key, as it is written after `key-sha256:` there.
    pub key_fingerprint: Option<String>,
    /// When it becomes valid, as `2026-12-18T09:30:00Z`.
    pub valid_from: String,
    /// When it expires.
    pub valid_until: String,
    /// The time until then, in seconds.
    pub seconds_left: u64,
    /// What is wrong, if anything, and what to do about it.
    pub problem: Option<String>,
    /// For a root or a trusted authority that expires soon or has expired: what that means, and what to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

const REVOKED: &str = "it is revoked";

impl CertificateReport {
    /// Whether its problem is that it is revoked.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.problem.as_deref() == Some(REVOKED)
    }

    fn new(file: &Path, certificate: &CertificateDer<'_>, is_trusted: bool, unix_s: u64) -> Result<Self, PkiError> {
        let facts = CertificateFacts::of(certificate).map_err(|e| PkiError::unusable(file, &e))?;
        let is_root = facts.is_authority && facts.subject == facts.issuer;
        let warning = if is_root || is_trusted { authority_warning(&facts, unix_s) } else { None };
        let mut names: Vec<String> = facts.uris.into_iter().chain(facts.dns_names).collect();
        if names.is_empty() {
            names.push(facts.subject);
        }
        let problem = match facts.validity {
            validity if unix_s > validity.until_unix_s => {
                warning.clone().or_else(|| Some("it has expired: renew it".to_owned()))
            }
            validity if unix_s < validity.from_unix_s => Some("it is not valid yet: is a clock wrong?".to_owned()),
            _ => None,
        };
        Ok(Self {
            file: file.to_owned(),
            names,
            issuer: facts.issuer,
            serial: facts.serial,
            fingerprint: Fingerprint::of(certificate).to_string(),
            key_fingerprint: Fingerprint::of_key(certificate).map(|key| key.to_string()),
            valid_from: date(facts.validity.from_unix_s),
            valid_until: date(facts.validity.until_unix_s),
            seconds_left: facts.validity.left_at(unix_s).as_secs(),
            problem,
            warning,
        })
    }

    /// Reports on the certificates in a file, PEM or DER, in the file's order: a node's own comes first. They are not
    /// checked against an authority.
    ///
    /// # Errors
    /// The file cannot be read, or contains no certificate.
    pub fn of_file(file: &Path, unix_s: u64) -> Result<Vec<Self>, PkiError> {
        let all = encoded::certificates(&read(file)?).map_err(|e| PkiError::unusable(file, &e))?;
        all.iter().map(|certificate| Self::new(file, certificate, false, unix_s)).collect()
    }
}

impl fmt::Display for CertificateReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.names.join(", "))?;
        writeln!(f, "  file    {}", self.file.display())?;
        writeln!(f, "  issuer  {}", self.issuer)?;
        writeln!(f, "  serial  {}", self.serial)?;
        writeln!(f, "  sha256  {}", self.fingerprint)?;
        self.key_fingerprint.iter().try_for_each(|key| writeln!(f, "  key     key-sha256:{key}"))?;
        let left = match self.seconds_left {
            0 => "nothing left".to_owned(),
            seconds => format!("{} left", rounded(seconds)),
        };
        write!(f, "  valid   {} to {}, {left}", self.valid_from, self.valid_until)?;
        match (&self.problem, &self.warning) {
            (Some(problem), _) => write!(f, "\n  WRONG   {problem}"),
            (None, Some(warning)) => write!(f, "\n  WARNING {warning}"),
            (None, None) => Ok(()),
        }
    }
}

impl Pki {
    /// Reports on every certificate in the directory: authorities first, then members and clients by name. Writes
    /// nothing.
    ///
    /// # Errors
    /// The directory, its revocations or the authorities' certificates cannot be read, a revocation list cannot be
    /// verified, or another `.crt` file contains no certificate. Any other fault of a file is in its report.
    pub fn report(&self, unix_s: u64) -> Result<Vec<CertificateReport>, PkiError> {
        let authorities = self.authorities()?;
        let mut reports = report_authorities(self, unix_s)?;
        let members = names_in(&self.dir)?.into_iter().filter(|name| name.as_str() != RESERVED).map(Role::Node);
        let holders: Vec<Role> =
            members.chain(names_in(&self.dir.join(CLIENTS))?.into_iter().map(Role::Client)).collect();
        let revoked = Arc::new(self.checked_revocations(&holders)?);
        for (report, authority) in reports.iter_mut().zip(&authorities) {
            if revoked.fingerprints_name(authority) {
                report.problem = Some(REVOKED.to_owned());
            }
        }
        let chains = Chains::under(&authorities, &default_provider()).map(|chains| chains.with_revoked(&revoked));
        for holder in holders {
            let path = self.path(&holder, "crt");
            let chain = encoded::certificates(&read(&path)?).map_err(|e| PkiError::unusable(&path, &e))?;
            let report = CertificateReport::new(&path, &chain[0], false, unix_s)?;
            let problem = match revoked.holds(&holder) || chains.as_ref().is_ok_and(|by| is_revoked(by, &chain, unix_s))
            {
                true => Some(REVOKED.to_owned()),
                false if self.path(&holder, "key").exists() => {
                    self.check(holder, unix_s).err().map(|e| display_chain(&e))
                }
                false => None,
            };
            reports.push(CertificateReport { problem: report.problem.or(problem), ..report });
        }
        Ok(reports)
    }
}

/// Reports on the trusted authorities alone, without the revocations.
pub fn report_authorities(pki: &Pki, unix_s: u64) -> Result<Vec<CertificateReport>, PkiError> {
    let file = pki.authority_path("crt");
    pki.authorities()?.iter().map(|authority| CertificateReport::new(&file, authority, true, unix_s)).collect()
}

/// Asks what a handshake asks. The holder's own certificate may be anywhere in its file.
fn is_revoked(chains: &Chains, file: &[CertificateDer<'static>], unix_s: u64) -> bool {
    let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
    let revoked = Err(Error::InvalidCertificate(CertificateError::Revoked));
    file.iter().any(|own| chains.check(TlsRole::Client, own, file, now) == revoked)
}

/// The names that have a certificate in a directory, in order.
fn names_in(dir: &Path) -> Result<Vec<NodeId>, PkiError> {
    let entries = match std::fs::read_dir(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(|e| file_error(dir, e))?,
    };
    let stem = |file: PathBuf| {
        let is_certificate = file.extension().is_some_and(|extension| extension == "crt");
        is_certificate.then(|| file.file_stem()?.to_str()?.parse().ok()).flatten()
    };
    let mut names: Vec<NodeId> = entries.flatten().map(|entry| entry.path()).filter_map(stem).collect();
    names.sort();
    Ok(names)
}
