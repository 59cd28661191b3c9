//! Reads the settings file from its path.

use std::path::Path;

use cluster_manager::internal::file::parse;
use cluster_manager::pool::identity::internal::input;

use super::File;
use crate::failure::Failure;
use crate::keys::refuse_key;
use crate::origin::given_as;
use crate::plain::plain;

/// The longest settings file, in MiB.
const FILE_MIB_MAX: u64 = 1;

pub(super) fn read(path: &Path) -> Result<File, Failure> {
    refuse_key("config", path)?;
    let name = plain(&path.to_string_lossy());
    let source = given_as("config").unwrap_or_else(|| "--config".to_owned());
    let bytes = input::read(path, FILE_MIB_MAX);
    let bytes = bytes.map_err(|e| Failure::usage(format!("the {source} file {name} cannot be read: {e}")))?;
    parse(&bytes).map_err(|why| Failure::usage(format!("the {source} file {name}: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Result<File, String> {
        super::parse(bytes)
    }

    #[test]
    fn a_file_is_the_same_however_it_was_saved() {
        let clean = "# für\nname = 'a'\nzone = 'Köln'\n";
        let wide: Vec<u8> = format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [format!("\u{feff}{clean}").into_bytes(), clean.replace('\n', "\r").into_bytes(), wide] {
            assert_eq!(parse(&saved).unwrap().zone.as_deref(), Some("Köln"));
        }
        assert_eq!(parse(b"# f\xfcr\nzone = 'a' # f\xfcr\n").unwrap().zone.as_deref(), Some("a"));
        assert!(parse(b"\nmeta = { a = 'K\xf6ln' }").unwrap_err().starts_with("line 2 is not UTF-8"));
        for pasted in ["zone\u{a0}= 'a'", "zone = “a”"] {
            assert!(parse(pasted.as_bytes()).unwrap_err().ends_with("type it again"), "{pasted}");
        }
    }

    #[test]
    fn one_value_is_a_list_and_a_number_is_no_duration() {
        let seeds = |text: &str| parse(text.as_bytes()).unwrap().join.0;
        assert_eq!(seeds("join = 'a:1'"), ["a:1".parse().unwrap()]);
        assert_eq!(seeds("join = 'a:1, b:2'"), seeds("join = ['a:1', 'b:2']"));
        let error = parse(b"[membership]\npause = 5").unwrap_err();
        assert!(error.contains("line 2") && error.contains("a duration with its unit, in quotes"), "{error}");
    }

    #[test]
    fn a_long_line_is_not_quoted_whole() {
        for line in ["x".repeat(100_000), format!("{} = 1", "x".repeat(100_000))] {
            let error = parse(line.as_bytes()).unwrap_err();
            assert!(error.starts_with("line 1: ") && error.len() < 300, "{}", error.len());
        }
    }
}
