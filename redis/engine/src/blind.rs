//! Writes of several keys whose replies are known in advance, as [blind transactions](twofold_cluster_client::request::Request::BlindTransaction).

use std::cell::Cell;

use twofold_redis::spec::Command;

/// What a refusal adds to the penalty, which every batch reduces by one. A refused attempt costs several times what a successful
/// one saves.
const REFUSAL_PENALTY: u32 = 8;
/// No attempt is made while the penalty is above this.
const PENALTY_MAX: u32 = 64;

/// Whether a command's reply is OK unless its arguments are wrong or its key has another type.
pub(super) fn replies_ok(command: &Command<'_>) -> bool {
    match command.spec.name {
        "set" => !command.args[3..]
            .iter()
            .any(|word| [&b"nx"[..], b"xx", b"get"].iter().any(|option| word.eq_ignore_ascii_case(option))),
        name => matches!(name, "setex" | "psetex" | "mset" | "hmset"),
    }
}

/// Limits blind attempts while many are refused, as they are when clients write the same keys.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    penalty: Cell<u32>,
}

impl Backoff {
    /// Whether the next batch should be tried.
    pub fn allows_attempt(&self) -> bool {
        self.penalty.replace(self.penalty.get().saturating_sub(1)) <= PENALTY_MAX
    }

    pub fn record_refusal(&self) {
        self.penalty.set((self.penalty.get() + REFUSAL_PENALTY).min(2 * PENALTY_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_refusals_reduce_the_attempts() {
        let attempts = |refused_one_in: usize| {
            let (backoff, mut attempts) = (Backoff::default(), 0);
            for _ in (0..8000).filter(|_| backoff.allows_attempt()) {
                attempts += 1;
                if attempts % refused_one_in == 0 {
                    backoff.record_refusal();
                }
            }
            attempts / 100
        };
        assert_eq!([1, 4, 10].map(attempts), [10, 40, 80]);
    }
}
