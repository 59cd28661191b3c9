//! Writes and reads the file of an export, as a stream of frames with a length prefix.
//!
//! The first frame is the header, each further one is a page of rows, and an empty page ends the file. Each frame ends
//! with a checksum of all frames so far, so none can be changed, lost or moved unnoticed. The format is released, and
//! `docs/dev/durable.md` has its bytes.
//!
//! Frames are in postcard, which names no fields. So a change to [`Header`] or [`Item`] needs a new `FORMAT`, and the
//! reader must go on taking the old one.

use std::io::{self, Read, Write};

use cluster_manager::shards::SHARDS_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::failed;
use super::group::Header;
use super::rows::Item;

const MAGIC: &[u8] = b"cluster-durable export ";
const FORMAT: &[u8] = b"1\n";

/// The longest frame that is accepted, which is twice the longest page.
const FRAME_LEN_MAX: usize = 16 * 1024 * 1024;
const CHECK_LEN: usize = 8;

/// Adds a frame to the running hash, and returns the checksum of all frames so far.
fn checksum_after(chain: &mut blake3::Hasher, frame: &[u8]) -> [u8; CHECK_LEN] {
    *chain.update(frame).finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
}

pub(super) struct Writer<W> {
    output: W,
    chain: blake3::Hasher,
}

impl<W: Write> Writer<W> {
    pub(super) fn create(mut output: W, header: &Header) -> io::Result<Self> {
        output.write_all(&[MAGIC, FORMAT].concat())?;
        let mut writer = Self { output, chain: blake3::Hasher::default() };
        writer.frame(header).map(|()| writer)
    }

    fn frame(&mut self, value: &(impl Serialize + ?Sized)) -> io::Result<()> {
        let frame = postcard::to_stdvec(value).map_err(io::Error::other)?;
        if frame.len() > FRAME_LEN_MAX {
            return Err(failed("a row is longer than any that a node writes: repair or delete it"));
        }
        let parts = [&(frame.len() as u32).to_be_bytes()[..], &frame, &checksum_after(&mut self.chain, &frame)];
        let written = parts.iter().try_for_each(|part| self.output.write_all(part));
        written.map_err(|error| failed(format!("the export cannot be written: {error}")))
    }

    /// Writes a page. An empty one marks the end of the file.
    pub(super) fn write(&mut self, items: &[Item]) -> io::Result<()> {
        self.frame(items)
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.write(&[])?;
        self.output.flush()
    }
}

pub(super) struct Reader<R> {
    input: R,
    chain: blake3::Hasher,
}

fn damaged() -> io::Error {
    failed("it is damaged: copy it again as a binary file, or make a new export")
}

impl<R: Read> Reader<R> {
    pub(super) fn open(mut input: R) -> io::Result<(Self, Header)> {
        let mut start = Vec::new();
        input.by_ref().take((MAGIC.len() + FORMAT.len()) as u64).read_to_end(&mut start)?;
        match start.strip_prefix(MAGIC) {
            Some(FORMAT) => {}
            Some([b'2'..=b'9', ..]) => return Err(failed("it has a later format: upgrade this program")),
            Some(_) => return Err(damaged()),
            None => return Err(failed("it is no export of cluster-durable; if it is compressed, unpack it first")),
        }
        let mut reader = Self { input, chain: blake3::Hasher::default() };
        let header: Header = reader.frame()?;
        if (1..=SHARDS_MAX).contains(&header.shards) { Ok((reader, header)) } else { Err(damaged()) }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.input.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => failed("it is cut short: copy it again, or make a new export"),
            _ => error,
        })
    }

    fn frame<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut len = [0; 4];
        self.fill(&mut len)?;
        let len = Some(u32::from_be_bytes(len) as usize).filter(|len| *len <= FRAME_LEN_MAX).ok_or_else(damaged)?;
        let mut frame = vec![0; len];
        self.fill(&mut frame)?;
        let mut check = [0; CHECK_LEN];
        self.fill(&mut check)?;
        if check != checksum_after(&mut self.chain, &frame) {
            return Err(damaged());
        }
        postcard::from_bytes(&frame).map_err(|_malformed| damaged())
    }

    /// Returns the next page, or `None` at the end of a whole file.
    pub(super) fn read(&mut self) -> io::Result<Option<Vec<Item>>> {
        let items: Vec<Item> = self.frame()?;
        if items.is_empty() && self.input.read(&mut [0])? > 0 {
            return Err(failed("it goes on after its end: import each export by itself"));
        }
        Ok(Some(items).filter(|items| !items.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tool::group::Counts;

    fn header() -> Header {
        let counts = Counts { states: 1, ids: 2, messages: 3 };
        let name = "g".into();
        Header {
            name,
            shards: 4,
            origin: 5,
            version: 6,
            is_store_arbiter: true,
            token: 7,
            sequence: 8,
            clock: 9,
            counts,
        }
    }

    fn items() -> Vec<Item> {
        vec![
            Item::State { key: "k".into(), body: "s".into() },
            Item::Receipt { id: "i".into(), remaining_ms: 2, body: "r".into() },
            Item::Message { key: "k".into(), due: 3, id: "i".into(), failures: 4, body: "m".into() },
        ]
    }

    fn read(bytes: &[u8]) -> io::Result<(Header, Vec<Item>)> {
        let (mut reader, header) = Reader::open(bytes)?;
        let pages = std::iter::from_fn(|| reader.read().transpose()).collect::<io::Result<Vec<_>>>()?;
        Ok((header, pages.concat()))
    }

    /// Builds the file as `docs/dev/durable.md` describes it.
    fn by_hand() -> Vec<u8> {
        let frames: [&[u8]; 3] = [
            b"\x01g\x04\x05\x06\x01\x07\x08\x09\x01\x02\x03",
            b"\x03\x00\x01k\x01s\x01\x01i\x02\x01r\x02\x01k\x03\x01i\x04\x01m",
            b"\x00",
        ];
        let mut file = b"cluster-durable export 1\n".to_vec();
        for (last, frame) in frames.iter().enumerate() {
            let hash = blake3::hash(&frames[..=last].concat());
            file.extend([&[0, 0, 0, frame.len() as u8], *frame, &hash.as_bytes()[..8]].concat());
        }
        file
    }

    #[test]
    fn an_export_keeps_its_form() {
        let mut file = Vec::new();
        let mut writer = Writer::create(&mut file, &header()).unwrap();
        writer.write(&items()).and_then(|()| writer.finish()).unwrap();
        assert_eq!(file, by_hand());
        assert_eq!(read(&file).unwrap(), (header(), items()));
    }

    #[test]
    fn any_cut_changed_or_added_byte_is_noticed() {
        let whole = by_hand();
        for offset in 0..whole.len() {
            let mut changed = whole.clone();
            changed[offset] ^= 1;
            assert!(read(&whole[..offset]).is_err() && read(&changed).is_err(), "at {offset}");
        }
        assert!(read(&whole.repeat(2)).unwrap_err().to_string().contains("after its end"));
    }
}
