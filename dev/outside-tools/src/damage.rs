//! Gives a parser well-formed input, and then that input cut, altered and spliced.

use std::path::Path;

use crate::in_child_process;

/// Bytes that mean much in a length, a varint or a tag.
const TELLING: [u8; 6] = [0, 1, 0x7f, 0x80, 0xfe, 0xff];

/// The drawn cases for each input.
const DRAWS: usize = 300;

/// No input of a few hundred bytes may make the process reserve more. A new thread's arena takes 128 MiB for a moment.
const GROWTH_MAX: u64 = 256 << 20;

/// Runs `parse` on each file of `fuzz/corpus/NAME`, and on damaged copies. It returns whether it accepts the bytes, and
/// asserts its own round trip. It must accept the files whose names begin with `valid`, and refuse some damage.
///
/// # Panics
/// If it does not, panics, or allocates by a length that the input only claims.
pub fn check_parser(name: &str, parse: impl Fn(&[u8]) -> bool) {
    in_child_process(|| {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(name);
        let mut files = Vec::from_iter(dir.read_dir().expect("it has a corpus").map(|it| it.expect("a file").path()));
        files.sort();
        let mut draws = Draws(std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a number")));
        let (mut valid, mut refused, before) = (0, 0, peak_of_reserved_bytes());
        for file in files {
            let input = std::fs::read(&file).expect("it can be read");
            let is_valid = file.file_name().is_some_and(|name| name.to_string_lossy().starts_with("valid"));
            assert!(parse(&input) || !is_valid, "{} is refused", file.display());
            valid += usize::from(is_valid);
            refused += damaged(&input, &mut draws).iter().filter(|bytes| !parse(bytes)).count();
        }
        assert!(valid > 0 && refused > 0, "{valid} inputs are valid, and {refused} are refused");
        let grown = peak_of_reserved_bytes() - before;
        assert!(grown <= GROWTH_MAX, "{grown} bytes were reserved");
    });
}

fn damaged(input: &[u8], draws: &mut Draws) -> Vec<Vec<u8>> {
    let replaced = |at: usize, len: usize, by: &[u8]| [&input[..at], by, &input[input.len().min(at + len)..]].concat();
    let mut all = Vec::new();
    for at in 0..input.len() {
        all.push(input[..at].to_vec());
        all.extend(TELLING.map(|byte| replaced(at, 1, &[byte])));
        // A length of about 2 GiB, as a number of four bytes and as a varint.
        all.extend([replaced(at, 4, &[0x7f; 4]), replaced(at, 1, &[0xff, 0xff, 0xff, 0xff, 0x07])]);
    }
    for _ in 0..DRAWS {
        let by = Vec::from_iter((0..draws.below(9)).map(|_| draws.below(256) as u8));
        all.push(replaced(draws.below(input.len() + 1), draws.below(9), &by));
    }
    all
}

/// A linear congruential generator, with Knuth's constants.
struct Draws(u64);

impl Draws {
    const fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }
}

/// This sees an allocation also if it is never touched. Only Linux tells it.
fn peak_of_reserved_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmPeak:")?.trim().strip_suffix(" kB")?.parse().ok());
    kib.unwrap_or(0_u64) << 10
}
