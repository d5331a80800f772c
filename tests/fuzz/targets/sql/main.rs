//! SQL text: split, parsed, bound, planned and evaluated on a few rows in memory.
#![no_main]

mod database;
mod define;
mod generate;
mod tables;

use database::Database;

thread_local! {
    static DATABASE: Database = Database::sample();
}

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(generate::seeds), |input: &[u8]| {
    _ = DATABASE.with(Database::clone).run(input);
});

libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    match generate::mutate(&data[..size], seed).filter(|text| text.len() <= max_size) {
        Some(text) => {
            data[..text.len()].copy_from_slice(&text);
            text.len()
        }
        None => libfuzzer_sys::fuzzer_mutate(data, size, max_size),
    }
});
