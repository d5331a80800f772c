//! The functions that return or count the parts of a geometry.

use geo::Geometry;

use super::{
    GEOMETRY, Shape,
    functions::{Outcome, shape, stored},
    kind_of, members, rings,
};
use crate::{
    expression::function::{
        Argument::{Count, Text},
        Call, Definition, newer,
    },
    types::SqlType,
    value::Datum,
};

/// The parts of one sort; `None` for a geometry of another type.
type Parts = fn(&Geometry) -> Option<Vec<Geometry>>;

const POINTS: Parts = |of| {
    if let Geometry::LineString(line) = of { Some(line.points().map(Into::into).collect()) } else { None }
};
const RINGS: Parts = |of| {
    if let Geometry::Polygon(polygon) = of {
        Some(rings(polygon).cloned().map(Into::into).collect())
    } else {
        None
    }
};
const HOLES: Parts = |of| Some(RINGS(of)?.split_off(1));
const MEMBERS: Parts = |of| (kind_of(of) > 3).then(|| members(of));

pub(crate) const ST_START_POINT: Definition = newer(&[Text], GEOMETRY, |call| nth(call, POINTS));
pub(crate) const ST_END_POINT: Definition =
    newer(&[Text], GEOMETRY, |call| nth(call, |of| Some(vec![POINTS(of)?.pop()?])));
pub(crate) const ST_POINT_N: Definition = newer(&[Text, Count], GEOMETRY, |call| nth(call, POINTS));
pub(crate) const ST_EXTERIOR_RING: Definition = newer(&[Text], GEOMETRY, |call| nth(call, RINGS));
pub(crate) const ST_INTERIOR_RING_N: Definition = newer(&[Text, Count], GEOMETRY, |call| nth(call, HOLES));
pub(crate) const ST_GEOMETRY_N: Definition = newer(&[Text, Count], GEOMETRY, |call| nth(call, MEMBERS));
pub(crate) const ST_NUM_POINTS: Definition = newer(&[Text], SqlType::BIGINT, |call| count(call, POINTS));
pub(crate) const ST_NUM_INTERIOR_RINGS: Definition =
    newer(&[Text], SqlType::BIGINT, |call| count(call, HOLES));
pub(crate) const ST_NUM_GEOMETRIES: Definition = newer(&[Text], SqlType::BIGINT, |call| count(call, MEMBERS));
pub(crate) const ST_IS_CLOSED: Definition =
    newer(&[Text], SqlType::BIGINT, |call| match shape(call, 0)?.geometry {
        Geometry::LineString(line) => Ok(line.is_closed().into()),
        Geometry::MultiLineString(lines) => Ok(lines.is_closed().into()),
        _ => Ok(Datum::Null),
    });
pub(crate) const ST_DIMENSION: Definition = newer(&[Text], SqlType::BIGINT, |call| {
    Ok(dimension(&shape(call, 0)?.geometry).map_or(Datum::Null, Datum::Int))
});

fn dimension(geometry: &Geometry) -> Option<i64> {
    match kind_of(geometry) {
        kind @ ..7 => Some((kind as i64 - 1) % 3),
        _ => members(geometry).iter().filter_map(dimension).max(),
    }
}

/// The part whose number, from 1, is the second argument, or else the first part.
fn nth(call: &Call<'_>, parts: Parts) -> Outcome {
    let (Shape { srid, geometry }, index) =
        (shape(call, 0)?, usize::try_from(call.count_or(1, 1)?.saturating_sub(1)));
    let part = parts(&geometry).and_then(|parts| parts.into_iter().nth(index.ok()?));
    part.map_or(Ok(Datum::Null), |geometry| stored(call, Shape { srid, geometry }))
}

fn count(call: &Call<'_>, parts: Parts) -> Outcome {
    Ok(parts(&shape(call, 0)?.geometry).map_or(Datum::Null, |parts| Datum::Int(parts.len() as i64)))
}
