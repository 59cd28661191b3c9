//! Numbers in messages for people.

use std::fmt::Display;

/// A number with a noun whose plural ends in `s`: `1 attempt`, `2 attempts`.
pub fn counted(count: impl Display, noun: &str) -> String {
    match count.to_string() {
        one if one == "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// A time in whole minutes, hours or days, rounded down.
#[must_use]
pub fn rounded(seconds: u64) -> String {
    match seconds {
        0..7_200 => counted(seconds / 60, "minute"),
        7_200..172_800 => counted(seconds / 3_600, "hour"),
        _ => counted(seconds / 86_400, "day"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let times = [59, 60, 120, 660, 7_200, 172_800].map(rounded);
        assert_eq!(times, ["0 minutes", "1 minute", "2 minutes", "11 minutes", "2 hours", "2 days"]);
    }
}
