//! Generates clients and services from the files in `proto`, without `protoc`.

use std::path::Path;

use protox::prost::Message;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = ["helloworld", "route_guide", "echo", "interop"].map(|name| format!("proto/{name}.proto"));
    files.iter().for_each(|file| println!("cargo::rerun-if-changed={file}"));
    let descriptors = protox::compile(files, ["proto"])?;
    // What a reflection service tells its clients.
    std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("descriptors.bin"), descriptors.encode_to_vec())?;
    // Clients find nodes by name, so none connects to an address.
    tonic_prost_build::configure().build_transport(false).compile_fds(descriptors)?;
    Ok(())
}
