//! Functions that return a new value each time. Their first argument is the call's position in the statement, which keeps the
//! binder from treating two calls as the same expression.

use std::{cell::RefCell, collections::BTreeMap, fmt};

use twofold_proto::random::Random;

use super::{Call, uuid};
use crate::{
    error::{SqlError, codes},
    value::Datum,
};

/// The most bytes that RANDOM_BYTES returns.
const RANDOM_BYTES_MAX: i64 = 1024;
/// The start of 1970 as the time of a UUID, which counts 100 ns from 1582-10-15.
const UUID_EPOCH: u64 = 0x01b2_1dd2_1381_4000;
/// The modulus of MySQL's generator.
const MODULUS: u64 = 0x3fff_ffff;

/// What these functions need from outside the statement.
pub trait Host: fmt::Debug {
    /// Random bits that are fit for cryptography.
    fn entropy(&self) -> u64;
    /// Microseconds since 1970, by the machine's clock.
    fn wall_clock(&self) -> i64;
    /// The time for a UUID, in units of 100 ns since 1970. It increases with each call.
    fn uuid_time(&self) -> u64;
    /// Random bits that are constant for the process, and distinguish its UUIDs from those of others.
    fn uuid_node(&self) -> u64;
    /// The ID of this API node.
    fn node_id(&self) -> u16;
}

/// The generators of one running statement.
#[derive(Debug)]
pub struct Generators<'h> {
    host: &'h dyn Host,
    /// Seeded by the first call of `RAND()`.
    unseeded: RefCell<Option<Random>>,
    /// The state of each call of RAND with a constant seed, by its position.
    seeded: RefCell<BTreeMap<u64, Sequence>>,
    /// The last result of each call of SYSDATE, by its position.
    times: RefCell<BTreeMap<u64, i64>>,
}

impl<'h> Generators<'h> {
    /// The generators for a new statement.
    pub fn new(host: &'h dyn Host) -> Generators<'h> {
        Generators {
            host,
            unseeded: RefCell::default(),
            seeded: RefCell::default(),
            times: RefCell::default(),
        }
    }

    /// Starts the sequences of `RAND(seed)` again, for another attempt at the statement.
    pub(crate) fn restart(&self) {
        self.seeded.take();
    }
}

/// The sequence of `RAND(seed)`, which applications expect to be the same as in MySQL.
#[derive(Debug)]
struct Sequence(u64, u64);

impl Sequence {
    fn new(seed: u32) -> Sequence {
        let [first, second] =
            [seed.wrapping_mul(0x1_0001).wrapping_add(55_555_555), seed.wrapping_mul(0x1000_0001)];
        Sequence(u64::from(first) % MODULUS, u64::from(second) % MODULUS)
    }

    fn next(&mut self) -> f64 {
        self.0 = (self.0 * 3 + self.1) % MODULUS;
        self.1 = (self.0 + self.1 + 33) % MODULUS;
        self.0 as f64 / MODULUS as f64
    }
}

fn generators<'c>(call: &Call<'c>) -> Result<&'c Generators<'c>, SqlError> {
    let name = || call.name().to_uppercase();
    call.context
        .generators
        .ok_or_else(|| SqlError::not_supported(format_args!("{}() in this position", name())))
}

fn seed(call: &Call<'_>, index: usize) -> Result<Sequence, SqlError> {
    Ok(Sequence::new(if call.values[index].is_null() { 0 } else { call.bits(index)? as u32 }))
}

pub(super) fn rand(call: &Call<'_>) -> Result<Datum, SqlError> {
    let generators = generators(call)?;
    if call.values.len() == 1 {
        let mut random = generators.unseeded.borrow_mut();
        return Ok(Datum::Double(
            random.get_or_insert_with(|| Random::new(generators.host.entropy())).unit(),
        ));
    }
    let (position, first) = (call.bits(0)?, seed(call, 1)?);
    Ok(Datum::Double(generators.seeded.borrow_mut().entry(position).or_insert(first).next()))
}

/// RAND with a seed that depends on the row, which is the first value of that seed's sequence.
pub(super) fn rand_of(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::Double(seed(call, 0)?.next()))
}

pub(super) fn random_bytes(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (host, count) = (generators(call)?.host, call.count(1)?);
    if !(1..=RANDOM_BYTES_MAX).contains(&count) {
        return Err(SqlError::new(
            codes::NUMBER_OUT_OF_RANGE,
            "length value is out of range in 'random_bytes'",
        ));
    }
    let bytes = std::iter::repeat_with(|| host.entropy().to_le_bytes()).flatten();
    Ok(Datum::Binary(bytes.take(count as usize).collect()))
}

/// SYSDATE in UTC. The second argument is the resolution in microseconds.
pub(super) fn system_time(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (generators, position, unit) = (generators(call)?, call.bits(0)?, call.count(1)?.max(1));
    let mut times = generators.times.borrow_mut();
    // An expression is evaluated again after SLEEP or a stored function, but this call came before them.
    let earlier = times.get(&position).copied().filter(|_| call.context.is_repeating(position));
    let time = earlier.unwrap_or_else(|| generators.host.wall_clock().div_euclid(unit) * unit);
    times.insert(position, time);
    Ok(Datum::DateTime(time))
}

/// The low byte of the API node's ID, followed by the time of a UUID, which fits the other 56 bits until the year 2198.
pub(super) fn uuid_short(call: &Call<'_>) -> Result<Datum, SqlError> {
    let host = generators(call)?.host;
    Ok(Datum::UInt(u64::from(host.node_id()) << 56 | host.uuid_time()))
}

/// A UUID of version 1 (RFC 9562) with a random node ID.
pub(super) fn uuid(call: &Call<'_>) -> Result<Datum, SqlError> {
    let host = generators(call)?.host;
    let time = UUID_EPOCH.wrapping_add(host.uuid_time());
    let high = time << 32 | (time >> 32 & 0xffff) << 16 | 0x1000 | time >> 48 & 0xfff;
    // The variant, and the multicast bit that marks a random node ID.
    let low = host.uuid_node() >> 2 | 1 << 63 | 1 << 40;
    Ok(Datum::Text(uuid::text(&(u128::from(high) << 64 | u128::from(low)).to_be_bytes())))
}
