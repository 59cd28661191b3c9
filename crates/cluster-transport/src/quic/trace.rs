//! Writes a connection's events as qlog (draft-ietf-quic-qlog-main-schema), one file per connection, for tools that
//! visualise them.

#[cfg(feature = "qlog")]
use std::path::Path;

use quinn::TransportConfig;

use super::config::QuicConfig;

impl QuicConfig {
    /// Makes a connection write its events, if configured. If no file can be created, a warning is logged and the
    /// connection works without.
    #[cfg(feature = "qlog")]
    pub(super) fn trace(&self, transport: &mut TransportConfig, what: &str) {
        let Some(dir) = &self.qlog else { return };
        match begin(dir, what) {
            Ok(stream) => drop(transport.qlog_stream(stream)),
            Err(error) => {
                tracing::warn!(dir = %dir.display(), %error, "a connection is not traced")
            }
        }
    }

    /// Does nothing: [`check`](Self::check) refuses the setting.
    #[cfg(not(feature = "qlog"))]
    pub(super) const fn trace(&self, _transport: &mut TransportConfig, _what: &str) {}
}

#[cfg(feature = "qlog")]
fn begin(dir: &Path, what: &str) -> std::io::Result<Option<quinn::QlogStream>> {
    use std::sync::atomic::{AtomicU64, Ordering};

    static NUMBER: AtomicU64 = AtomicU64::new(1);
    std::fs::create_dir_all(dir)?;
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let file = std::fs::File::create_new(dir.join(format!("{}-{number}-{what}.sqlog", std::process::id())))?;
    let mut config = quinn::QlogConfig::default();
    config.writer(Box::new(std::io::BufWriter::new(file))).title(Some(what.to_owned()));
    Ok(config.into_stream())
}
