//! Writes and reads the file of an export or a backup, as a stream of frames with a length prefix.
//!
//! The first frame describes the groups. Each group then has its pages of rows, and an empty page that ends it. Each
//! frame ends with a checksum of all frames so far, so none can be changed, lost or moved unnoticed. The format is
//! released, and `docs/dev/durable.md` has its bytes.
//!
//! Frames are in postcard, which names no fields. So a change to [`Header`] or [`Item`] needs a new `FORMAT`, and the
//! reader must go on taking the old one.
#![deny(clippy::cast_possible_truncation)]

use std::fmt;
use std::io::{self, Read, Write};

use cluster_manager::shards::SHARDS_MAX;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::failed;
use super::group::Header;
use super::rows::Item;

const EXPORT: &[u8; MAGIC_LEN] = b"cluster-durable export ";
const BACKUP: &[u8; MAGIC_LEN] = b"cluster-durable backup ";
const MAGIC_LEN: usize = 23;
const FORMAT: &[u8] = b"1\n";

/// The longest frame that is accepted, which is twice the longest page.
const FRAME_LEN_MAX: usize = 16 * 1024 * 1024;
const CHECK_LEN: usize = 8;

/// A page ends at either of these.
const PAGE_ROWS_MAX: usize = 2_000;
const PAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// What a file's first frame says.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Contents {
    Export(Header),
    Backup(Manifest),
}

/// The order of these fields is part of the format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// The store's name and its time in UTC are only for people.
    pub(super) store: String,
    pub(super) time: String,
    pub(super) groups: Vec<Header>,
}

impl Contents {
    pub(super) fn headers(&self) -> &[Header] {
        match self {
            Self::Export(header) => std::slice::from_ref(header),
            Self::Backup(manifest) => &manifest.groups,
        }
    }
}

impl fmt::Display for Manifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the backup was taken at {} UTC from {}", self.time, self.store)
    }
}

/// Adds a frame to the running hash, and returns the checksum of all frames so far.
fn checksum_after(chain: &mut blake3::Hasher, frame: &[u8]) -> [u8; CHECK_LEN] {
    *chain.update(frame).finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
}

pub(super) struct Writer<W> {
    output: W,
    chain: blake3::Hasher,
    page: Vec<Item>,
    page_bytes: usize,
}

fn unwritable(error: io::Error) -> io::Error {
    failed(format!("the output cannot be written: {error}"))
}

impl<W: Write> Writer<W> {
    pub(super) fn create(output: W, contents: &Contents) -> io::Result<Self> {
        let mut writer = Self { output, chain: blake3::Hasher::default(), page: Vec::new(), page_bytes: 0 };
        match contents {
            Contents::Export(header) => writer.begin(EXPORT, header)?,
            Contents::Backup(manifest) => writer.begin(BACKUP, manifest)?,
        }
        Ok(writer)
    }

    fn begin(&mut self, magic: &[u8], first: &impl Serialize) -> io::Result<()> {
        self.output.write_all(&[magic, FORMAT].concat()).map_err(unwritable)?;
        self.frame(first)
    }

    fn frame(&mut self, value: &(impl Serialize + ?Sized)) -> io::Result<()> {
        let frame = postcard::to_vec(value).map_err(io::Error::other)?;
        let len = u32::try_from(frame.len()).ok().filter(|_| frame.len() <= FRAME_LEN_MAX);
        let len = len.ok_or_else(|| failed("a row is longer than any that a node writes: repair or delete it"))?;
        let parts = [&len.to_be_bytes()[..], &frame, &checksum_after(&mut self.chain, &frame)];
        parts.iter().try_for_each(|part| self.output.write_all(part)).map_err(unwritable)
    }

    pub(super) fn add(&mut self, item: Item) -> io::Result<()> {
        self.page_bytes += item.bytes();
        self.page.push(item);
        let is_full = self.page.len() >= PAGE_ROWS_MAX || self.page_bytes >= PAGE_BYTES_MAX;
        if is_full { self.write_page() } else { Ok(()) }
    }

    fn write_page(&mut self) -> io::Result<()> {
        self.page_bytes = 0;
        let page = std::mem::take(&mut self.page);
        self.frame(&page)
    }

    /// Writes the rest of a group, and the empty page. The file is whole once its last group has ended.
    pub(super) fn end_group(&mut self) -> io::Result<()> {
        if !self.page.is_empty() {
            self.write_page()?;
        }
        self.write_page()
    }
}

pub(super) struct Reader<R> {
    input: R,
    chain: blake3::Hasher,
    groups_left: usize,
}

fn damaged() -> io::Error {
    failed("it is damaged: copy it again as a binary file, or make a new one")
}

impl<R: Read> Reader<R> {
    pub(super) fn open(mut input: R) -> io::Result<(Self, Contents)> {
        let mut start = Vec::new();
        input.by_ref().take((MAGIC_LEN + FORMAT.len()) as u64).read_to_end(&mut start)?;
        match start.strip_prefix(EXPORT).or(start.strip_prefix(BACKUP)) {
            Some(FORMAT) => {}
            Some([b'2'..=b'9', ..]) => return Err(failed("it has a later format: upgrade this program")),
            Some(_) => return Err(damaged()),
            None if start.is_empty() => return Err(failed("it is empty, and so no export or backup")),
            None => {
                return Err(failed(
                    "it is no export or backup of cluster-durable; if it is compressed, unpack it first",
                ));
            }
        }
        let mut reader = Self { input, chain: blake3::Hasher::default(), groups_left: 0 };
        let contents = if start.starts_with(EXPORT) {
            Contents::Export(reader.frame()?)
        } else {
            Contents::Backup(reader.frame()?)
        };
        let headers = contents.headers();
        if headers.is_empty() || headers.iter().any(|header| !(1..=SHARDS_MAX).contains(&header.shards)) {
            return Err(damaged());
        }
        reader.groups_left = headers.len();
        Ok((reader, contents))
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.input.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => failed("it is cut short: copy it again, or make a new one"),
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

    /// Returns the current group's next page, or `None` at its end. The last group ends only if the file is whole.
    pub(super) fn read(&mut self) -> io::Result<Option<Vec<Item>>> {
        let items: Vec<Item> = self.frame()?;
        if !items.is_empty() {
            return Ok(Some(items));
        }
        self.groups_left -= 1;
        if self.groups_left == 0 && self.input.read(&mut [0])? > 0 {
            return Err(failed("it goes on after its end: load each file by itself"));
        }
        Ok(None)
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

    fn read(bytes: &[u8]) -> io::Result<(Contents, Vec<Vec<Item>>)> {
        let (mut reader, contents) = Reader::open(bytes)?;
        let mut groups = Vec::new();
        for _ in contents.headers() {
            let pages = std::iter::from_fn(|| reader.read().transpose()).collect::<io::Result<Vec<_>>>()?;
            groups.push(pages.concat());
        }
        Ok((contents, groups))
    }

    const HEADER: &[u8] = b"\x01g\x04\x05\x06\x01\x07\x08\x09\x01\x02\x03";
    const PAGE: &[u8] = b"\x03\x00\x01k\x01s\x01\x01i\x02\x01r\x02\x01k\x03\x01i\x04\x01m";
    const END: &[u8] = b"\x00";

    /// Builds a file as `docs/dev/durable.md` describes it.
    fn by_hand(first_line: &str, frames: &[&[u8]]) -> Vec<u8> {
        let mut file = first_line.as_bytes().to_vec();
        for (last, frame) in frames.iter().enumerate() {
            let hash = blake3::hash(&frames[..=last].concat());
            file.extend([&[0, 0, 0, frame.len().try_into().unwrap()], *frame, &hash.as_bytes()[..8]].concat());
        }
        file
    }

    fn export() -> Vec<u8> {
        by_hand("cluster-durable export 1\n", &[HEADER, PAGE, END])
    }

    fn backup() -> Vec<u8> {
        by_hand("cluster-durable backup 1\n", &[&[b"\x01s\x01t\x02", HEADER, HEADER].concat(), END, PAGE, END])
    }

    fn check_form(contents: Contents, groups: Vec<Vec<Item>>, expected: &[u8]) {
        let mut file = Vec::new();
        let mut writer = Writer::create(&mut file, &contents).unwrap();
        for items in &groups {
            items.iter().try_for_each(|item| writer.add(item.clone())).unwrap();
            writer.end_group().unwrap();
        }
        assert_eq!(file, expected);
        assert_eq!(read(&file).unwrap(), (contents, groups));
    }

    #[test]
    fn an_export_keeps_its_form() {
        check_form(Contents::Export(header()), vec![items()], &export());
    }

    #[test]
    fn a_backup_keeps_its_form() {
        let manifest = Manifest { store: "s".into(), time: "t".into(), groups: vec![header(), header()] };
        check_form(Contents::Backup(manifest), vec![Vec::new(), items()], &backup());
    }

    #[test]
    fn any_cut_changed_or_added_byte_is_noticed() {
        for whole in [export(), backup()] {
            for offset in 0..whole.len() {
                let mut changed = whole.clone();
                changed[offset] ^= 1;
                assert!(read(&whole[..offset]).is_err() && read(&changed).is_err(), "at {offset}");
            }
            assert!(read(&whole.repeat(2)).unwrap_err().to_string().contains("after its end"));
        }
    }
}
