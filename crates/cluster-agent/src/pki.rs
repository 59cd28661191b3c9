//! `cluster pki`: the keys and certificates of a cluster.

use std::io::Write;
use std::path::Path;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::keys::KeyArgs;
use cluster_admin::internal::list::List;
use cluster_admin::internal::plain::{plain, plain_lines};
use cluster_manager::Pki;
use cluster_manager::pool::Role;
use cluster_manager::pool::identity::internal::report_authorities;
use cluster_manager::pool::identity::{CertificateReport, PkiError};

use crate::cli::PkiCommand;

pub(crate) fn run(command: PkiCommand) -> Result<(), Failure> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let done = match command {
        PkiCommand::Init { dir, cluster } => {
            let made = Pki::new(&dir).init(cluster.clone(), now);
            made.map(|()| {
                let expiry = expiry_of(&dir.join("ca.crt"), now);
                format!("made an authority for cluster {cluster} in {}{expiry}; keep ca.key safe", dir.display())
            })
        }
        PkiCommand::Issue { dir, whom, lifetime } => {
            let (pki, holder) = (Pki::new(&dir), whom.role()?);
            let made = match lifetime {
                Some(lifetime) => pki.issue_for(holder.clone(), now, *lifetime),
                None => pki.issue(holder.clone(), now),
            };
            made.map(|()| {
                let certificate = pki.certificate_path(holder);
                warn_if_revoked(&pki, &certificate, now);
                warn_of_authorities(&pki, now);
                format!("issued {}{}", certificate.display(), expiry_of(&certificate, now))
            })
        }
        PkiCommand::Csr { dir, whom, cluster, identity } => {
            let is_named = cluster.is_some();
            let identity = vec![List(identity)];
            let (identity, client_identity) =
                if whom.client.is_some() { (Vec::new(), identity) } else { (identity, Vec::new()) };
            let naming = KeyArgs { cluster, identity, client_identity, ..KeyArgs::default() }.naming()?;
            let made = Pki::new(&dir).named_by(naming).request(whom.role()?);
            if matches!(made, Err(PkiError::NoAuthority { .. })) && !is_named {
                return Err(Failure::usage(format!(
                    "{} does not say which cluster it is for: give --cluster NAME",
                    dir.display()
                )));
            }
            made.map(|request| {
                let certificate = request.with_extension("crt");
                format!(
                    "wrote {}: have it signed for servers and clients, and put the certificate into {}, followed by any intermediate certificates",
                    request.display(),
                    certificate.display()
                )
            })
        }
        PkiCommand::Sign { dir, request, name, client, lifetime } => {
            let holder = name.map(Role::Node).or_else(|| client.map(Role::Client));
            let signed = Pki::new(&dir).sign(&request, holder, now, *lifetime);
            signed.map(|(holder, certificate)| {
                warn_if_revoked(&Pki::new(&dir), &certificate, now);
                warn_of_authorities(&Pki::new(&dir), now);
                format!("signed {holder}: {}{}", certificate.display(), expiry_of(&certificate, now))
            })
        }
        PkiCommand::Show { path, json } => return show(&path, json, now),
        PkiCommand::Revoke { dir, whom } => {
            let holder = whom.role()?;
            let made = Pki::new(&dir).revoke(&holder);
            let (Role::Node(name) | Role::Client(name)) = &holder;
            let certificate = Pki::new(&dir).certificate_path(holder.clone());
            if made.is_ok() && !certificate.exists() {
                warn(&format!("there is no {}: is the name right?", certificate.display()));
            }
            made.map(|new| match new {
                true => format!(
                    "{name} is revoked in {}: agents that share this file will reject it within 30 s, and at once on SIGHUP; copy the file to those that have one of \
                     their own",
                    dir.join("revoked").display()
                ),
                false => format!("{name} is already revoked"),
            })
        }
    };
    say(&plain(&done.map_err(|e| Failure::from_error(&e))?));
    Ok(())
}

/// The words after the name of a certificate that was just written. It exists even if it cannot be read back.
pub(crate) fn expiry_of(certificate: &Path, now: u64) -> String {
    let report = CertificateReport::of_file(certificate, now).into_iter().flatten().next();
    report.map(|report| format!(" (valid until {})", report.valid_until)).unwrap_or_default()
}

fn warn_of_authorities(pki: &Pki, now: u64) {
    let reports = report_authorities(pki, now).into_iter().flatten();
    reports.filter_map(|report| report.warning).for_each(|warning| warn(&warning));
}

/// A new certificate keeps its holder's key, even one that was stolen.
fn warn_if_revoked(pki: &Pki, certificate: &Path, now: u64) {
    // The report verifies every certificate of the directory.
    if pki.revocations().is_ok_and(|revoked| revoked.is_empty()) {
        return;
    }
    let report = pki.report(now).into_iter().flatten().find(|report| report.file == certificate);
    if report.is_some_and(|report| report.is_revoked()) {
        warn(&format!(
            "{} cannot be used: it is revoked. To replace a revoked key, delete its file and begin again. To use a revoked \
             name, take it out of the file `revoked`",
            certificate.display()
        ));
    }
}

/// Warnings go to standard error, because programs may read standard output.
fn warn(line: &str) {
    let _ = writeln!(std::io::stderr(), "warning: {}", plain(line));
}

/// A closed standard output is no reason to fail: the files exist already.
fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

fn show(path: &Path, json: bool, now: u64) -> Result<(), Failure> {
    let reports = match path.is_dir() {
        true => Pki::new(path).report(now),
        false => CertificateReport::of_file(path, now),
    };
    let reports = reports.map_err(|e| Failure::from_error(&e))?;
    if json {
        say(&serde_json::to_string_pretty(&reports).map_err(Failure::new)?);
    } else {
        reports.iter().for_each(|report| say(&plain_lines(&with_plain_fields(report).to_string())));
    }
    let wrong = Vec::from_iter(reports.iter().filter(|report| report.problem.is_some()));
    // An authority that has only expired can be used.
    match wrong.iter().filter(|report| report.problem != report.warning).count() {
        0 if wrong.is_empty() => Ok(()),
        0 => Err(Failure::new("an authority has expired")),
        unusable => Err(Failure::new(format!("{unusable} of {} certificates cannot be used", reports.len()))),
    }
}

/// Anyone can write a line break into a certificate or the name of a file.
fn with_plain_fields(report: &CertificateReport) -> CertificateReport {
    let mut report = report.clone();
    report.file = plain(&report.file.to_string_lossy()).into();
    let remarks = report.problem.iter_mut().chain(&mut report.warning);
    report.names.iter_mut().chain(remarks).chain([&mut report.issuer]).for_each(|text| *text = plain(text));
    report
}
