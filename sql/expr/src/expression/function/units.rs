//! FORMAT_BYTES and FORMAT_PICO_TIME.

use super::Call;
use crate::{error::SqlError, value::Datum};

pub(super) fn format_bytes(call: &Call<'_>) -> Result<Datum, SqlError> {
    let units = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let (bytes, sizes) = (call.float(0)?, (1..).map(|power| 1024f64.powi(power)));
    Ok(Datum::Text(scaled(bytes, sizes.zip(units)).unwrap_or_else(|| format!("{:4} bytes", bytes as i64))))
}

pub(super) fn format_pico_time(call: &Call<'_>) -> Result<Datum, SqlError> {
    let units =
        [(1e3, "ns"), (1e6, "us"), (1e9, "ms"), (1e12, "s"), (6e13, "min"), (3.6e15, "h"), (8.64e16, "d")];
    let time = call.float(0)?;
    Ok(Datum::Text(scaled(time, units.into_iter()).unwrap_or_else(|| format!("{:3} ps", time as i64))))
}

/// The value in the largest of these ascending units that it reaches.
fn scaled(value: f64, units: impl Iterator<Item = (f64, &'static str)>) -> Option<String> {
    let (size, unit) = units.take_while(|(size, _)| value.abs() >= *size).last()?;
    let count = value / size;
    if count.abs() < 100_000.0 {
        return Some(format!("{count:.2} {unit}"));
    }
    let scientific = format!("{count:.2e}");
    let (digits, exponent) = scientific.split_once('e')?;
    Some(format!("{digits}e+{exponent:0>2} {unit}"))
}
