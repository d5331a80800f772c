//! What machines count, told in a form that metrics can be made of.

use std::{sync::Arc, time::Duration};

/// How a figure is to be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FigureKind {
    /// It only grows, from 0 at the start of the process.
    Counter,
    /// It is as it is now.
    Gauge,
    /// How long things took: how many there were for each bucket of [`Times`]. The figure's value is all their time, in nanoseconds.
    Histogram([u64; Times::BUCKETS]),
}

/// One number and what it means.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Figure {
    /// Whose it is: first part of its name.
    pub group: &'static str,
    /// The rest of its name: lower case, with underscores; a unit is its last part.
    pub name: &'static str,
    /// What it says, for people.
    pub help: &'static str,
    /// Which of several it is, where there is one for each: the label's name, and its value.
    pub label: Option<(&'static str, Arc<str>)>,
    /// How to read it.
    pub kind: FigureKind,
    /// The number.
    pub value: u64,
}

impl Figure {
    /// How something is now.
    pub fn gauge(group: &'static str, name: &'static str, help: &'static str, value: u64) -> Figure {
        Figure { group, name, help, label: None, kind: FigureKind::Gauge, value }
    }
}

/// How long things took: a histogram for metrics. Each bucket reaches twice as far as the one before, so that it takes a few
/// instructions to find the right one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Times {
    counts: [u64; Times::BUCKETS],
    total_ns: u64,
}

impl Times {
    /// How many buckets there are: up to 16 µs, 32 µs and so on to 8.4 s, and one for all above.
    pub const BUCKETS: usize = 21;
    const FIRST_NS: u64 = 16_000;

    /// The bucket for this time, in nanoseconds.
    #[inline]
    pub fn bucket(ns: u64) -> usize {
        let times_first = ns.saturating_sub(1) / Times::FIRST_NS;
        ((u64::BITS - times_first.leading_zeros()) as usize).min(Times::BUCKETS - 1)
    }

    /// Up to which time a bucket reaches, that included, in seconds.
    pub fn bound(bucket: usize) -> f64 {
        if bucket + 1 < Times::BUCKETS { 16e-6 * f64::from(1 << bucket) } else { f64::INFINITY }
    }

    /// Something took so long.
    #[inline]
    pub fn add(&mut self, taken: Duration) {
        let ns = taken.as_nanos() as u64;
        self.counts[Times::bucket(ns)] += 1;
        self.total_ns += ns;
    }

    /// All of them.
    pub fn figure(&self, group: &'static str, name: &'static str, help: &'static str) -> Figure {
        Figure { kind: FigureKind::Histogram(self.counts), ..Figure::gauge(group, name, help, self.total_ns) }
    }
}

/// Defines a struct of counters, from their names and what they count.
#[macro_export]
macro_rules! counters {
    ($(#[$meta:meta])* $group:literal: $($(#[doc = $help:literal])+ $name:ident;)*) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
        pub struct Counters {
            $($(#[doc = $help])+ pub $name: u64,)*
        }

        impl Counters {
            /// How many there are.
            pub const COUNT: usize = [$(stringify!($name)),*].len();

            /// Their values, in the order in which they are defined.
            #[inline]
            pub fn values(&self) -> [u64; Counters::COUNT] {
                [$(self.$name),*]
            }

            /// All of them, in that order.
            pub fn figures(&self) -> [$crate::figure::Figure; Counters::COUNT] {
                [$($crate::figure::Figure {
                    group: $group,
                    name: stringify!($name),
                    help: [$($help),+][0].trim_ascii(),
                    label: None,
                    kind: $crate::figure::FigureKind::Counter,
                    value: self.$name,
                }),*]
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_in_the_first_bucket_that_reaches_it() {
        let reaches = |bucket: usize, ns: u64| Times::bound(bucket) * 1e9 >= ns as f64;
        for bound in (0..Times::BUCKETS - 1).map(|bucket| 16_000 << bucket) {
            for ns in [0, bound - 1, bound, bound + 1, u64::MAX] {
                let first = (0..Times::BUCKETS).find(|&bucket| reaches(bucket, ns));
                assert_eq!(Some(Times::bucket(ns)), first, "{ns}");
            }
        }
    }
}
