//! Runs the `sql` target as an ordinary test, without libFuzzer and its coverage. `FUZZ_SEED` and `FUZZ_INPUTS` select a run.

mod database;
mod define;
mod generate;
mod tables;

use std::{
    env,
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
};

use database::Database;
use twofold_proto::random::Random;

/// The stack size of a server thread.
const STACK_BYTES: usize = 32 << 20;

fn setting(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |value| value.parse().expect(name))
}

/// Returns the inputs that panic.
fn run() -> Vec<String> {
    let (database, seeds) = (Database::sample(), generate::seeds());
    let (mut random, mut panicking) = (Random::new(setting("FUZZ_SEED", 1)), Vec::new());
    for _ in 0..setting("FUZZ_INPUTS", 3000) {
        let mut input = random.pick(&seeds).clone();
        for _ in 0..3 {
            input = generate::mutate(&input, random.below(1 << 32) as u32).unwrap_or(input);
        }
        if catch_unwind(AssertUnwindSafe(|| database.clone().run(&input))).is_err() {
            panicking.push(String::from_utf8_lossy(&input).into_owned());
        }
    }
    panicking
}

#[test]
fn generated_statements_do_not_panic() {
    let panicking = thread::Builder::new().stack_size(STACK_BYTES).spawn(run).unwrap().join().unwrap();
    assert!(panicking.is_empty(), "these inputs panic:\n{}", panicking.join("\n"));
}
