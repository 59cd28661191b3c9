//! A version of a member's keys with its writer's signature: what a node holds and can pass on.

use std::sync::Arc;

use bytes::Bytes;
use cluster_types::NodeId;

use super::digest::{Digest, HashFn};
use super::member::{Edit, MemberKeys, MemberKeysInternals};
use super::wire::Offer;
use crate::seal::{Checked, Proof, Seal};
use crate::wire::bytes_of;

/// Keys that a reader can verify.
#[derive(Debug, Clone)]
pub(super) struct Signed {
    pub(super) draft: Draft,
    pub(super) proof: Proof,
    /// The signer's. Kept here because the seal forgets old ones.
    pub(super) certificate: Bytes,
    /// The number of links between the writer and this node.
    pub(super) hops: u8,
}

impl Signed {
    pub(super) const fn offer(&self) -> Offer {
        let keys = &self.draft.keys;
        Offer { life: keys.life(), version: keys.version(), size: keys.size(), hops: self.hops }
    }
}

/// Keys and their digest.
#[derive(Debug, Clone)]
pub(super) struct Draft {
    pub(super) keys: MemberKeys,
    digest: Digest,
}

/// Signs drafts and checks their signatures.
#[derive(Debug)]
pub(super) struct Notary {
    pub(super) seal: Arc<dyn Seal>,
    pub(super) hash: HashFn,
}

impl Draft {
    pub(super) fn empty(life: cluster_types::Life) -> Self {
        Self { keys: MemberKeys::new(life), digest: Digest::default() }
    }

    pub(super) fn edited(&self, version: u64, edits: &[Edit], hash: HashFn) -> Self {
        Self { keys: self.keys.edited(version, edits), digest: self.digest.edited(&self.keys, edits, hash) }
    }
}

impl Notary {
    fn statement(&self, node: &NodeId, Draft { keys, digest }: &Draft) -> Vec<u8> {
        bytes_of(&("cluster/1 keys", node.as_str(), keys.life().get(), keys.version(), digest.root(self.hash)))
    }

    /// `None` if the key cannot sign now.
    pub(super) fn sign(&self, own: &NodeId, draft: Draft) -> Option<Signed> {
        let proof = self.seal.sign(&self.statement(own, &draft))?;
        let certificate = self.seal.certificate(proof.certificate()).unwrap_or_default().into();
        Some(Signed { draft, proof, certificate, hops: 0 })
    }

    /// Whether `node` signed these keys. If so, their certificate becomes the one that the signature was checked with:
    /// what came with it is unchecked if the seal knew the certificate already.
    pub(super) fn verify(&self, node: &NodeId, signed: &mut Signed) -> bool {
        let statement = self.statement(node, &signed.draft);
        let check = || self.seal.check(node, &statement, &signed.proof);
        let is_proven = match check() {
            Checked::Unknown => self.seal.learn(&signed.certificate) && check() == Checked::Proven,
            checked => checked == Checked::Proven,
        };
        if is_proven && let Some(certificate) = self.seal.certificate(signed.proof.certificate()) {
            signed.certificate = certificate.into();
        }
        is_proven
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::Life;

    use super::*;
    use crate::seal::NoSeal;

    /// Stands in for SHA-256.
    fn hash(bytes: &[u8]) -> [u8; 32] {
        let sum = bytes.iter().fold(0_u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(*byte)));
        std::array::from_fn(|i| sum.to_le_bytes()[i % 8])
    }

    /// The last two keys share a bucket. Another program has computed the root from `docs/dev/wire.md`.
    #[test]
    fn a_signature_covers_the_bytes_of_0_9_0() {
        let edits = [("k", "v"), ("l", "w"), ("m", "\x18")].map(|(key, value)| (key.into(), Some(value.into())));
        let draft = Draft::empty(Life::from_raw(7)).edited(3, &edits, hash);
        let statement = Notary { seal: Arc::new(NoSeal), hash }.statement(&"a".parse().unwrap(), &draft);
        let root = 0xe8ca_d14c_4784_3a56_u64.to_le_bytes().repeat(4);
        assert_eq!(statement, [b"\x0ecluster/1 keys\x01a\x07\x03".as_slice(), &root].concat());
    }
}
