//! The segments that a node receives on a trunk.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| twofold_runtime::fuzz_trunk(bytes));
