//! The bytes that 0.9.0 puts on its links, for the tests that read and write them.
//!
//! They are in a plain file and not in a snapshot, so that no tool offers to replace them with today's output.

/// The bytes of the line with this name.
pub(crate) fn of_0_9_0(name: &str) -> Vec<u8> {
    let mut lines = include_str!("0.9.0.txt").lines().filter_map(|line| line.rsplit_once(": "));
    let (_, hex) = lines.find(|(named, _)| *named == name).unwrap_or_else(|| panic!("{name:?} is not recorded"));
    from_hex(hex)
}

pub(crate) fn from_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}
