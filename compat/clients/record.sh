#!/bin/sh
# Records how many calls fail with a release's client in each drawn scenario. Run it at the top of the repository:
#
#   compat/clients/record.sh 0.6.0 83466a0e [SEEDS]
#
# The release's crates are built in a copy of today's workspace, so that they share its build of the dependencies.
set -eu
release=$1 commit=$2 seeds=${3:-150}
root=$PWD
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$root/target}"
work=$CARGO_TARGET_DIR/releases/clients-$release

rm -rf "$work"
mkdir -p "$work/release" "$work/today/recorder"
git archive "$commit" | tar -x -C "$work/release"
# A lock file cannot hold two packages of one name and version.
sed -E "/^(version|cluster-)/s/$release\"/$release-released\"/" "$work/release/Cargo.toml" > "$work/Cargo.toml"
mv "$work/Cargo.toml" "$work/release"

cd "$work/today"
ln -s "$root/crates" "$root/dev" "$root/examples" "$root/xtask" .
cp "$root/Cargo.lock" .
sed 's/^members = \[/&"recorder", /' "$root/Cargo.toml" > Cargo.toml
cat > recorder/Cargo.toml <<END
[package]
name = "recorder"
edition.workspace = true

[[test]]
name = "record"
path = "record.rs"
harness = false

[dev-dependencies]
cluster-pool.path = "../../release/crates/cluster-pool"
cluster-testkit.path = "../../release/crates/cluster-testkit"
cluster-types.path = "../../release/crates/cluster-types"
bytes.workspace = true
tokio.workspace = true
END
cp "$root/crates/cluster-pool/tests/released_clients/scenario.rs" recorder
cat > recorder/record.rs <<END
mod scenario;

fn main() {
    println!("# The client of $release. A line has a seed, the fingerprint of its scenario, and the calls that failed.");
    for seed in 0..$seeds {
        let scenario = scenario::Scenario::draw(seed);
        println!("{seed} {} {}", scenario.fingerprint(), scenario.failed_calls());
    }
}
END
cargo test --package same-features --package recorder --test record > records
mv records "$root/compat/clients/$release.txt"
