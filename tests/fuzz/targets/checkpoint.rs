//! A checkpoint file, from opening the data directory to loading its rows.
#![no_main]

use twofold_fuzz::directory::{Directory, INTACT, checkpoint_seed, file, stubs_seed};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(|| vec![checkpoint_seed(), stubs_seed()]), |input: &[u8]| {
    Directory { checkpoint: &file(input), ..*INTACT }.load();
});
