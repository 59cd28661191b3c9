//! Reports on a directory of keys: which certificates it contains, until when they are valid, and what is wrong.

use std::fmt;
use std::path::{Path, PathBuf};

use cluster_types::NodeId;
use serde::Serialize;

use super::{CLIENTS, Pki};
use crate::identity::error::RESERVED;
use crate::identity::files::{file_error, read};
use crate::identity::{CertificateFacts, Fingerprint, PkiError, Role, date, encoded};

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
    /// When it becomes valid, as `2026-12-18T09:30:00Z`.
    pub valid_from: String,
    /// When it expires.
    pub valid_until: String,
    /// The time until then, in seconds.
    pub seconds_left: u64,
    /// What is wrong, if anything, and what to do about it.
    pub problem: Option<String>,
}

impl CertificateReport {
    fn new(file: &Path, certificate: &rustls::pki_types::CertificateDer<'_>, unix_s: u64) -> Result<Self, PkiError> {
        let facts = CertificateFacts::of(certificate).map_err(|e| PkiError::unusable(file, &e))?;
        let mut names: Vec<String> = facts.uris.into_iter().chain(facts.dns_names).collect();
        if names.is_empty() {
            names.push(facts.subject);
        }
        let problem = match facts.validity {
            validity if unix_s > validity.until_unix_s => Some("it has expired: renew it".to_owned()),
            validity if unix_s < validity.from_unix_s => Some("it is not valid yet: is a clock wrong?".to_owned()),
            _ => None,
        };
        Ok(Self {
            file: file.to_owned(),
            names,
            issuer: facts.issuer,
            serial: facts.serial,
            fingerprint: Fingerprint::of(certificate).to_string(),
            valid_from: date(facts.validity.from_unix_s),
            valid_until: date(facts.validity.until_unix_s),
            seconds_left: facts.validity.left_at(unix_s).as_secs(),
            problem,
        })
    }

    /// Reports on the certificates in a file, PEM or DER, in the file's order: a node's own comes first. They are not
    /// checked against an authority.
    ///
    /// # Errors
    /// The file cannot be read, or contains no certificate.
    pub fn of_file(file: &Path, unix_s: u64) -> Result<Vec<Self>, PkiError> {
        let all = encoded::certificates(&read(file)?).map_err(|e| PkiError::unusable(file, &e))?;
        all.iter().map(|certificate| Self::new(file, certificate, unix_s)).collect()
    }
}

impl fmt::Display for CertificateReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.names.join(", "))?;
        writeln!(f, "  file    {}", self.file.display())?;
        writeln!(f, "  issuer  {}", self.issuer)?;
        writeln!(f, "  serial  {}", self.serial)?;
        writeln!(f, "  sha256  {}", self.fingerprint)?;
        let left = match self.seconds_left {
            0 => "nothing left".to_owned(),
            seconds @ 1..7_200 => format!("{} minutes left", seconds / 60),
            seconds @ 7_200..172_800 => format!("{} hours left", seconds / 3_600),
            seconds => format!("{} days left", seconds / 86_400),
        };
        write!(f, "  valid   {} to {}, {left}", self.valid_from, self.valid_until)?;
        match &self.problem {
            Some(problem) => write!(f, "\n  WRONG   {problem}"),
            None => Ok(()),
        }
    }
}

impl Pki {
    /// Reports on every certificate in the directory: authorities first, then members and clients by name. Writes
    /// nothing.
    ///
    /// # Errors
    /// The directory, its revocations or the authorities' certificates cannot be read, or another `.crt` file contains
    /// no certificate. Any other fault of a file is in its report.
    pub fn report(&self, unix_s: u64) -> Result<Vec<CertificateReport>, PkiError> {
        self.authorities()?;
        let mut reports = CertificateReport::of_file(&self.authority_path("crt"), unix_s)?;
        let revoked = self.revocations()?;
        let names = |dir: &Path| -> Result<Vec<NodeId>, PkiError> {
            let entries = match std::fs::read_dir(dir) {
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
                other => other.map_err(|e| file_error(dir, e))?,
            };
            let files = entries.flatten().map(|entry| entry.path());
            let stem = |file: PathBuf| {
                let is_certificate = file.extension().is_some_and(|extension| extension == "crt");
                is_certificate.then(|| file.file_stem()?.to_str()?.parse().ok()).flatten()
            };
            let mut names: Vec<NodeId> = files.filter_map(stem).collect();
            names.sort();
            Ok(names)
        };
        let members = names(&self.dir)?.into_iter().filter(|name| name.as_str() != RESERVED).map(Role::Node);
        for holder in members.chain(names(&self.dir.join(CLIENTS))?.into_iter().map(Role::Client)) {
            let path = self.path(&holder, "crt");
            let report = CertificateReport::of_file(&path, unix_s)?.swap_remove(0);
            let problem = match revoked.holds(&holder) {
                true => Some("it is revoked".to_owned()),
                false if self.path(&holder, "key").exists() => self.check(holder, unix_s).err().map(|e| e.to_string()),
                false => None,
            };
            reports.push(CertificateReport { problem: report.problem.or(problem), ..report });
        }
        Ok(reports)
    }
}
