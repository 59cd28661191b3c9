//! Log filters such as `cluster_pool=debug` cover identity and the transport, so the log lines of those two crates must
//! name their target: by default it would begin with the crate's own name.

use super::files::Source;

const WITHIN_THE_POOL: [&str; 2] = ["crates/cluster-identity/src", "crates/cluster-transport/src"];

const MACROS: [&str; 5] = ["error!(", "warn!(", "info!(", "debug!(", "trace!("];

/// A finding for each log line there without such a target.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut findings = Vec::new();
    for Source { path, text } in sources.iter().filter(|s| WITHIN_THE_POOL.iter().any(|dir| s.path.starts_with(dir))) {
        for (at, call) in MACROS.iter().flat_map(|call| text.match_indices(call)) {
            let (before, after) = (&text[..at], text[at + call.len()..].trim_start());
            if !before.ends_with('_') && !after.starts_with("target: \"cluster_pool::") {
                let (path, line) = (path.display(), before.matches('\n').count() + 1);
                findings.push(format!("{path}:{line} logs without `target: \"cluster_pool::MODULE\"`"));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_the_pools_filter_would_miss_is_found() {
        let text = "compile_error!(\"a\");\nwarn!(\n  target: \"cluster_pool::quic\", \"b\");\ntracing::debug!(\"c\");";
        let found = |path: &str| check(&[Source { path: path.into(), text: text.to_owned() }]);
        let wanted = "crates/cluster-transport/src/a.rs:4 logs without `target: \"cluster_pool::MODULE\"`";
        assert_eq!(found("crates/cluster-transport/src/a.rs"), [wanted]);
        assert_eq!(found("crates/cluster-pool/src/a.rs"), [""; 0]);
    }
}
