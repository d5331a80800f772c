//! Workloads whose replies can be checked as they arrive.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
};

use twofold_redis::resp::Reply;

use super::{
    Workload,
    client::{Client, number},
};

/// A counter's values order its operations, so it suffices to compare that order with real time.
#[derive(Default)]
pub struct Counter {
    /// Increments that may have taken effect.
    invoked: AtomicI64,
    highest_reply: AtomicI64,
    increments: Mutex<BTreeSet<i64>>,
}

impl Counter {
    /// The operation replies with the new value, or with a null array if it did nothing.
    fn increment(&self, operation: impl FnOnce() -> Option<Reply>) -> Option<()> {
        let floor = self.highest_reply.load(SeqCst) + 1;
        self.invoked.fetch_add(1, SeqCst);
        let reply = operation()?;
        if reply == Reply::NullArray {
            self.invoked.fetch_sub(1, SeqCst);
        } else {
            self.observe(floor, number(&reply));
            assert!(
                self.increments.lock().expect("no panic").insert(number(&reply)),
                "{reply:?} was returned twice"
            );
        }
        Some(())
    }

    fn read(&self, client: &mut Client<'_>, command: &str) -> Option<()> {
        let floor = self.highest_reply.load(SeqCst);
        client.call(command).map(|reply| self.observe(floor, number(&reply)))
    }

    fn observe(&self, floor: i64, value: i64) {
        let possible = floor..=self.invoked.load(SeqCst);
        assert!(
            possible.contains(&value),
            "an increment was lost or repeated: {value} is not in {possible:?}"
        );
        self.highest_reply.fetch_max(value, SeqCst);
    }
}

impl Workload for Counter {
    fn step(&self, client: &mut Client<'_>) -> Option<()> {
        self.increment(|| client.call("INCR counter"))?;
        self.read(client, "GET counter")
    }
}

/// MGET never sees a part of an MSET.
pub struct Tuple;

impl Workload for Tuple {
    fn step(&self, client: &mut Client<'_>) -> Option<()> {
        let values = client.call("MGET t0 t1 t2 t3 t4")?.into_items();
        assert_eq!(values, vec![values[0].clone(); 5]);
        let value = client.random.next_u64();
        client.call(format!("MSET t0 {value} t1 {value} t2 {value} t3 {value} t4 {value}")).map(drop)
    }
}

/// Other connections see a pipeline's writes in order, even if only its beginning is executed.
pub struct Pipeline;

impl Workload for Pipeline {
    fn step(&self, client: &mut Client<'_>) -> Option<()> {
        let writes = (0..6).map(|key| format!("INCR p{key}"));
        let reads = (0..6).rev().map(|key| format!("GET p{key}"));
        let commands: Vec<String> = writes.chain(reads).collect();
        let skipped = if client.random.one_in(2) { 6 } else { 0 };
        let values: Vec<i64> = client.pipeline(&commands[skipped..])?.iter().map(number).collect();
        let (written, read) = values.split_at(6 - skipped);
        assert!(read.is_sorted(), "a later command took effect first: {read:?}");
        assert!(written.iter().rev().zip(read).all(|(written, read)| written <= read), "stale: {values:?}");
        Some(())
    }
}

/// Transfers keep the total at 0. Each also appends to a list, whose length shows that it happened once.
pub struct Bank {
    script: String,
    ledger: Counter,
}

const TRANSFER: &str = "
    local from, to = redis.call('GET', ARGV[1]) or 0, redis.call('GET', ARGV[2]) or 0
    redis.call('SET', ARGV[1], from - ARGV[3])
    redis.call('SET', ARGV[2], to + ARGV[3])
    return redis.call('RPUSH', 'ledger', ARGV[4])";

impl Bank {
    pub fn open(client: &mut Client<'_>) -> Bank {
        let sha =
            client.call(format!("SCRIPT LOAD {}", TRANSFER.replace(' ', "\t"))).expect("no node is failing");
        Bank {
            script: String::from_utf8_lossy(sha.as_bytes().expect("a digest")).into(),
            ledger: Counter::default(),
        }
    }

    fn transfer(&self, client: &mut Client<'_>) -> Option<Reply> {
        let mut accounts = ["a0", "a1", "a2", "a3", "a4"];
        client.random.shuffle(&mut accounts);
        let [from, to, ..] = accounts;
        let (amount, entry) = (client.random.between(1, 1000) as i64, "x".repeat(500));
        let script = |keys: &str| format!("EVALSHA {} {keys} {from} {to} {amount} {entry}", self.script);
        let [debit, credit] = match client.random.below(4) {
            0 => return client.call(script("0")),
            1 => return client.call(script(&format!("3 {from} {to} ledger"))),
            2 => [format!("DECRBY {from} {amount}"), format!("INCRBY {to} {amount}")],
            _ => {
                let old = client.pipeline(&[
                    format!("WATCH {from} {to}"),
                    format!("GET {from}"),
                    format!("GET {to}"),
                ])?;
                [
                    format!("SET {from} {}", number(&old[1]) - amount),
                    format!("SET {to} {}", number(&old[2]) + amount),
                ]
            }
        };
        let replies =
            client.pipeline(&["MULTI", &debit, &credit, &format!("RPUSH ledger {entry}"), "EXEC"])?.pop()?;
        Some(replies.into_items().pop().unwrap_or(Reply::NullArray))
    }
}

impl Workload for Bank {
    fn step(&self, client: &mut Client<'_>) -> Option<()> {
        self.ledger.increment(|| self.transfer(client))?;
        let balances = client.call("MGET a0 a1 a2 a3 a4")?.into_items();
        assert_eq!(balances.iter().map(number).sum::<i64>(), 0, "{balances:?}");
        self.ledger.read(client, "LLEN ledger")
    }

    fn verify(&self, client: &mut Client<'_>) {
        let exists = client.call(format!("SCRIPT EXISTS {}", self.script));
        assert_eq!(exists, Some(Reply::Array(vec![Reply::Integer(1)])));
        self.step(client).expect("no node is failing");
    }
}
