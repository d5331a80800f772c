//! Counters for `INFO` and the metrics.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use twofold_proto::figure::{Figure, FigureKind};

#[derive(Clone, Copy)]
pub(super) enum Counter {
    Commands,
    ReadBytes,
    WrittenBytes,
    ProtocolErrors,
    Overflows,
}

const METRICS: [(Counter, &str, &str); 5] = [
    (Counter::Commands, "commands", "Commands received"),
    (Counter::ReadBytes, "read_bytes", "Bytes read"),
    (Counter::WrittenBytes, "written_bytes", "Bytes written"),
    (Counter::ProtocolErrors, "protocol_errors", "Connections closed for malformed input or HTTP"),
    (Counter::Overflows, "buffer_overflows", "Connections closed for exceeding a buffer limit"),
];

/// One thread's counters, in a cache line of their own.
#[derive(Default)]
#[repr(align(128))]
pub(super) struct Stats([AtomicU64; METRICS.len()]);

impl Stats {
    pub fn add(&self, counter: Counter, amount: usize) {
        self.0[counter as usize].fetch_add(amount as u64, Ordering::Relaxed);
    }

    pub fn reset(&self) {
        self.0.iter().for_each(|counter| counter.store(0, Ordering::Relaxed));
    }
}

pub(super) fn total(threads: &[Arc<Stats>], counter: Counter) -> u64 {
    threads.iter().map(|stats| stats.0[counter as usize].load(Ordering::Relaxed)).sum()
}

pub(super) fn figures(threads: &[Arc<Stats>], report: &mut dyn FnMut(Figure)) {
    for (counter, name, help) in METRICS {
        report(Figure {
            kind: FigureKind::Counter,
            ..Figure::gauge("redis", name, help, total(threads, counter))
        });
    }
}
