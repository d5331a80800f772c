//! A redo file, from opening the data directory to loading its rows.
#![no_main]

use twofold_fuzz::directory::{Directory, INTACT, file, redo_seed};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(|| vec![redo_seed()]), |input: &[u8]| {
    Directory { redo: &file(input), ..*INTACT }.load();
});
