//! Runs the committed corpus of the fuzz targets on stable Rust, so that bugs found once stay fixed.

use std::path::Path;

use proptest::prelude::*;

fn corpus(target: &str) -> Vec<Vec<u8>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target);
    let entries = std::fs::read_dir(&dir).unwrap_or_else(|e| panic!("{}: {e}", dir.display()));
    entries.map(|entry| std::fs::read(entry.unwrap().path()).unwrap()).collect()
}

#[test]
fn the_committed_corpus_of_links_breaks_nothing() {
    type Target = (&'static str, fn(&[u8]));
    let targets: [Target; 2] =
        [("hello", cluster_pool::internal::fuzzing::hello), ("frames", cluster_pool::internal::fuzzing::frames)];
    for (name, target) in targets {
        let inputs = corpus(name);
        assert!(inputs.len() >= 5, "{name}: {} inputs", inputs.len());
        inputs.iter().for_each(|bytes| target(bytes));
    }
}

#[test]
fn the_committed_corpus_of_files_breaks_nothing() {
    let inputs = corpus("files");
    assert!(inputs.len() >= 5, "{} inputs", inputs.len());
    inputs.iter().for_each(|bytes| cluster_identity::internal::fuzzing::files(bytes));
}

proptest! {
    #[test]
    fn no_bytes_of_a_file_panic(bytes: Vec<u8>, at: usize, value: u8) {
        for mut input in corpus("files") {
            let at = at % input.len();
            input[at] = value;
            cluster_identity::internal::fuzzing::files(&input);
            cluster_identity::internal::fuzzing::files(&[&input[..at], &bytes].concat());
        }
    }

    /// What the fuzzer would try first: arbitrary bytes, and well-formed input with one byte changed.
    #[test]
    fn no_bytes_of_a_link_panic(bytes: Vec<u8>, at: usize, value: u8) {
        let wellformed = corpus("hello").into_iter().chain(corpus("frames")).map(|mut input| {
            let at = at % input.len();
            input[at] = value;
            input
        });
        for bytes in wellformed.chain([bytes]) {
            cluster_pool::internal::fuzzing::hello(&bytes);
            cluster_pool::internal::fuzzing::frames(&bytes);
        }
    }
}
