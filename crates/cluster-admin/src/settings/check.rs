//! Finds out whether an agent could start with a settings file, without starting one and without writing anything.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use cluster_manager::ClusterConfig;
use cluster_manager::host::{Storage, SystemStorage};
use cluster_manager::internal::{ConfigInternals, address};
use cluster_manager::pool::identity::{CertificateReport, Revocations};

use super::{File, Settings, read};
use crate::cli::{AdminAt, AgentArgs};
use crate::failure::Failure;
use crate::keys::{KeyArgs, Keys};
use crate::plain::plain;
use crate::{own_address, reload, token};

/// Reads and checks a file as an agent would, and returns a summary in one line. Settings that can also come from flags
/// may be missing.
pub fn check(path: &Path) -> Result<String, Failure> {
    let file = read(path)?;
    let unsaid = |key: &str| format!("no {key}");
    let token = token::Variable::read();
    let has_token = file.token_file.is_some() || token::source(None, &token, true)?.is_some();
    let has_no_keys =
        !has_token && file.pki.is_none() && file.cert.is_none() && file.key.is_none() && file.ca.is_none();
    let has_no_name = file.name.is_none() && file.cert.is_none() && (file.pki.is_some() || !has_token);
    let has_no_bind = file.bind.is_none() && !has_token;
    let missing: Vec<String> = [("name", has_no_name), ("bind", has_no_bind), ("pki", has_no_keys)]
        .into_iter()
        .filter(|(_, missing)| *missing)
        .map(|(key, _)| unsaid(key))
        .collect();
    // Placeholders for the values that the command line will provide.
    let args = AgentArgs {
        name: has_no_name.then(|| "unnamed".parse().ok()).flatten(),
        bind: has_no_bind.then(|| SocketAddr::from(([127, 0, 0, 1], 1)).into()),
        keys: KeyArgs { token, pki: has_no_keys.then(PathBuf::new), ..KeyArgs::default() },
        ..AgentArgs::default()
    };
    let (has_name, without_keys) = (file.name.is_some(), has_no_keys.then(|| revoked_by(&file)));
    let has_unverified_lists = has_no_keys && !file.crl.0.is_empty();
    let authorities = file.ca.clone().or_else(|| file.pki.as_ref().map(|dir| dir.join("ca.crt")));
    let settings = Settings::merge(args, file)?;
    check_places(&settings)?;
    if let Some(filter) = &settings.address_filter {
        let bound = if has_no_bind { address::everywhere() } else { settings.config.bind };
        own_address::matching(filter, bound.ip())?;
    }
    let revoked = without_keys.unwrap_or_else(|| settings.keys.check(settings.name.as_ref().filter(|_| has_name)))?;
    let mut words = vec![format!("pauses of {:?} are tolerated", settings.config.swim.budget.pause())];
    words.push(format!("a silent member is declared failed after {:?}", settings.config.swim.budget.total()));
    words.extend(has_unverified_lists.then(|| "crl is not verified, because the file names no authority".to_owned()));
    words.extend(authorities.iter().flat_map(|file| authority_warnings(file)));
    words.extend(reload::summary("revoked", &revoked.in_words()));
    words.extend(missing.into_iter().map(|missing| format!("{missing} in the file, so a flag must provide it")));
    words.extend(stateless_voter(&settings, has_name));
    words.extend(settings.warnings);
    Ok(words.join("; "))
}

/// It is no error, because a flag can give the state file, and without a name in the file the node may be no voter.
fn stateless_voter(settings: &Settings, has_name: bool) -> Option<String> {
    let roster = settings.config.roster.as_ref()?;
    let who = match settings.name.as_ref().filter(|_| has_name) {
        _ if settings.state.is_some() || settings.config.votes_without_state() => return None,
        Some(name) => roster.contains(name).then(|| format!("the voter {name}"))?,
        None => "a voter".to_owned(),
    };
    Some(format!("no state in the file, so {who} does not start unless a flag provides it"))
}

/// A file that cannot be read has failed the check of the keys.
fn authority_warnings(file: &Path) -> impl Iterator<Item = String> + use<> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    CertificateReport::of_file(file, now)
        .into_iter()
        .flatten()
        .filter_map(|report| report.warning.as_deref().map(plain))
}

/// Checks what otherwise only a start would reveal: addresses that this machine does not have, files that cannot be made.
fn check_places(settings: &Settings) -> Result<(), Failure> {
    let finds_its_own = matches!(settings.keys, Keys::Token(..)) || settings.address_filter.is_some();
    check_own_addresses(&settings.config, finds_its_own)?;
    settings.metrics.iter().try_for_each(|addr| check_address("metrics", addr.ip()))?;
    settings.state.iter().try_for_each(|path| check_state(path))?;
    settings.admin.iter().try_for_each(|place| match place {
        AdminAt::Loopback(addr) => check_address("admin", addr.ip()),
        AdminAt::Socket(path) => check_socket("admin", path),
    })?;
    if let Some(path) = &settings.service_socket {
        check_socket("service-socket", path)?;
        if settings.admin.iter().any(|place| collide(place, &AdminAt::Socket(path.clone()))) {
            return Err(Failure::in_file("service-socket", &"it is also the admin socket: choose another path"));
        }
    }
    let places: Vec<AdminAt> = settings.admin.iter().cloned().chain(settings.metrics.map(AdminAt::Loopback)).collect();
    match places.iter().enumerate().find(|(at, one)| places[at + 1..].iter().any(|other| collide(one, other))) {
        Some((_, place)) => Err(Failure::in_file("admin", &format!("{place} is given twice, in admin or metrics"))),
        None => Ok(()),
    }
}

/// Whether the second place cannot be bound once the first is.
fn collide(one: &AdminAt, other: &AdminAt) -> bool {
    let real = |path: &Path| Some(Path::new(".").join(path).parent()?.canonicalize().ok()?.join(path.file_name()?));
    match (one, other) {
        (AdminAt::Socket(one), AdminAt::Socket(other)) => real(one) == real(other),
        (AdminAt::Loopback(one), AdminAt::Loopback(other)) => {
            let is_within = other.ip().is_unspecified() && one.is_ipv4() == other.is_ipv4();
            one.port() != 0 && one.port() == other.port() && (one.ip() == other.ip() || is_within)
        }
        _ => false,
    }
}

fn check_own_addresses(config: &ClusterConfig, finds_its_own: bool) -> Result<(), Failure> {
    match config.advertise {
        None if config.bind.ip().is_unspecified() && !finds_its_own => {
            return Err(Failure::in_file(
                "bind",
                &format!("{} cannot be dialled by others: set advertise to a reachable address", config.bind),
            ));
        }
        Some(addr) if addr.ip().is_unspecified() || addr.port() == 0 => {
            return Err(Failure::in_file("advertise", &format!("{addr} cannot be dialled")));
        }
        _ => {}
    }
    check_address("bind", config.bind.ip())?;
    if let Some(addr) = config.advertise_also.filter(|addr| addr.ip().is_unspecified() || addr.port() == 0) {
        return Err(Failure::in_file("advertise-also", &format!("{addr} cannot be dialled")));
    }
    Ok(())
}

/// The revocations of a file that leaves the keys to flags. Without an authority, lists can only be read.
fn revoked_by(file: &File) -> Result<Revocations, Failure> {
    let named = file.revoked.iter().try_fold(Revocations::none(), |all, path| all.with_entries_in(path));
    let named = named.map_err(|e| Failure::in_file("revoked", &Failure::from_error(&e)))?;
    let all = file.crl.0.iter().try_fold(named, |all, path| all.with_lists_in(path));
    all.map_err(|e| Failure::in_file("crl", &Failure::from_error(&e)))
}

/// Uses any port: whether the configured one is free matters only when the agent starts.
fn check_address(key: &str, ip: IpAddr) -> Result<(), Failure> {
    let missing = |error| Failure::in_file(key, &format!("this machine has no address {ip}: {error}"));
    std::net::UdpSocket::bind((ip, 0)).map(drop).map_err(missing)
}

fn check_directory_of(key: &str, path: &Path) -> Result<(), Failure> {
    match path.parent().filter(|dir| !dir.as_os_str().is_empty() && !dir.is_dir()) {
        Some(dir) => Err(Failure::in_file(key, &format!("there is no directory {}", dir.display()))),
        None => Ok(()),
    }
}

fn check_state(path: &Path) -> Result<(), Failure> {
    check_directory_of("state", path)?;
    match SystemStorage.read(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Failure::in_file(
            "state",
            &format!("{} cannot be used: {error}; give the path of a file", path.display()),
        )),
        _ => Ok(()),
    }
}

/// A socket that is there already is no obstacle: it may be that of the agent which is to be restarted.
fn check_socket(key: &str, path: &Path) -> Result<(), Failure> {
    check_directory_of(key, path)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::FileTypeExt;
        let wrong = |why: &dyn std::fmt::Display| {
            Failure::in_file(key, &format!("the socket {} cannot be made: {why}", path.display()))
        };
        std::os::unix::net::SocketAddr::from_pathname(path).map_err(|_long| wrong(&"its path is too long"))?;
        if matches!(path.to_string_lossy().rsplit('/').next(), Some("" | "." | "..")) {
            return Err(wrong(&"that is the path of a directory"));
        }
        if path.symlink_metadata().is_ok_and(|found| !found.file_type().is_socket()) {
            return Err(wrong(&"something else has that name"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(lines: &str) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, lines).unwrap();
        check(file.path()).unwrap()
    }

    #[test]
    fn a_voter_without_a_state_file_is_reported() {
        for (lines, who) in [
            ("name = 'a'", Some("the voter a")),
            ("", Some("a voter")),
            ("name = 'a'\n[meta]\nstate = 'state.json'", Some("the voter a")),
            ("name = 'a'\nstate = 'state.json'", None),
            ("name = 'a'\nprofile = 'local'", None),
            ("name = 'd'", None),
        ] {
            let summary = summary(&format!("roster = 'a,b,c'\n{lines}"));
            let reported =
                summary.split_once("no state in the file, so ").and_then(|(_, rest)| rest.split_once(" does not"));
            assert_eq!(reported.map(|(who, _)| who), who, "{lines}: {summary}");
        }
    }

    #[test]
    fn a_setting_that_was_appended_below_meta_is_reported() {
        assert!(summary("[meta]\nrole = 'db'\nstate = 'state.json'").contains("`state` is in `meta`"));
        assert!(!summary("[meta]\nrole = 'db'\nzone = 'a'").contains("meta"));
    }
}
