//! Compression of message bodies, where the sender asks for it and it helps.
//!
//! The sender compresses in its own task, and uses only what the receiver's hello says that it can read. A packed body
//! begins with a byte for the method: 0 none, 1 LZ4, 2 Zstandard. It also states its unpacked length, which is checked
//! before unpacking, so that a short body cannot expand beyond what is accepted.
//!
//! `unpacks` is the byte of the receiver's hello in which bit `n` says that it reads method `n`.
//! A new method needs a new code, a bit in [`BUILT_IN`], and arms in `code`, `of`, `compress`, `len_of` and `expand`.
//! Its Cargo feature must also be in the `cfg` of the last arm of `compress`. The codes 3 to 5 are free.

use bytes::{BufMut, Bytes, BytesMut};

/// How a body is compressed. If one of the sides is built without the method (features `lz4` and `zstd`), bodies are
/// sent uncompressed.
///
/// ```
/// use cluster_pool::peer::Compression;
/// use cluster_pool::{Channel, Message};
///
/// let rows = "eu-1;ready;0;0;0\n".repeat(1_000);
/// let message = Message::new(Channel(7), rows).with_compression(Compression::Lz4);
/// assert_eq!(message.compression, Some(Compression::Lz4));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Compression {
    /// LZ4: takes little CPU, for fast networks.
    Lz4,
    /// Zstandard at its first level: a third shorter than LZ4, for four times the CPU.
    Zstd,
}

/// Bodies up to this length are not compressed: they fit into a few packets.
const SHORT_LEN_MAX: usize = 4 * 1024;

/// The methods that are built in, one bit each, as announced in the hello.
pub(crate) const BUILT_IN: u8 = (cfg!(feature = "lz4") as u8) << 1 | (cfg!(feature = "zstd") as u8) << 2;

/// The code of a packed body that is not compressed. A short request has it if it wants a compressed reply.
const PLAIN: u8 = 0;

/// Why a body cannot be unpacked. Readers report it as a malformed frame, or refuse only the item if it has an order
/// key and its length could be read. None of them falls back to another method.
pub(crate) type Unreadable = String;

impl Compression {
    const fn code(self) -> u8 {
        match self {
            Self::Lz4 => 1,
            Self::Zstd => 2,
        }
    }

    /// The method with this code; `None` if it is unknown here.
    const fn of(code: u8) -> Option<Self> {
        match code {
            1 => Some(Self::Lz4),
            2 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Whether both this side and a peer that announced these bits can read it.
    const fn is_known_to(self, unpacks: u8) -> bool {
        BUILT_IN & unpacks & 1 << self.code() != 0
    }

    /// Returns `None` if the method is not built in, or fails.
    fn compress(self, body: &[u8]) -> Option<Vec<u8>> {
        match self {
            #[cfg(feature = "lz4")]
            Self::Lz4 => Some(lz4_flex::block::compress_prepend_size(body)),
            #[cfg(feature = "zstd")]
            Self::Zstd => zstd::bulk::compress(body, 1).ok(),
            #[cfg(not(all(feature = "lz4", feature = "zstd")))]
            _ => {
                let _ = body;
                None
            }
        }
    }
}

/// Packs a body for a peer that announced these bits; `None` if it is best sent as it is.
pub(crate) fn pack(body: &Bytes, how: Option<Compression>, unpacks: u8) -> Option<Bytes> {
    let how = how.filter(|how| how.is_known_to(unpacks) && body.len() > SHORT_LEN_MAX)?;
    // A saving of less than an eighth is not worth the receiver's work.
    let shorter = how.compress(body).filter(|packed| packed.len() <= body.len() / 8 * 7)?;
    Some(with_code(how.code(), &shorter))
}

fn with_code(code: u8, body: &[u8]) -> Bytes {
    let mut packed = BytesMut::with_capacity(1 + body.len());
    packed.put_u8(code);
    packed.extend_from_slice(body);
    packed.freeze()
}

/// Packs a request whose reply may be compressed, too: first the wanted method, then the body, compressed or not.
/// Returns `None` if the two sides do not share the method; the request then goes in an ordinary frame.
pub(crate) fn pack_request(body: &Bytes, how: Option<Compression>, unpacks: u8) -> Option<Bytes> {
    let wanted = how.filter(|how| how.is_known_to(unpacks))?.code();
    let body = pack(body, how, unpacks).unwrap_or_else(|| with_code(PLAIN, body));
    Some(with_code(wanted, &body))
}

/// Splits such a request into the wanted method and the packed body. With an unknown method, the reply is not
/// compressed.
pub(crate) fn split_request(body: &Bytes) -> (Option<Compression>, Bytes) {
    let wanted = body.first().and_then(|code| Compression::of(*code));
    (wanted, body.slice(body.len().min(1)..))
}

/// Whether a packed body is not compressed, so that unpacking it takes no memory.
pub(crate) fn is_plain(packed: &[u8]) -> bool {
    packed.first() == Some(&PLAIN)
}

/// Whether a peer that announced these bits can read the body. A queued message may have been packed for an earlier
/// link, and the peer restarted with other features since. If it cannot, the sender unpacks the body and sends that.
pub(crate) fn is_read_by(packed: &[u8], unpacks: u8) -> bool {
    is_plain(packed)
        || packed.first().and_then(|code| Compression::of(*code)).is_some_and(|how| how.is_known_to(unpacks))
}

/// The unpacked length that a packed body states.
pub(crate) fn len_of(packed: &[u8]) -> Result<usize, Unreadable> {
    match packed.split_first() {
        Some((&PLAIN, body)) => Ok(body.len()),
        #[cfg(feature = "lz4")]
        Some((1, body)) => {
            let len = body.first_chunk().map(|len| u32::from_le_bytes(*len) as usize);
            len.ok_or_else(|| "an LZ4-compressed body without a length".into())
        }
        #[cfg(feature = "zstd")]
        Some((2, body)) => match zstd::zstd_safe::get_frame_content_size(body) {
            Ok(Some(len)) => usize::try_from(len).map_err(|e| e.to_string()),
            _ => Err("a Zstandard-compressed body without a length".into()),
        },
        Some((code, _)) => Err(format!("a body with unknown compression method {code}")),
        None => Err("a compressed body without a method byte".into()),
    }
}

/// Unpacks a body to its [stated length](len_of), which the caller has checked.
pub(crate) fn unpack(packed: &Bytes) -> Result<Bytes, Unreadable> {
    let len = len_of(packed)?;
    let body = match packed.split_first() {
        Some((&code, body)) if code != PLAIN => expand(code, body, len)?,
        _ => return Ok(packed.slice(1..)),
    };
    if body.len() == len { Ok(body.into()) } else { Err(format!("{} bytes where {len} were announced", body.len())) }
}

/// Decompresses what follows the method's byte. `len` is the stated length.
fn expand(code: u8, body: &[u8], len: usize) -> Result<Vec<u8>, Unreadable> {
    match code {
        #[cfg(feature = "lz4")]
        1 => lz4_flex::block::decompress_size_prepended(body).map_err(|e| e.to_string()),
        #[cfg(feature = "zstd")]
        2 => zstd::bulk::decompress(body, len).map_err(|e| e.to_string()),
        _ => Err(format!("{} bytes with unknown compression method {code}, {len} uncompressed", body.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: u8 = 0xff;

    fn ways() -> impl Iterator<Item = Compression> {
        [Compression::Lz4, Compression::Zstd].into_iter().filter(|way| way.is_known_to(ALL))
    }

    #[test]
    fn a_body_goes_uncompressed_if_it_does_not_shrink_or_the_peer_lacks_the_codec() {
        let rows = Bytes::from("one row like the others\n".repeat(1_000));
        // Random data, in which nothing repeats.
        let mut noise = cluster_types::Seed::new(1).stream();
        let noise: Bytes = (0..4_000).flat_map(|_| noise.next_u64().to_le_bytes()).collect::<Vec<u8>>().into();
        for way in ways() {
            assert_eq!(pack(&rows.slice(..SHORT_LEN_MAX), Some(way), ALL), None, "short");
            assert_eq!(pack(&rows, Some(way), 0), None, "not known there");
            assert_eq!(pack(&noise, Some(way), ALL), None, "no shorter");
            let packed = pack(&rows, Some(way), ALL).unwrap();
            assert!(packed.len() < rows.len() / 20, "{way:?}: {}", packed.len());
            assert_eq!((len_of(&packed), unpack(&packed)), (Ok(rows.len()), Ok(rows.clone())));
        }
        assert_eq!(pack(&rows, None, ALL), None);
    }

    /// A compressor may find other bytes for the same body, so only the reading is compared.
    #[test]
    fn bodies_packed_by_0_9_0_are_read() {
        for way in ways() {
            let name = if way == Compression::Lz4 { "packed, LZ4" } else { "packed, Zstandard" };
            let recorded = crate::wire::recorded::of_0_9_0(name);
            assert_eq!(recorded[0], way.code());
            assert_eq!(unpack(&recorded.into()).unwrap(), "a".repeat(5_000));
        }
    }

    #[test]
    fn a_request_says_how_it_wants_to_be_answered() {
        for way in ways() {
            let asked = pack_request(&Bytes::from_static(b"all rows"), Some(way), ALL).unwrap();
            let (wanted, body) = split_request(&asked);
            assert_eq!((wanted, unpack(&body)), (Some(way), Ok(Bytes::from_static(b"all rows"))));
        }
        assert_eq!(pack_request(&Bytes::new(), Some(Compression::Lz4), 0), None);
        assert_eq!(split_request(&Bytes::new()), (None, Bytes::new()));
    }

    /// For any bytes, nothing panics, and no body becomes longer than it states.
    #[test]
    fn unpacking_a_malformed_body_is_an_error() {
        for wrong in [&[][..], &[9, 1, 2], &[1], &[1, 5, 0, 0, 0, 0xff], &[2], &[2, 0x28, 0xb5, 0x2f, 0xfd], &[2; 40]] {
            assert!(unpack(&Bytes::copy_from_slice(wrong)).is_err(), "{wrong:?}");
        }
        for way in ways() {
            let packed = pack(&Bytes::from(vec![0; 100_000]), Some(way), ALL).unwrap();
            let mut lying = packed.to_vec();
            // LZ4 bodies begin with their length.
            if way == Compression::Lz4 {
                lying[1..5].copy_from_slice(&50_000_u32.to_le_bytes());
                assert!(unpack(&lying.into()).is_err());
            }
            assert!(unpack(&packed.slice(..packed.len() - 1)).is_err(), "cut short");
        }
    }
}
