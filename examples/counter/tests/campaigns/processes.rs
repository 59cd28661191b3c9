//! A short run of the demonstration, which bounds all its waits itself.

use std::process::Command;

#[test]
fn real_processes_lose_no_count_in_a_scale_out_a_rolling_restart_and_a_kill() {
    let args = ["demo", "--servers=2", "--shards=32", "--trust-kernel"];
    let output = Command::new(env!("CARGO_BIN_EXE_counter")).args(args).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    for words in ["scale-out: 0 of", "rolling restart: 0 of", "served again", "lost 0, applied twice 0"] {
        assert!(said.contains(words), "{said}");
    }
    assert!(!said.contains(" of 0 requests"), "{said}");
}
