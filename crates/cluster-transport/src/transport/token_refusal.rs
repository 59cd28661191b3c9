//! Puts the refusal of a token's certificate into words for the side that reads it.
//!
//! The verifier's message travels to the peer, also between versions, so it names no side:
//! `shown: token A of cluster X; accepted: token B of cluster Y, token C of cluster Y`.

use cluster_identity::internal::TOKEN_SHOWN;

use super::Side;

const OF_CLUSTER: &str = " of cluster ";

/// The parts of the verifier's message.
pub(super) struct TokenRefusal<'a> {
    fingerprint: &'a str,
    cluster: &'a str,
    /// The tokens that the refusing side trusts, or `no token`.
    trusted: &'a str,
}

impl<'a> TokenRefusal<'a> {
    pub(super) fn parse(detail: &'a str) -> Option<Self> {
        let (shown, trusted) = detail.split_once(TOKEN_SHOWN)?.1.split_once("; accepted: ")?;
        let (fingerprint, cluster) = shown.split_once(OF_CLUSTER)?;
        Some(Self { fingerprint, cluster, trusted })
    }

    pub(super) fn in_words(&self, refusing: Side) -> String {
        let Self { fingerprint, cluster, trusted } = *self;
        let (refuser, holder) = match refusing {
            Side::Here => ("this node", "the peer"),
            Side::Peer => ("the peer", "this node"),
        };
        let why = match trusted.rsplit_once(OF_CLUSTER) {
            Some((_, other)) if other != cluster => {
                let has_same_token = trusted.contains(&format!("token {fingerprint} "));
                let and_token = if has_same_token { "" } else { " and token" };
                format!(
                    "the cluster names differ: {holder} is in {cluster}, and {refuser} in {other}; this is harmless if \
                     another cluster has reused an address; only if they belong together, give both the same cluster \
                     name{and_token}"
                )
            }
            _ => format!(
                "it comes from a wrong token: give both nodes the same token ({holder} has token {fingerprint} of \
                 cluster {cluster}; {refuser} trusts {trusted})"
            ),
        };
        format!("{refuser} refused {holder}'s certificate: {why}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_names_what_differs() {
        for (trusted, end) in [
            ("token aa of cluster y", "give both the same cluster name"),
            ("token bb of cluster y, token aa of cluster y", "give both the same cluster name"),
            ("token bb of cluster y", "give both the same cluster name and token"),
            ("token bb of cluster x", "(the peer has token aa of cluster x; this node trusts token bb of cluster x)"),
            ("no token", "(the peer has token aa of cluster x; this node trusts no token)"),
        ] {
            let detail = format!("shown: token aa of cluster x; accepted: {trusted}");
            let words = TokenRefusal::parse(&detail).expect("a refusal").in_words(Side::Here);
            assert!(words.ends_with(end), "{words}");
        }
        assert!(TokenRefusal::parse("shown: token aa of clu").is_none());
    }
}
