//! The functions that return or count the parts of a geometry.

use geo::Geometry;

use super::{
    GEOMETRY, Shape,
    functions::{Outcome, shape, stored},
    kind_of, members, rings,
};
use crate::{
    expression::{
        function::{
            Argument::{Count, Text},
            Call,
        },
        named_function::NamedFunction,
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

pub(super) static FUNCTIONS: &[NamedFunction] = &[
    NamedFunction::new(&["st_startpoint"], &[Text], GEOMETRY, |call| nth(call, POINTS)),
    NamedFunction::new(&["st_endpoint"], &[Text], GEOMETRY, |call| {
        nth(call, |of| Some(vec![POINTS(of)?.pop()?]))
    }),
    NamedFunction::new(&["st_pointn"], &[Text, Count], GEOMETRY, |call| nth(call, POINTS)),
    NamedFunction::new(&["st_exteriorring"], &[Text], GEOMETRY, |call| nth(call, RINGS)),
    NamedFunction::new(&["st_interiorringn"], &[Text, Count], GEOMETRY, |call| nth(call, HOLES)),
    NamedFunction::new(&["st_geometryn"], &[Text, Count], GEOMETRY, |call| nth(call, MEMBERS)),
    NamedFunction::new(&["st_numpoints"], &[Text], SqlType::BIGINT, |call| count(call, POINTS)),
    NamedFunction::new(&["st_numinteriorrings", "st_numinteriorring"], &[Text], SqlType::BIGINT, |call| {
        count(call, HOLES)
    }),
    NamedFunction::new(&["st_numgeometries"], &[Text], SqlType::BIGINT, |call| count(call, MEMBERS)),
    NamedFunction::new(&["st_isclosed"], &[Text], SqlType::BIGINT, |call| match shape(call, 0)?.geometry {
        Geometry::LineString(line) => Ok(line.is_closed().into()),
        Geometry::MultiLineString(lines) => Ok(lines.is_closed().into()),
        _ => Ok(Datum::Null),
    }),
    NamedFunction::new(&["st_dimension"], &[Text], SqlType::BIGINT, |call| {
        Ok(dimension(&shape(call, 0)?.geometry).map_or(Datum::Null, Datum::Int))
    }),
];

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
