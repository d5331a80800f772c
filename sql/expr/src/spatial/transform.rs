//! The functions that change the coordinates of a geometry, or encode them as a geohash.

use std::f64::consts::{FRAC_PI_2, FRAC_PI_4};

use geo::{Coord, MapCoords, Point};

use super::{
    GEOMETRY, Shape, WGS_84, check_degrees, check_srid, coord,
    functions::{Outcome, geographic_point, point, shape, stored},
    measure::{RADIUS, invalid},
    swap_axes,
};
use crate::{
    expression::function::{
        Argument::{Count, Real, Text},
        Call, Definition, newer,
    },
    types::SqlType,
    value::Datum,
};

const GEOHASH_DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
const GEOHASH_LENGTH_MAX: u32 = 100;

pub(crate) const ST_SET_X: Definition =
    newer(&[Text, Real], GEOMETRY, |call| set_coordinate(call, point(call)?.1 != WGS_84));
pub(crate) const ST_SET_Y: Definition =
    newer(&[Text, Real], GEOMETRY, |call| set_coordinate(call, point(call)?.1 == WGS_84));
pub(crate) const ST_SET_LONGITUDE: Definition =
    newer(&[Text, Real], GEOMETRY, |call| geographic_point(call).and_then(|_| set_coordinate(call, true)));
pub(crate) const ST_SET_LATITUDE: Definition =
    newer(&[Text, Real], GEOMETRY, |call| geographic_point(call).and_then(|_| set_coordinate(call, false)));
pub(crate) const ST_SWAP_XY: Definition = newer(&[Text], GEOMETRY, |call| {
    let mut shape = shape(call, 0)?;
    swap_axes(&mut shape.geometry);
    stored(call, shape)
});
pub(crate) const ST_TRANSFORM: Definition = newer(&[Text, Count], GEOMETRY, transform);
pub(crate) const ST_GEOHASH: Definition =
    newer(&[Real, Real, Count], SqlType::Varchar(GEOHASH_LENGTH_MAX), |call| {
        geohash(call, Coord { x: call.float(0)?, y: call.float(1)? }, call.count(2)?)
    });
pub(crate) const ST_GEOHASH_OF: Definition =
    newer(&[Text, Count], SqlType::Varchar(GEOHASH_LENGTH_MAX), |call| {
        geohash(call, point(call)?.0.0, call.count(1)?)
    });

/// `is_first` refers to the stored order, in which the longitude is first.
fn set_coordinate(call: &Call<'_>, is_first: bool) -> Outcome {
    let ((at, srid), value) = (point(call)?, call.float(1)?);
    let moved = if is_first { Point::new(value, at.y()) } else { Point::new(at.x(), value) };
    stored(call, Shape { srid, geometry: moved.into() })
}

/// Between WGS 84 and Web Mercator.
fn transform(call: &Call<'_>) -> Outcome {
    let (shape, srid) = (shape(call, 0)?, check_srid(call.count(1)?.into())?);
    let convert: fn(Coord) -> Option<Coord> = match (shape.srid, srid) {
        (from, to) if from == to => Some,
        (0, _) | (_, 0) => return Err(call.wrong_arguments()),
        (WGS_84, _) => {
            |at| coord(RADIUS * at.x.to_radians(), RADIUS * (FRAC_PI_4 + at.y.to_radians() / 2.0).tan().ln())
        }
        _ => |at| {
            coord(
                (at.x / RADIUS).to_degrees(),
                (FRAC_PI_2 - 2.0 * (-at.y / RADIUS).exp().atan()).to_degrees(),
            )
        },
    };
    let geometry = shape.geometry.try_map_coords(|at| convert(at).ok_or_else(|| invalid(call.name())))?;
    stored(call, Shape { srid, geometry })
}

/// As in MySQL, it ends early if the point is the center of its cell.
fn geohash(call: &Call<'_>, at: Coord, length: i64) -> Outcome {
    check_degrees(Coord { x: at.x.abs(), ..at }, call.name())?;
    if !(1..=GEOHASH_LENGTH_MAX.into()).contains(&length) {
        return Err(call.wrong_arguments());
    }
    let (mut axes, mut hash) = ([(at.x, -180.0, 180.0), (at.y, -90.0, 90.0)], String::new());
    while hash.len() < length as usize {
        let mut digit = 0;
        for _ in 0..5 {
            let (value, low, high) = &mut axes[0];
            let middle: f64 = (*low + *high) / 2.0;
            digit = digit << 1 | usize::from(*value >= middle);
            *(if *value >= middle { low } else { high }) = middle;
            axes.swap(0, 1);
        }
        hash.push(GEOHASH_DIGITS[digit].into());
        if axes.iter().all(|(value, low, high)| *value == (low + high) / 2.0) {
            break;
        }
    }
    Ok(Datum::Text(hash))
}
