//! Parses libpq's two forms of a connection string, the URL and `key=value`, into a list of settings.
//!
//! `target.rs` gives the settings their meaning. It takes out each one that it knows, and any that is left is an error.
//! No error may repeat a part of the string that could belong to the password, even to one that is badly escaped.

use percent_encoding::percent_decode_str;

/// The option that selects libpq's reading of a string, where release 0.5.0 of this crate read it otherwise.
pub(super) const LIKE_LIBPQ: &str = "uselibpqcompat=true";

const URL_FORM: &str =
    "write it as postgres://USER:PASSWORD@HOST/DATABASE, with any other @ as %40, / as %2F and ? as %3F";
const KEYWORD_FORM: &str = "write it as `host=HOST user=USER password='PASSWORD'`, with spaces between the settings";

/// The settings whose values show in errors and in the log.
const SHOWN: [&str; 9] =
    ["host", "user", "dbname", "schema", "sslrootcert", "sslcert", "sslkey", "passfile", "password_file"];

/// Reads a variable of the environment.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The settings in the order in which they stand. A password need not be UTF-8.
#[derive(Default)]
pub(super) struct Fields {
    all: Vec<(String, Vec<u8>)>,
    pub(super) is_url: bool,
    /// Whether an `@` after the first `/` was taken as the end of the password.
    pub(super) has_late_at: bool,
    /// Whether the name of an option may really be the rest of a password.
    hides_names: bool,
}

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

impl Fields {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut fields = Self::default();
        match text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")) {
            Some(rest) => fields.read_url(rest)?,
            None if text.starts_with("postgres:") || text.starts_with("postgresql:") => return Err(URL_FORM.into()),
            None => fields.read_keywords(text).ok_or(KEYWORD_FORM)?,
        }
        fields.check()?;
        Ok(fields)
    }

    fn push(&mut self, key: &str, value: impl Into<Vec<u8>>) {
        self.all.push((key.to_owned(), value.into()));
    }

    fn read_url(&mut self, text: &str) -> Result<(), String> {
        self.is_url = true;
        let before = |end: char| text.split(end).next().unwrap_or_default();
        // libpq looks up to the first `/`. 0.5.0 took a `/` in the password, and looked up to the first `?`.
        let late_at = before('?').find('@').filter(|_| !text.contains(LIKE_LIBPQ));
        let at = before('/').find('@').or(late_at);
        self.has_late_at = at.is_some() && !before('/').contains('@');
        let rest = at.map_or(text, |at| &text[at + 1..]);
        if let Some(at) = at {
            if text[..at].split_once('?').is_some_and(|(_, query)| query.contains("password=")) {
                return Err(URL_FORM.into());
            }
            let (user, password) = text[..at].split_once(':').unwrap_or((&text[..at], ""));
            self.push("user", decode(user));
            self.push("password", decode(password));
        }
        let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
        if address.contains('@') {
            return Err(URL_FORM.into());
        }
        let (hosts, database) = address.split_once('/').unwrap_or((address, ""));
        if !hosts.is_empty() {
            let hosts: Option<(Vec<_>, Vec<_>)> = hosts.split(',').map(host_and_port).collect();
            let (hosts, ports) = hosts.ok_or(URL_FORM)?;
            self.push("host", decode(&hosts.join(",")));
            self.push("port", decode(&ports.join(",")));
        }
        self.push("dbname", decode(database));
        self.hides_names = query.contains('@') || query.contains("password=");
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let (key, value) =
                option.split_once('=').ok_or("write each option as NAME=VALUE, and an & in a password as %26")?;
            self.push(&String::from_utf8_lossy(&decode(key)), decode(value));
        }
        Ok(())
    }

    fn read_keywords(&mut self, text: &str) -> Option<()> {
        self.hides_names = text.contains("password");
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let (key, after) = rest.split_once('=')?;
            let (value, after) = keyword_value(after.trim_start())?;
            let key = Some(key.trim_end()).filter(|key| !key.contains(char::is_whitespace))?;
            self.push(key, value);
            rest = after.trim_start();
        }
        Some(())
    }

    /// Refuses a password that has strayed into another setting, as in `/app;Password=...`.
    fn check(&self) -> Result<(), String> {
        for (key, value) in &self.all {
            let text = String::from_utf8_lossy(value).to_lowercase();
            let has_password = ["password=", "pwd=", "://"].iter().any(|sign| text.contains(sign));
            let is_shown = SHOWN.contains(&&**key) && has_password;
            // The server quotes options that it does not understand.
            let is_in_options = key == "options" && (text.starts_with("password=") || text.contains(";password="));
            let is_in_host = key == "host" && text.split(',').any(|host| !host.starts_with('/') && host.contains('@'));
            if is_shown || is_in_options || is_in_host {
                return Err(if self.is_url { URL_FORM } else { KEYWORD_FORM }.into());
            }
            if value.contains(&0) || (key != "password" && str::from_utf8(value).is_err()) {
                return Err("a setting holds a NUL, or is not UTF-8".into());
            }
        }
        Ok(())
    }

    /// Each value of a setting, in order.
    pub(super) fn each(&self, key: &str) -> Vec<String> {
        let values = self.all.iter().filter(|(name, _)| name == key);
        values.map(|(_, value)| String::from_utf8_lossy(value).into_owned()).collect()
    }

    /// Removes a setting, and returns its last value unless that is empty.
    pub(super) fn take_bytes(&mut self, key: &str) -> Option<Vec<u8>> {
        self.all
            .extract_if(.., |(name, _)| name == key)
            .last()
            .map(|(_, value)| value)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.take_bytes(key).map(|value| String::from_utf8_lossy(&value).into_owned())
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.each(key).last().is_some_and(|value| !value.is_empty())
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        self.take_bytes(key);
        self.push(key, value);
    }

    /// Fails if a setting was not taken.
    pub(super) fn finish(self) -> Result<(), String> {
        let is_plain = |key: &str| key.len() <= 64 && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        match self.all.first() {
            None => Ok(()),
            Some((key, _)) if !self.hides_names && is_plain(key) => Err(format!("unknown option `{key}`: remove it")),
            Some(_) if self.is_url => {
                Err("an option is unknown: remove it, or write an & in the password as %26".into())
            }
            Some(_) => Err("an option is unknown: remove it, or put a password with spaces in single quotes".into()),
        }
    }
}

fn host_and_port(text: &str) -> Option<(&str, &str)> {
    let Some(bracketed) = text.strip_prefix('[') else { return Some(text.split_once(':').unwrap_or((text, ""))) };
    let (host, rest) = bracketed.split_once(']')?;
    Some((host, if rest.is_empty() { rest } else { rest.strip_prefix(':')? }))
}

/// The value at the start of the text, and what follows it.
fn keyword_value(text: &str) -> Option<(String, &str)> {
    let quoted = text.strip_prefix('\'');
    let mut chars = quoted.unwrap_or(text).chars();
    let mut value = String::new();
    loop {
        match chars.next() {
            None => return quoted.is_none().then_some((value, "")),
            Some('\\') => value.extend(chars.next()),
            Some('\'') if quoted.is_some() => break,
            Some(c) if quoted.is_none() && c.is_whitespace() => break,
            Some(c) => value.push(c),
        }
    }
    Some((value, chars.as_str()))
}
