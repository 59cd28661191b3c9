//! The demo, with real processes.

use std::process::Command;

#[test]
fn the_demo_passes_its_audit() {
    let output = Command::new(env!("CARGO_BIN_EXE_wallet")).arg("demo").output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("audit passed"), "{text}");
}
