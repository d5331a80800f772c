//! Finds the end of values that Twofold cannot store. The format has no length for a whole value.

use std::io::Read;

use super::{Error, input::Input};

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
