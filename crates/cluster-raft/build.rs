//! Two packages are built from these sources, and differ in their release of openraft 0.10.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(openraft_stable)");
    if env!("CARGO_PKG_NAME") == "cluster-raft-stable" {
        println!("cargo::rustc-cfg=openraft_stable");
    }
}
