//! Counters for `INFO` and the metrics.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use twofold_apinode_common::lock;
use twofold_proto::figure::{Figure, FigureKind};
use twofold_redis::{
    resp::Reply,
    spec::{self, Command, SLOTS, Spec},
};

/// The kinds of error replies that a thread counts. Scripts can invent any number.
const ERROR_KINDS_MAX: usize = 128;

#[derive(Clone, Copy)]
pub(super) enum Counter {
    Commands,
    ReadBytes,
    WrittenBytes,
    ProtocolErrors,
    Overflows,
    Reads,
    Misses,
    ErrorReplies,
}

/// What is counted for each command.
#[derive(Clone, Copy)]
pub(super) enum CommandCounter {
    Calls,
    Microseconds,
    Rejected,
    Failed,
}

const METRICS: [(Counter, &str, &str); 8] = [
    (Counter::Commands, "commands", "Commands received"),
    (Counter::ReadBytes, "read_bytes", "Bytes read"),
    (Counter::WrittenBytes, "written_bytes", "Bytes written"),
    (Counter::ProtocolErrors, "protocol_errors", "Connections closed for malformed input or HTTP"),
    (Counter::Overflows, "buffer_overflows", "Connections closed for exceeding a buffer limit"),
    (Counter::Reads, "key_reads", "Lookups of a key by commands that only read"),
    (Counter::Misses, "key_misses", "Such lookups that found no key"),
    (Counter::ErrorReplies, "error_replies", "Error replies"),
];

/// One thread's counters, in a cache line of their own.
#[repr(align(128))]
pub(super) struct Stats {
    counters: [AtomicU64; METRICS.len()],
    /// Indexed by [`spec::slot_of`] and [`CommandCounter`].
    commands: Box<[[AtomicU64; 4]]>,
    /// By the first word of the reply.
    errors: Mutex<BTreeMap<String, u64>>,
}

impl Default for Stats {
    fn default() -> Stats {
        let commands = (0..SLOTS).map(|_| Default::default()).collect();
        Stats { counters: Default::default(), commands, errors: Mutex::default() }
    }
}

impl Stats {
    pub fn add(&self, counter: Counter, amount: usize) {
        self.counters[counter as usize].fetch_add(amount as u64, Ordering::Relaxed);
    }

    fn of_command(&self, spec: &Spec) -> &[AtomicU64; 4] {
        &self.commands[spec::slot_of(spec.name.as_bytes()).unwrap_or_default()]
    }

    pub fn count(&self, spec: &Spec, counter: CommandCounter) {
        self.of_command(spec)[counter as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts commands that ran together, and share the time equally. `replies` is their output, as far as it is still known.
    #[inline]
    pub fn count_batch(&self, commands: &[Command<'_>], microseconds: u64, replies: &[u8]) {
        for same in commands.chunk_by(|a, b| std::ptr::eq(a.spec, b.spec)) {
            let (counters, count) = (self.of_command(same[0].spec), same.len() as u64);
            counters[CommandCounter::Calls as usize].fetch_add(count, Ordering::Relaxed);
            counters[CommandCounter::Microseconds as usize]
                .fetch_add(microseconds * count / commands.len() as u64, Ordering::Relaxed);
        }
        let may_have_errors = commands.len() > 1
            && memchr::memchr_iter(b'-', replies).any(|at| at > 0 && replies[at - 1] == b'\n');
        if replies.starts_with(b"-") || may_have_errors {
            self.count_failures(commands, replies);
        }
    }

    #[cold]
    fn count_failures(&self, commands: &[Command<'_>], mut replies: &[u8]) {
        for command in commands {
            let Ok(Some((reply, length))) = Reply::parse(replies) else { return };
            if let Reply::Error(text) = reply {
                self.count(command.spec, CommandCounter::Failed);
                self.count_error(&text);
            }
            replies = &replies[length..];
        }
    }

    pub fn count_error(&self, text: &str) {
        self.add(Counter::ErrorReplies, 1);
        let is_code = |word: &&str| {
            word.len() <= 32 && word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
        };
        let (code, mut errors) =
            (text.split(' ').next().filter(is_code).unwrap_or("ERR"), lock(&self.errors));
        if errors.len() < ERROR_KINDS_MAX || errors.contains_key(code) {
            *errors.entry(code.into()).or_default() += 1;
        }
    }

    pub fn reset(&self) {
        self.counters
            .iter()
            .chain(self.commands.as_flattened())
            .for_each(|counter| counter.store(0, Ordering::Relaxed));
        lock(&self.errors).clear();
    }
}

pub(super) fn total(threads: &[Arc<Stats>], counter: Counter) -> u64 {
    threads.iter().map(|stats| stats.counters[counter as usize].load(Ordering::Relaxed)).sum()
}

/// The totals of a command, indexed by [`CommandCounter`].
pub(super) fn command_totals(threads: &[Arc<Stats>], spec: &Spec) -> [u64; 4] {
    std::array::from_fn(|at| {
        threads.iter().map(|stats| stats.of_command(spec)[at].load(Ordering::Relaxed)).sum()
    })
}

pub(super) fn error_totals(threads: &[Arc<Stats>]) -> BTreeMap<String, u64> {
    let mut totals = BTreeMap::new();
    for stats in threads {
        lock(&stats.errors)
            .iter()
            .for_each(|(code, count)| *totals.entry(code.clone()).or_default() += count);
    }
    totals
}

/// The rate of commands between calls: when the last interval ended, the total at that time, and its rate per second.
pub(super) struct Rate(Mutex<(Instant, u64, u64)>);

impl Default for Rate {
    fn default() -> Rate {
        Rate(Mutex::new((Instant::now(), 0, 0)))
    }
}

impl Rate {
    const INTERVAL_MIN: Duration = Duration::from_millis(500);

    pub fn update(&self, total: u64) -> u64 {
        let mut last = lock(&self.0);
        let elapsed = last.0.elapsed();
        if elapsed >= Rate::INTERVAL_MIN {
            *last =
                (Instant::now(), total, (total.saturating_sub(last.1) as f64 / elapsed.as_secs_f64()) as u64);
        }
        last.2
    }
}

pub(super) fn figures(threads: &[Arc<Stats>], report: &mut dyn FnMut(Figure)) {
    for (counter, name, help) in METRICS {
        report(Figure {
            kind: FigureKind::Counter,
            ..Figure::gauge("redis", name, help, total(threads, counter))
        });
    }
}
