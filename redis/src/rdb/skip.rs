//! Finds the end of values that Twofold cannot store. The format has no length for a whole value.

use std::io::Read;

use super::{Error, input::Input};

const ID_BYTES: usize = 16;
const TIME_BYTES: usize = 8;

/// Skips a module's ID and its tagged fields.
pub fn module(input: &mut Input<impl Read>) -> Result<(), Error> {
    input.length()?;
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => _ = input.length()?,
            3 => _ = input.bytes(size_of::<f32>())?,
            4 => _ = input.bytes(size_of::<f64>())?,
            5 => _ = input.string()?,
            _ => return Err(Error::Damaged("unknown tag in module data")),
        }
    }
}

/// Skips a sparse array of Redis 8.8: an optional insert position, then indexes with tagged values.
pub fn array(input: &mut Input<impl Read>) -> Result<(), Error> {
    let (count, has_position) = (input.length()?, input.length()? != 0);
    input.skip_lengths(has_position.into())?;
    (0..count).try_for_each(|_| match (input.length()?, input.length()?) {
        (_, 0 | 3) => input.string().map(drop),
        (_, 1 | 2) => input.array::<8>().map(drop),
        _ => Err(Error::Damaged("unknown tag in an array")),
    })
}

/// Skips a stream. Revisions 1 to 5 came with Redis 5.0, 7.0, 7.2, 8.6 and 8.8.
pub fn stream(input: &mut Input<impl Read>, revision: usize) -> Result<(), Error> {
    for _node in 0..input.length()? {
        input.string()?;
        input.string()?;
    }
    // The length and last ID; later also the first ID, the highest deleted ID and a counter.
    input.skip_lengths(if revision >= 2 { 8 } else { 3 })?;
    (0..input.length()?).try_for_each(|_| consumer_group(input, revision))?;
    if revision >= 4 { producers(input) } else { Ok(()) }
}

fn consumer_group(input: &mut Input<impl Read>, revision: usize) -> Result<(), Error> {
    input.string()?;
    input.skip_lengths(if revision >= 2 { 3 } else { 2 })?;
    for _pending in 0..input.length()? {
        input.bytes(ID_BYTES + TIME_BYTES)?;
        input.length()?;
    }
    for _consumer in 0..input.length()? {
        input.string()?;
        input.bytes(if revision >= 3 { 2 * TIME_BYTES } else { TIME_BYTES })?;
        ids(input)?;
    }
    if revision >= 5 { ids(input) } else { Ok(()) }
}

fn ids(input: &mut Input<impl Read>) -> Result<(), Error> {
    (0..input.length()?).try_for_each(|_| input.array::<ID_BYTES>().map(drop))
}

/// The state of idempotent producers, between two settings and two counters.
fn producers(input: &mut Input<impl Read>) -> Result<(), Error> {
    input.skip_lengths(2)?;
    for _producer in 0..input.length()? {
        input.string()?;
        for _message in 0..input.length()? {
            input.string()?;
            input.skip_lengths(2)?;
        }
    }
    input.skip_lengths(2)
}
