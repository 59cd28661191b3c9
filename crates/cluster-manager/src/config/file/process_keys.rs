//! The keys of a settings file that describe a process, and so have no place in a `ClusterConfig`.

use std::collections::BTreeMap;

/// The keys that set a `ClusterConfig`, other than `zone`, which is metadata wherever it stands.
const OF_CONFIG: [&str; 9] =
    ["profile", "bind", "advertise", "advertise-also", "expect", "readiness", "roster", "trust-kernel", "drained"];

/// The others, with what a program that builds its node uses in their place.
const OF_PROCESS: [(&[&str], &str); 6] = [
    (&["join"], "the builder's `seeds`"),
    (&["discover"], "the builder's `discover`"),
    (&["state"], "the builder's `state`"),
    (&["events"], "`Cluster::subscribe`"),
    (&["admin", "admin-role", "service-socket", "operator", "metrics"], "`Admin::builder` of cluster-admin"),
    (
        &["name", "token-file", "pki", "cert", "key", "ca", "crl", "revoked", "cluster", "identity", "client-identity"],
        "the credentials that the builder is made from",
    ),
];

fn replacement(key: &str) -> Option<&'static str> {
    let key = key.replace('_', "-");
    OF_PROCESS.iter().find(|(keys, _)| keys.contains(&key.as_str())).map(|(_, replacement)| *replacement)
}

/// Ignoring such a key would leave a node without its seeds or its revocations.
pub(super) fn refuse(key: &str) -> Result<(), String> {
    let Some(replacement) = replacement(key) else { return Ok(()) };
    Err(format!(
        "`{key}` cannot be set on a builder from a file: use {replacement}, or start the node with `Node::from_env` of \
         cluster-admin, which reads all keys of the file that CLUSTER_CONFIG names"
    ))
}

/// A warning for each key of `[meta]` that is named like a setting, as after a line was appended to the file.
#[must_use]
pub fn settings_in_meta(meta: &BTreeMap<String, String>) -> Vec<String> {
    let is_setting = |key: &&String| OF_CONFIG.contains(&key.replace('_', "-").as_str()) || replacement(key).is_some();
    let warning = |key| {
        format!("`{key}` is in `meta`, so it is only metadata: if you mean the setting, move it above all sections")
    };
    meta.keys().filter(is_setting).map(warning).collect()
}
