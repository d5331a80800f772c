//! Support shared by the fuzz targets. See `docs/internals/fuzzing.md`.

pub mod cluster;
pub mod directory;
pub mod fixture;
mod limits;
mod queries;
pub mod requests;

use std::{env, fs, path::Path};

/// Separates the messages or frames of one input. Unlike a length prefix, it survives insertions and deletions.
pub const SEPARATOR: &[u8] = b"\xf5\x5f";

/// Splits an input at each [`SEPARATOR`].
pub fn chunks(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(input);
    std::iter::from_fn(move || {
        let bytes = rest?;
        let end = bytes.windows(SEPARATOR.len()).position(|window| window == SEPARATOR);
        rest = end.map(|end| &bytes[end + SEPARATOR.len()..]);
        Some(&bytes[..end.unwrap_or(bytes.len())])
    })
}

/// Returns the bytes that an encoder appends.
pub fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

/// Prepares a target's process. If `TWOFOLD_FUZZ_SEEDS` names a directory, writes the seeds there and exits.
pub fn init(seeds: fn() -> Vec<Vec<u8>>) {
    if let Some(directory) = env::var_os("TWOFOLD_FUZZ_SEEDS") {
        for (number, seed) in seeds().iter().enumerate() {
            fs::write(Path::new(&directory).join(format!("seed-{number}")), seed)
                .expect("cannot write a seed");
        }
        std::process::exit(0);
    }
    limits::catch_stack_overflows();
    limits::disable_huge_pages();
}
