//! Signatures. The author of a statement signs it, so that it can be trusted however many members relay it.
//!
//! Three kinds of statement are signed: what a node says about itself (that it is alive, with its incarnation and
//! address, or that it has left), accusations, and user broadcasts. Probes and their answers are not signed: they
//! arrive over an authenticated link and are not relayed.
//!
//! The core has no keys. It passes bytes to a [`Seal`] and stores the proof it gets back. Each proof names its
//! certificate by a short tag; a node that lacks the certificate asks for it separately.
#![deny(clippy::cast_possible_truncation)]

use std::fmt;
use std::time::Duration;

use cluster_types::{Claim, Feature, NodeId, State};

pub(crate) use crate::proof::{CERTIFICATE_LEN_MAX, CertificateTag, PROOF_LEN_MAX, Proof};
use crate::user_broadcasts::{Broadcast, BroadcastId};
use crate::wire::{Vote, bytes_of};

/// The feature of a node that signs its broadcasts and passes on the signatures of others, and that neither publishes
/// nor vouches for a member without proof that it exists. A core does all this if it has a seal and its own claim has
/// the feature. It works without waiting for other members, so it is never announced as on or off.
pub const PROOFS: Feature = Feature::fabric(0).expect("a number below 32");

/// The result of checking a proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checked {
    /// The signer made this statement.
    Proven,
    /// The certificate, or this kind of proof, is not known here.
    Unknown,
    /// The signer did not make this statement. The peer that sent it has either not checked it or invented it.
    Forged,
}

/// Signs for this node, and checks the signatures of others.
///
/// [`Swim::with_seal`](crate::Swim::with_seal) attaches it to a core.
///
/// ```
/// use cluster_gossip::{CertificateTag, Checked, NoSeal, Proof, Seal};
/// use cluster_gossip::types::NodeId;
/// use std::hash::{DefaultHasher, Hash, Hasher};
///
/// /// For tests: a hash over the signer's name and the statement stands in for a signature.
/// #[derive(Debug)]
/// struct Hashes {
///     own: NodeId,
/// }
///
/// fn signed(signer: &NodeId, statement: &[u8]) -> Proof {
///     let mut hasher = DefaultHasher::new();
///     (signer, statement).hash(&mut hasher);
///     Proof::new(CertificateTag(0), &hasher.finish().to_le_bytes())
/// }
///
/// impl Seal for Hashes {
///     fn sign(&self, statement: &[u8]) -> Option<Proof> {
///         Some(signed(&self.own, statement))
///     }
///     fn check(&self, signer: &NodeId, statement: &[u8], proof: &Proof) -> Checked {
///         if *proof == signed(signer, statement) { Checked::Proven } else { Checked::Forged }
///     }
///     // There are no certificates that another node could lack.
///     fn certificate(&self, _: CertificateTag) -> Option<Vec<u8>> {
///         None
///     }
///     fn learn(&self, _: &[u8]) -> bool {
///         false
///     }
/// }
///
/// let (a, b): (NodeId, NodeId) = ("a".parse()?, "b".parse()?);
/// let proof = Hashes { own: a.clone() }.sign(b"c is silent").expect("it can always sign");
/// let seal = Hashes { own: b.clone() };
/// assert_eq!(seal.check(&a, b"c is silent", &proof), Checked::Proven);
/// assert_eq!(seal.check(&b, b"c is silent", &proof), Checked::Forged);
///
/// // Without authentication, every statement is believed.
/// assert_eq!(NoSeal.check(&b, b"c is silent", &proof), Checked::Proven);
/// # Ok::<(), cluster_gossip::types::IdError>(())
/// ```
#[doc(alias = "signer")]
pub trait Seal: fmt::Debug + Send + Sync {
    /// Signs a statement. `None` if the key cannot sign it. The statement is then sent unsigned, and believed only by
    /// those who receive it from this node directly.
    fn sign(&self, statement: &[u8]) -> Option<Proof>;

    /// Whether `signer` signed a statement.
    fn check(&self, signer: &NodeId, statement: &[u8], proof: &Proof) -> Checked;

    /// A certificate that is held here, in the form in which it is sent.
    fn certificate(&self, tag: CertificateTag) -> Option<Vec<u8>>;

    /// Adds a certificate that another node sent. Returns whether it is valid here. Only the latest certificates are
    /// kept, up to a limit.
    fn learn(&self, certificate: &[u8]) -> bool;

    /// Whether statements have to be signed.
    fn is_demanded(&self) -> bool {
        true
    }
}

/// Signs nothing and requires no signatures: every member is believed, whatever it says about others. For tests of the
/// core, and for networks without authentication.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoSeal;

impl Seal for NoSeal {
    fn sign(&self, _statement: &[u8]) -> Option<Proof> {
        None
    }

    fn check(&self, _signer: &NodeId, _statement: &[u8], _proof: &Proof) -> Checked {
        Checked::Proven
    }

    fn certificate(&self, _tag: CertificateTag) -> Option<Vec<u8>> {
        None
    }

    fn learn(&self, _certificate: &[u8]) -> bool {
        false
    }

    fn is_demanded(&self) -> bool {
        false
    }
}

/// The bytes that a node signs about itself. They stay the same when others suspect it.
#[must_use]
pub fn statement_of(claim: &Claim) -> Vec<u8> {
    let Claim { node, life, incarnation, state, meta_version, addr, facts } = claim;
    let fields = (node.as_str(), life.get(), incarnation.get(), leaving(*state), meta_version, addr, facts.encode());
    bytes_of(&("cluster/1 of itself", fields))
}

/// Whether a node says that it is present (0), has left (1), or is away for a moment (2).
const fn leaving(state: State) -> u8 {
    match state {
        State::Left => 1,
        State::Away => 2,
        State::Alive | State::Suspect | State::Failed => 0,
    }
}

/// The bytes that an accuser signs.
#[must_use]
pub fn statement_of_vote(subject: &Claim, vote: &Vote) -> Vec<u8> {
    let Vote { accuser, life, sign_ms, silence, unanswered, age: _, ended } = vote;
    let accused = (subject.node.as_str(), subject.life.get(), subject.incarnation.get());
    let millis = |span: &Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let spans = (millis(silence), millis(unanswered));
    let fields = (accuser.as_str(), life.get(), sign_ms, spans, ended);
    bytes_of(&("cluster/1 accuses", accused, fields))
}

/// The bytes that the origin of a broadcast signs.
#[must_use]
pub fn statement_of_broadcast(broadcast: &Broadcast) -> Vec<u8> {
    let Broadcast { id: BroadcastId { origin, life, seq }, payload } = broadcast;
    bytes_of(&("cluster/1 broadcasts", origin.as_str(), life.get(), seq, &payload[..]))
}

/// Whether two claims contain the same statement by their subject, whatever others say about it.
#[must_use]
pub(crate) fn same_statement(a: &Claim, b: &Claim) -> bool {
    (a.life, a.incarnation, a.meta_version, a.addr) == (b.life, b.incarnation, b.meta_version, b.addr)
        && announced_state(a) == announced_state(b)
        && a.facts == b.facts
}

/// The state that the subject of a claim has itself announced, before others accused it.
pub(crate) fn announced_state(claim: &Claim) -> State {
    match claim.state {
        State::Failed if claim.facts.returns_within().is_some() => State::Away,
        State::Suspect | State::Failed => State::Alive,
        own => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Facts, Incarnation, Life};
    use std::time::Duration;

    fn claim() -> Claim {
        let addr = "10.0.0.1:1".parse().unwrap();
        Claim::alive("x".parse().unwrap(), Life::from_raw(7), Incarnation::from_raw(9), addr)
    }

    #[test]
    fn a_proof_names_its_certificate_and_keeps_to_its_length() {
        let proof = Proof::new(CertificateTag(0x0102), &[9; 64]);
        assert_eq!((proof.certificate(), proof.signature()), (CertificateTag(0x0102), &[9; 64][..]));
        assert_eq!(Proof::from_bytes(proof.as_bytes()), Some(proof.clone()));
        assert_eq!(format!("{proof:?}"), "Proof(0000000000000102, 64 bytes)");
        for (len, is_one) in [(0, false), (8, false), (9, true), (PROOF_LEN_MAX, true), (PROOF_LEN_MAX + 1, false)] {
            assert_eq!(Proof::from_bytes(&vec![1; len]).is_some(), is_one, "{len}");
        }
    }

    /// Every part of a statement changes the signed bytes, and an accusation never equals a statement by its subject.
    #[test]
    fn every_part_of_a_statement_is_signed() {
        let claim = claim();
        let others = [
            Claim { node: "y".parse().unwrap(), ..claim.clone() },
            Claim { life: Life::from_raw(8), ..claim.clone() },
            Claim { incarnation: Incarnation::from_raw(10), ..claim.clone() },
            Claim { state: State::Left, ..claim.clone() },
            Claim { state: State::Away, ..claim.clone() },
            Claim { meta_version: 1, ..claim.clone() },
            Claim { addr: "10.0.0.1:2".parse().unwrap(), ..claim.clone() },
            Claim { facts: Facts::decode(&[1, 2, 3]).unwrap(), ..claim.clone() },
        ];
        for other in &others {
            assert_ne!(statement_of(other), statement_of(&claim), "{other:?}");
            assert!(other.node != claim.node || !same_statement(other, &claim), "{other:?}");
        }
        for state in [State::Suspect, State::Failed] {
            let held = Claim { state, ..claim.clone() };
            assert_eq!(statement_of(&held), statement_of(&claim), "its word is the same, whatever others make of it");
            assert!(same_statement(&held, &claim));
        }
        let ms = Duration::from_millis;
        let vote = Vote {
            accuser: "j".parse().unwrap(),
            life: Life::from_raw(3),
            sign_ms: 5,
            silence: ms(6),
            unanswered: ms(2),
            age: ms(1),
            ended: false,
        };
        let votes = [
            Vote { accuser: "k".parse().unwrap(), ..vote.clone() },
            Vote { life: Life::from_raw(4), ..vote.clone() },
            Vote { sign_ms: 6, ..vote.clone() },
            Vote { silence: ms(7), ..vote.clone() },
            Vote { unanswered: ms(3), ..vote.clone() },
            Vote { ended: true, ..vote.clone() },
        ];
        let signed = statement_of_vote(&claim, &vote);
        for other in &votes {
            assert_ne!(statement_of_vote(&claim, other), signed, "{other:?}");
        }
        for other in &others[..3] {
            assert_ne!(statement_of_vote(other, &vote), signed, "{other:?}");
        }
        assert_eq!(statement_of_vote(&claim, &Vote { age: ms(99), ..vote }), signed, "each who holds it counts that");
        assert_ne!(signed, statement_of(&claim));
    }
}
