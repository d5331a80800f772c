//! Samples row operations, to find the busiest partitions and keys.

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::{
    ids::{PartitionId, TableId},
    load::{HotKey, Load},
    random::Random,
    time::{Duration, Time},
};

/// Rates are averages over at most this time.
const WINDOW: Duration = Duration::from_secs(30);
/// The sampling interval adapts to about this many samples per second.
const SAMPLES_PER_SECOND: u32 = 64;
const SAMPLES_MAX: usize = 2048;
/// A key that was seen less often says nothing about its rate.
const SIGHTINGS_MIN: u32 = 3;

#[derive(Debug)]
struct Sample {
    at: Time,
    /// The operations that it stands for.
    weight: u32,
    table: TableId,
    partition: PartitionId,
    /// Empty for a scan.
    key: Box<[u8]>,
}

#[derive(Debug)]
pub(in crate::worker) struct Sampler {
    /// The operations until the next sample. Their number is random, so that a periodic load is not misjudged.
    countdown: u32,
    /// Its mean.
    interval: u32,
    /// When the interval was last set, and the samples since.
    adapted: (Time, u32),
    random: Random,
    samples: VecDeque<Sample>,
}

impl Default for Sampler {
    fn default() -> Sampler {
        Sampler {
            countdown: 1,
            interval: 1,
            adapted: Default::default(),
            random: Random::new(1),
            samples: VecDeque::new(),
        }
    }
}

impl Sampler {
    #[inline]
    pub fn note(&mut self, now: Time, table: TableId, partition: PartitionId, key: &[u8]) {
        self.countdown -= 1;
        if self.countdown == 0 {
            self.record(now, table, partition, key);
        }
    }

    #[cold]
    fn record(&mut self, now: Time, table: TableId, partition: PartitionId, key: &[u8]) {
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { at: now, weight: self.interval, table, partition, key: key.into() });
        self.adapted.1 += 1;
        if self.adapted.1 > SAMPLES_PER_SECOND {
            (self.interval, self.adapted) = (self.interval * 2, (now, 0));
        }
        self.countdown = self.random.between(1, u64::from(self.interval) * 2 - 1) as u32;
    }

    pub fn tick(&mut self, now: Time) {
        if now.since(self.adapted.0) >= Duration::from_secs(1) {
            if std::mem::replace(&mut self.adapted, (now, 0)).1 < SAMPLES_PER_SECOND / 3 {
                self.interval = self.interval.div_ceil(2);
                self.countdown = self.countdown.div_ceil(2);
            }
            while self.samples.pop_front_if(|sample| now.since(sample.at) > WINDOW).is_some() {}
        }
    }

    /// The rates of partitions and keys. `describe` gives the text of a key, unless its table is gone.
    pub fn load(&self, now: Time, describe: impl Fn(TableId, &[u8]) -> Option<String>) -> Load {
        let oldest = self.samples.front().filter(|_| self.samples.len() == SAMPLES_MAX);
        let seconds = oldest.map_or(WINDOW, |oldest| now.since(oldest.at)).as_secs_f64().max(1.0);
        let (mut load, mut keys) = (Load::default(), BTreeMap::<_, (u32, f64)>::new());
        for Sample { weight, table, partition, key, .. } in &self.samples {
            let rate = f64::from(*weight) / seconds;
            *load.partitions.entry(*partition).or_default() += rate;
            let seen = keys.entry((*table, *partition, key)).or_default();
            *seen = (seen.0 + 1, seen.1 + rate);
        }
        for ((table, partition, key), (sightings, rate)) in keys {
            if sightings >= SIGHTINGS_MIN && !key.is_empty() {
                load.keys.extend(describe(table, key).map(|key| HotKey { table, partition, key, rate }));
            }
        }
        load
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_key_stands_out_at_any_rate_and_is_forgotten() {
        for per_tick in [4u64, 4000] {
            let (mut sampler, describe) = (Sampler::default(), |_, key: &[u8]| Some(key.len().to_string()));
            for tick in 0..3000 {
                let now = Time::from_millis(20 * tick);
                sampler.tick(now);
                for number in tick * per_tick..(tick + 1) * per_tick {
                    match number % 4 {
                        0 => sampler.note(now, TableId(1), PartitionId(7), b"hot"),
                        _ => sampler.note(now, TableId(1), PartitionId(8), &number.to_be_bytes()),
                    }
                }
            }
            let load = sampler.load(Time::from_millis(60_000), describe);
            let is_about =
                |rate: f64, share: f64| (rate / (50.0 * per_tick as f64 * share) - 1.0).abs() < 0.2;
            assert!(
                matches!(&load.keys[..], [hot] if hot.key == "3" && is_about(hot.rate, 0.25)),
                "{load:?}"
            );
            assert!(is_about(load.partitions[&PartitionId(8)], 0.75), "{load:?}");
            sampler.tick(Time::from_millis(91_000));
            assert_eq!(sampler.load(Time::from_millis(91_000), describe), Load::default());
        }
    }
}
