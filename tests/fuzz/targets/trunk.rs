//! The segments that a node receives on a trunk.

#![no_main]

/// An empty segment of each kind, for the first two channels.
fn seeds() -> Vec<Vec<u8>> {
    (0..2).flat_map(|channel| (0..6).map(move |kind| vec![channel, 0, 0, 0, kind, 0, 0, 0, 0])).collect()
}

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |bytes: &[u8]| twofold_runtime::fuzz_trunk(bytes));
