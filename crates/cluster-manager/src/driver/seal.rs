//! What the core signs and checks with: this node's credentials, and the certificates of the others.

use std::sync::Arc;

use cluster_gossip::{CertificateTag, Checked, Proof, Seal};
use cluster_pool::identity::internal::{Signature, SignatureCheck, Signatures};
use cluster_types::NodeId;

use crate::machine::host::WallClock;

/// Signs and checks with the credentials in use.
#[derive(Debug)]
pub(crate) struct CertificateSeal {
    pub(crate) signatures: Arc<Signatures>,
    pub(crate) wall_clock: Arc<dyn WallClock>,
}

impl Seal for CertificateSeal {
    fn sign(&self, statement: &[u8]) -> Option<Proof> {
        let Signature { certificate, bytes } = self.signatures.sign(statement)?;
        Some(Proof::new(CertificateTag(certificate), &bytes))
    }

    fn check(&self, signer: &NodeId, statement: &[u8], proof: &Proof) -> Checked {
        match self.signatures.check(signer, statement, proof.certificate().0, proof.signature()) {
            SignatureCheck::Good => Checked::Proven,
            SignatureCheck::Unknown => Checked::Unknown,
            SignatureCheck::Bad => Checked::Forged,
        }
    }

    fn certificate(&self, tag: CertificateTag) -> Option<Vec<u8>> {
        self.signatures.certificate(tag.0)
    }

    fn learn(&self, certificate: &[u8]) -> bool {
        self.signatures.learn(certificate, self.wall_clock.unix_ms() / 1_000)
    }
}

#[cfg(test)]
mod tests {
    use cluster_pool::identity::{Authority, Validity};

    use super::*;
    use crate::machine::clock::{SystemWallClock, unix_ms};

    #[test]
    fn a_statement_is_proven_once_the_certificate_of_its_signer_is_learnt() {
        let now = unix_ms() / 1_000;
        let authority = Authority::generate("test".parse().unwrap(), now).unwrap();
        let [a, b]: [NodeId; 2] = ["a", "b"].map(|name| name.parse().unwrap());
        let [signer, judge] = [&a, &b].map(|node| {
            let credentials = authority.issue(node, Validity::days(now, 2)).unwrap();
            let signatures = Arc::new(Signatures::new(&credentials).unwrap());
            CertificateSeal { signatures, wall_clock: Arc::new(SystemWallClock) }
        });
        let proof = signer.sign(b"x is silent").unwrap();
        assert_eq!(judge.check(&a, b"x is silent", &proof), Checked::Unknown);
        assert!(!judge.learn(b"not a certificate"));
        assert!(judge.learn(&signer.certificate(proof.certificate()).unwrap()));
        assert_eq!(judge.check(&a, b"x is silent", &proof), Checked::Proven);
        assert_eq!(judge.check(&a, b"y is silent", &proof), Checked::Forged);
    }
}
