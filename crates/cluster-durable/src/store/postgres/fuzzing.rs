//! The check of the fuzzer and of its tests. It returns whether the bytes are accepted.

use super::packed;
use crate::store::{Group, Heartbeat, Position};

/// Reads the bytes as the answer to a poll, and as that to a heartbeat.
pub fn packed_rows(bytes: &[u8]) -> bool {
    let group = Group { id: 1, shards: 4, origin: 0 };
    let after = vec![(group, Position::default()); 2];
    let heartbeat = Heartbeat { watched: [7].into(), asked: [group].into(), ..Heartbeat::default() };
    let polls = [false, true].map(|inspects| packed::decode_poll(bytes, inspects, &after).is_ok());
    packed::decode_ruling(bytes, &heartbeat).is_ok() || polls.contains(&true)
}

#[cfg(test)]
mod tests {
    use crate::store::postgres::target::Target;

    #[test]
    fn damaged_rows_are_read_or_refused() {
        outside_tools::check_parser("packed_rows", super::packed_rows);
    }

    #[test]
    fn damaged_connection_strings_are_read_or_refused() {
        outside_tools::check_parser("connection_strings", |bytes| {
            Target::parse(&String::from_utf8_lossy(bytes), &|_| None).is_ok()
        });
    }
}
