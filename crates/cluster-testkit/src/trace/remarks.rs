//! The lines of a trace that are only for its reader: log lines and errors.
//!
//! They are no events, and the hash leaves them out, because they often hold what differs between two equal runs, such
//! as a real time or an address in memory.

use std::collections::VecDeque;

/// With [`LINE_LEN_MAX`], the log lines take 50 MB at most.
const LOG_LINES_MAX: usize = 50_000;

/// Enough for a message with its fields, but not for the contents of a file.
const LINE_LEN_MAX: usize = 1_000;

/// A line, and how many events came before it.
pub(super) type Remark = (u64, String);

/// The remarks of one trace. When it is full, it keeps the log lines that lead up to the first error, or else to the end.
#[derive(Debug, Default)]
pub(super) struct Remarks {
    /// The log lines before the first error.
    before: VecDeque<Remark>,
    /// The first error and all that follows. Errors are always kept: a process or a check has only one.
    since: Vec<Remark>,
    left_out: u64,
}

impl Remarks {
    pub(super) fn add_log(&mut self, events: u64, text: &str) {
        let is_full = self.before.len() + self.since.len() >= LOG_LINES_MAX;
        self.left_out += u64::from(is_full);
        if self.since.is_empty() {
            self.before.drain(..usize::from(is_full));
            self.before.push_back((events, one_line(text)));
        } else if !is_full {
            self.since.push((events, one_line(text)));
        }
    }

    pub(super) fn add_error(&mut self, events: u64, text: &str) {
        self.since.push((events, one_line(text)));
    }

    /// All remarks in order, after one that says how many are missing.
    pub(super) fn all(&self) -> impl Iterator<Item = Remark> {
        let notice = (self.left_out > 0).then(|| {
            let what = format!("the trace keeps {LOG_LINES_MAX} log lines, up to the first error if there is one");
            (0, format!("{} log lines are left out: {what}", self.left_out))
        });
        notice.into_iter().chain(self.before.iter().chain(&self.since).cloned())
    }
}

fn one_line(text: &str) -> String {
    let end = (0..=text.len().min(LINE_LEN_MAX)).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    text[..end].replace('\n', "\\n") + if end < text.len() { " ..." } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_log_lines_leaves_those_before_the_first_error() {
        let mut remarks = Remarks::default();
        (0..LOG_LINES_MAX + 2).for_each(|n| remarks.add_log(0, &n.to_string()));
        remarks.add_error(0, "first error");
        remarks.add_log(0, "late");
        remarks.add_error(0, "second error");
        let lines = Vec::from_iter(remarks.all().map(|(_, text)| text));
        assert!(lines[0].starts_with("3 log lines are left out"), "{}", lines[0]);
        assert_eq!(lines[1], "2");
        assert_eq!(lines[LOG_LINES_MAX..], [&(LOG_LINES_MAX + 1).to_string(), "first error", "second error"]);
    }

    #[test]
    fn a_long_line_is_cut_between_two_characters() {
        let line = one_line(&"€".repeat(LINE_LEN_MAX));
        assert_eq!(line, "€".repeat(LINE_LEN_MAX / "€".len()) + " ...");
    }
}
