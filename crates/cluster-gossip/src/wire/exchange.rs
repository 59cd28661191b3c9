//! Requests and answers on streams: joining, comparing views, fetching metadata, and probing when datagrams get no
//! answer.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_types::limits::MEMBERS_MAX;
use cluster_types::{Metadata, NodeId};
use serde::Deserialize;

use super::update::Update;
use super::{Read, WireError, body, body_and_rest, bytes_of, put, put_sized};
use crate::proof::{CERTIFICATE_LEN_MAX, CertificateTag};

/// Metadata of up to this many bytes is included in lists of members. Longer metadata is fetched separately.
pub(crate) const INLINE_METADATA_MAX: usize = 512;

/// Up to this many members, the whole view is sent at once: the buckets alone are as long as thirty entries.
pub(crate) const WHOLE_MAX: usize = 32;

/// How many members' metadata one request may ask for.
pub(crate) const BODIES_MAX: usize = 1_024;

/// How many bytes of metadata one answer contains, unless the first member's is longer.
pub(crate) const BODIES_LEN_MAX: usize = 256 * 1_024;

/// How long a list of members may be, in bytes, unless a single bucket is longer. Longer lists are sent in pages.
pub(crate) const PAGE_LEN_MAX: usize = 256 * 1_024;

/// A member in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// What is known about it.
    pub update: Update,
    /// Its metadata, if it is known and included. Lists leave out long metadata.
    pub metadata: Option<Metadata>,
    /// How long ago it went away, failed or left; zero if it takes part. In whole seconds on the wire.
    pub gone_for: Duration,
}

/// A request on a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Let me join; this is me.
    Join(Entry),
    /// This is the hash of my view. Is yours the same?
    Sync {
        /// See [`Swim`](crate::Swim): equal views have equal roots.
        root: [u8; 16],
    },
    /// This is what I know about the members in the buckets where our views differ. What do you know that is newer?
    Compare {
        /// The numbers of the buckets.
        buckets: BTreeSet<u8>,
        /// The asking node's entries for the members in them.
        entries: Vec<Entry>,
    },
    /// This is what you did not know.
    Push(Vec<Entry>),
    /// Are you there? Sent when datagrams get no answer.
    Probe,
    /// What is the metadata of these members?
    Metadata(Vec<NodeId>),
    /// Which certificates have these tags?
    Certificates(Vec<CertificateTag>),
}

/// An answer on a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// You have joined, or our views differ. This is what I know.
    Entries(Vec<Entry>),
    /// As [`Entries`](Self::Entries), but there is more. Ask for it with [`Request::Compare`].
    Page {
        /// The first bucket that was left out.
        next: u8,
        /// The entries of the buckets before it.
        entries: Vec<Entry>,
    },
    /// Our views differ, and mine is long. These are the hashes of its 256 buckets.
    Buckets(Vec<u64>),
    /// Our views are the same, or I have merged what you sent.
    Same,
    /// I am here.
    Here,
    /// Those of the requested certificates that I have.
    Certificates(Vec<Vec<u8>>),
    /// I do not know this request: my version is older.
    Unsupported,
}

const JOIN: u16 = 32;
const SYNC: u16 = 33;
const PUSH: u16 = 34;
const PROBE: u16 = 35;
const METADATA: u16 = 36;
const COMPARE: u16 = 37;
const CERTIFICATES: u16 = 38;
const ENTRIES: u16 = 40;
const SAME: u16 = 41;
const HERE: u16 = 42;
const BUCKETS: u16 = 43;
const UNSUPPORTED: u16 = 44;
const HELD: u16 = 45;
const PAGE: u16 = 46;

/// How many certificates one request may ask for.
pub(crate) const CERTIFICATES_MAX: usize = 16;

/// In lists, each entry has its length in front.
#[derive(Deserialize)]
struct WireEntry<'a> {
    update: &'a [u8],
    #[serde(borrow)]
    metadata: Option<Vec<(&'a str, &'a str)>>,
    gone_s: u32,
}

impl Entry {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.put(&mut bytes);
        bytes
    }

    /// Appends the fields of a [`WireEntry`].
    fn put(&self, bytes: &mut Vec<u8>) {
        self.update.put(bytes);
        let metadata = self.metadata.as_ref().map(|metadata| Vec::from_iter(metadata.iter()));
        put(bytes, &(metadata, u32::try_from(self.gone_for.as_secs()).unwrap_or(u32::MAX)));
    }

    /// An upper bound of its length in a list, in bytes.
    pub(crate) fn len_max(&self) -> usize {
        // The numbers, addresses and length prefixes of an entry and of a vote, each at its longest.
        const ENTRY: usize = 100;
        const VOTE: usize = 37;
        let Update { claim, vote, proof } = &self.update;
        let vote = vote.as_ref().map_or(0, |vote| VOTE + vote.accuser.as_str().len());
        let proof = proof.as_ref().map_or(0, |proof| proof.as_bytes().len());
        let metadata = self.metadata.as_ref().map_or(0, |metadata| metadata.len() + 6 * metadata.iter().count());
        ENTRY + claim.node.as_str().len() + claim.facts.unknown().len() + vote + proof + metadata
    }

    /// Decodes one entry. `None` if its update uses something that this version does not know.
    fn decode(bytes: &[u8]) -> Result<Option<Self>, WireError> {
        let wire: WireEntry<'_> = body(bytes)?;
        let metadata = |pairs: Vec<(&str, &str)>| {
            let pairs = pairs.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned()));
            Metadata::new(pairs).map_err(|e| WireError::Body { reason: e.to_string() })
        };
        let metadata = wire.metadata.map(metadata).transpose()?;
        let gone_for = Duration::from_secs(u64::from(wire.gone_s));
        Ok(Update::decode(wire.update)?.map(|update| Self { update, metadata, gone_for }))
    }
}

/// Appends a list: the number of entries, and each with its length.
fn with_list(mut bytes: Vec<u8>, entries: &[Entry]) -> Vec<u8> {
    put(&mut bytes, &entries.len().min(MEMBERS_MAX));
    entries.iter().take(MEMBERS_MAX).for_each(|entry| put_sized(&mut bytes, |bytes| entry.put(bytes)));
    bytes
}

fn decode_entries(bytes: &[u8]) -> Result<Read<Vec<Entry>>, WireError> {
    // The count comes first and is checked before anything is allocated.
    if let Ok((count, _)) = postcard::take_from_bytes::<u64>(bytes)
        && count > MEMBERS_MAX as u64
    {
        return Err(too_many(count));
    }
    entries_of(&body::<Vec<&[u8]>>(bytes)?)
}

const fn at_most(found: usize) -> Result<(), WireError> {
    if found > CERTIFICATES_MAX {
        return Err(WireError::Range { field: "count of certificates", found: found as u64 });
    }
    Ok(())
}

const fn too_many(found: u64) -> WireError {
    WireError::Range { field: "count of members", found }
}

/// One name, then a list of the others.
fn names(bytes: &[u8]) -> Result<Vec<NodeId>, WireError> {
    let (first, others): (&str, Vec<&str>) = body(bytes)?;
    if others.len() >= BODIES_MAX {
        return Err(too_many(others.len() as u64 + 1));
    }
    Ok([first].into_iter().chain(others).map(NodeId::new).collect::<Result<_, _>>()?)
}

/// The entries that were understood, and how many were skipped.
fn entries_of(wire: &[&[u8]]) -> Result<Read<Vec<Entry>>, WireError> {
    if wire.len() > MEMBERS_MAX {
        return Err(too_many(wire.len() as u64));
    }
    let read = wire.iter().map(|entry| Entry::decode(entry)).collect::<Result<Vec<_>, _>>()?;
    let skipped = read.iter().filter(|entry| entry.is_none()).count() as u64;
    Ok(Read { value: read.into_iter().flatten().collect(), skipped })
}

impl Request {
    /// The frame's kind and body.
    #[must_use]
    pub fn encode(&self) -> (u16, Vec<u8>) {
        match self {
            Self::Join(entry) => (JOIN, entry.encode()),
            Self::Sync { root } => (SYNC, bytes_of(root)),
            Self::Compare { buckets, entries } => (COMPARE, with_list(bytes_of(buckets), entries)),
            Self::Push(entries) => (PUSH, with_list(Vec::new(), entries)),
            Self::Probe => (PROBE, Vec::new()),
            Self::Metadata(nodes) => {
                let mut names = nodes.iter().map(NodeId::as_str);
                (METADATA, bytes_of(&(names.next().unwrap_or_default(), names.collect::<Vec<_>>())))
            }
            // Fixed width, like the buckets: they are hashes.
            Self::Certificates(tags) => {
                (CERTIFICATES, bytes_of(&tags.iter().map(|tag| tag.0.to_le_bytes()).collect::<Vec<[u8; 8]>>()))
            }
        }
    }

    /// Decodes a frame.
    ///
    /// # Errors
    /// Fails for an unknown kind, and for a body that does not match its kind.
    pub fn decode(kind: u16, bytes: &[u8]) -> Result<Read<Self>, WireError> {
        Ok(match kind {
            JOIN => Read::whole(Self::Join(Entry::decode(bytes)?.ok_or(WireError::Newcomer)?)),
            SYNC => Read::whole(Self::Sync { root: body(bytes)? }),
            COMPARE => {
                let (buckets, wire): (BTreeSet<u8>, Vec<&[u8]>) = body(bytes)?;
                entries_of(&wire)?.map(|entries| Self::Compare { buckets, entries })
            }
            PUSH => decode_entries(bytes)?.map(Self::Push),
            PROBE => Read::whole(Self::Probe),
            METADATA => Read::whole(Self::Metadata(names(bytes)?)),
            CERTIFICATES => {
                let tags: Vec<[u8; 8]> = body(bytes)?;
                at_most(tags.len())?;
                let tags = tags.into_iter().map(u64::from_le_bytes).map(CertificateTag);
                Read::whole(Self::Certificates(tags.collect()))
            }
            kind => return Err(WireError::Kind { kind }),
        })
    }
}

impl Answer {
    /// The frame's kind and body.
    #[must_use]
    pub fn encode(&self) -> (u16, Vec<u8>) {
        match self {
            Self::Entries(entries) => (ENTRIES, with_list(Vec::new(), entries)),
            Self::Page { next, entries } => (PAGE, with_list(vec![*next], entries)),
            Self::Buckets(buckets) => (BUCKETS, buckets.iter().flat_map(|bucket| bucket.to_le_bytes()).collect()),
            Self::Same => (SAME, Vec::new()),
            Self::Here => (HERE, Vec::new()),
            Self::Certificates(held) => {
                let mut bytes = bytes_of(&held.len());
                held.iter().for_each(|one| put_sized(&mut bytes, |bytes| bytes.extend_from_slice(one)));
                (HELD, bytes)
            }
            Self::Unsupported => (UNSUPPORTED, Vec::new()),
        }
    }

    /// Decodes a frame.
    ///
    /// # Errors
    /// Fails for an unknown kind, and for a body that does not match its kind.
    pub fn decode(kind: u16, bytes: &[u8]) -> Result<Read<Self>, WireError> {
        Ok(match kind {
            ENTRIES => decode_entries(bytes)?.map(Self::Entries),
            PAGE => {
                let (next, list) = body_and_rest(bytes)?;
                decode_entries(list)?.map(|entries| Self::Page { next, entries })
            }
            // Fixed width: they are hashes, which a variable-length encoding would only make longer.
            BUCKETS => {
                let short = WireError::Range { field: "bytes of buckets", found: bytes.len() as u64 };
                let (words, _) = bytes.get(..8 * crate::digest::BUCKETS).ok_or(short)?.as_chunks::<8>();
                Read::whole(Self::Buckets(words.iter().map(|word| u64::from_le_bytes(*word)).collect()))
            }
            SAME => Read::whole(Self::Same),
            HERE => Read::whole(Self::Here),
            HELD => {
                let held: Vec<&[u8]> = body(bytes)?;
                at_most(held.len())?;
                if let Some(long) = held.iter().find(|certificate| certificate.len() > CERTIFICATE_LEN_MAX) {
                    return Err(WireError::Range { field: "bytes of a certificate", found: long.len() as u64 });
                }
                Read::whole(Self::Certificates(held.into_iter().map(<[u8]>::to_vec).collect()))
            }
            UNSUPPORTED => Read::whole(Self::Unsupported),
            kind => return Err(WireError::Kind { kind }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_liars_count_does_not_allocate() {
        // A count of 2^32 - 1 entries in five bytes, then nothing.
        let error = Request::decode(PUSH, &[0xff, 0xff, 0xff, 0xff, 0x0f]).unwrap_err();
        assert_eq!(error, WireError::Range { field: "count of members", found: u64::from(u32::MAX) });
        assert_eq!(Request::decode(ENTRIES, &[]), Err(WireError::Kind { kind: ENTRIES }));
        assert_eq!(Answer::decode(JOIN, &[]), Err(WireError::Kind { kind: JOIN }));
        assert!(!WireError::Kind { kind: JOIN }.is_unknown_kind(), "it is known, and belongs elsewhere");
        assert!(Answer::decode(47, &[]).unwrap_err().is_unknown_kind());
    }

    proptest! {
        #[test]
        fn no_bytes_panic(kind in 30u16..47, bytes: Vec<u8>) {
            let _ = Request::decode(kind, &bytes);
            let _ = Answer::decode(kind, &bytes);
        }
    }
}
