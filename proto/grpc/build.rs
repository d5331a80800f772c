//! Compiles every `.proto` file of this directory, without protoc.

use std::{error::Error, path::PathBuf};

use prost::Message;

const DEFINITIONS: &str = env!("CARGO_MANIFEST_DIR");

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={DEFINITIONS}");
    let mut protos = Vec::new();
    for entry in std::fs::read_dir(DEFINITIONS)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            protos.push(path);
        }
    }
    protos.sort();
    let descriptors = protox::compile(&protos, [DEFINITIONS])?;
    // Reflection serves this, comments and all.
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    let mut config = tonic_prost_build::Config::new();
    config.btree_map(["."]).bytes(["."]).enable_type_names();
    tonic_prost_build::configure()
        .codec_path("crate::codec::Checked")
        .compile_fds_with_config(descriptors, config)?;
    Ok(())
}
