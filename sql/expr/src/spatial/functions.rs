//! The spatial functions.

use geo::{BoundingRect, Centroid, CoordsIter, Geometry, Point, Rect};
use geo::{
    HasDimensions,
    dimensions::Dimensions::{TwoDimensional, ZeroDimensional},
};
use twofold_proto::catalog::GeometryType;

use super::{
    GEOMETRY, Shape, WGS_84, binary, check_degrees, check_srid, collection, coord, geojson, kind_of, line,
    measure::{self, Relation, Relation::*, invalid},
    polygon, swap_axes, text,
};
use crate::{
    error::{SqlError, codes},
    expression::{
        function::{
            Argument::{self, Count, Json, Real, Text},
            Body, Call, Definition, newer,
        },
        json::normal_text,
    },
    types::SqlType,
    value::Datum,
};

pub(super) type Outcome = Result<Datum, SqlError>;

const DOUBLE: SqlType = SqlType::Double;
const ONE: &[Argument] = &[Text];
const TWO: &[Argument] = &[Text, Text];
/// The radius of ST_Distance_Sphere, in meters.
const EARTH_RADIUS: f64 = 6_370_986.0;

const fn reader(body: Body) -> Definition {
    newer(&[Text, Count, Text], GEOMETRY, body).least(1)
}

const fn builder(body: Body) -> Definition {
    newer(ONE, GEOMETRY, body).repeats(1)
}

const fn predicate(body: Body) -> Definition {
    newer(TWO, SqlType::BIGINT, body)
}

const fn coordinate(body: Body) -> Definition {
    newer(ONE, DOUBLE, body)
}

pub(crate) const ST_GEOM_FROM_TEXT: Definition = reader(|call| from_text(call, 0));
pub(crate) const ST_POINT_FROM_TEXT: Definition = reader(|call| from_text(call, 1));
pub(crate) const ST_LINE_FROM_TEXT: Definition = reader(|call| from_text(call, 2));
pub(crate) const ST_POLY_FROM_TEXT: Definition = reader(|call| from_text(call, 3));
pub(crate) const ST_MULTI_POINT_FROM_TEXT: Definition = reader(|call| from_text(call, 4));
pub(crate) const ST_MULTI_LINE_FROM_TEXT: Definition = reader(|call| from_text(call, 5));
pub(crate) const ST_MULTI_POLY_FROM_TEXT: Definition = reader(|call| from_text(call, 6));
pub(crate) const ST_GEOM_COLL_FROM_TEXT: Definition = reader(|call| from_text(call, 7));
pub(crate) const ST_GEOM_FROM_WKB: Definition = reader(|call| read(call, binary::parse(&call.bytes(0)), 0));
pub(crate) const ST_POINT_FROM_WKB: Definition = reader(|call| read(call, binary::parse(&call.bytes(0)), 1));
pub(crate) const ST_LINE_FROM_WKB: Definition = reader(|call| read(call, binary::parse(&call.bytes(0)), 2));
pub(crate) const ST_POLY_FROM_WKB: Definition = reader(|call| read(call, binary::parse(&call.bytes(0)), 3));
pub(crate) const ST_MULTI_POINT_FROM_WKB: Definition =
    reader(|call| read(call, binary::parse(&call.bytes(0)), 4));
pub(crate) const ST_MULTI_LINE_FROM_WKB: Definition =
    reader(|call| read(call, binary::parse(&call.bytes(0)), 5));
pub(crate) const ST_MULTI_POLY_FROM_WKB: Definition =
    reader(|call| read(call, binary::parse(&call.bytes(0)), 6));
pub(crate) const ST_GEOM_COLL_FROM_WKB: Definition =
    reader(|call| read(call, binary::parse(&call.bytes(0)), 7));
pub(crate) const ST_GEOM_FROM_GEOJSON: Definition =
    newer(&[Json, Count, Count], GEOMETRY, from_geojson).least(1);
pub(crate) const ST_AS_TEXT: Definition =
    newer(TWO, SqlType::Text(u32::MAX), |call| Ok(Datum::Text(text::write(&written(call)?)))).least(1);
pub(crate) const ST_AS_BINARY: Definition = newer(TWO, GEOMETRY, |call| {
    let mut bytes = Vec::new();
    binary::write(&written(call)?, &mut bytes);
    Ok(Datum::Binary(bytes))
})
.least(1);
pub(crate) const ST_AS_GEOJSON: Definition = newer(&[Text, Count, Count], SqlType::Json, to_geojson).least(1);
pub(crate) const POINT: Definition = newer(&[Real, Real], GEOMETRY, |call| {
    planar(call, coord(call.float(0)?, call.float(1)?).map(|at| Point(at).into()))
});
pub(crate) const LINESTRING: Definition = builder(|call| {
    let points = parts(call)?.into_iter().map(|part| Point::try_from(part).ok().map(|point| point.0));
    planar(call, points.collect::<Option<_>>().and_then(line).map(Into::into))
});
pub(crate) const POLYGON: Definition = builder(|call| {
    let rings = parts(call)?.into_iter().map(|part| part.try_into().ok());
    planar(call, rings.collect::<Option<_>>().and_then(polygon).map(Into::into))
});
pub(crate) const MULTI_POINT: Definition = builder(|call| planar(call, collection(4, parts(call)?)));
pub(crate) const MULTI_LINESTRING: Definition = builder(|call| planar(call, collection(5, parts(call)?)));
pub(crate) const MULTI_POLYGON: Definition = builder(|call| planar(call, collection(6, parts(call)?)));
pub(crate) const GEOMETRY_COLLECTION: Definition =
    builder(|call| planar(call, collection(7, parts(call)?))).least(0);
pub(crate) const ST_X: Definition = coordinate(|call| {
    point(call).map(|(at, srid)| Datum::Double(if srid == WGS_84 { at.y() } else { at.x() }))
});
pub(crate) const ST_Y: Definition = coordinate(|call| {
    point(call).map(|(at, srid)| Datum::Double(if srid == WGS_84 { at.x() } else { at.y() }))
});
pub(crate) const ST_LONGITUDE: Definition = coordinate(|call| Ok(Datum::Double(geographic_point(call)?.x())));
pub(crate) const ST_LATITUDE: Definition = coordinate(|call| Ok(Datum::Double(geographic_point(call)?.y())));
pub(crate) const ST_SRID: Definition =
    newer(ONE, SqlType::BIGINT, |call| Ok(Datum::Int(shape(call, 0)?.srid.into())));
pub(crate) const ST_SET_SRID: Definition = newer(&[Text, Count], GEOMETRY, |call| {
    stored(call, Shape { srid: check_srid(call.count(1)?.into())?, ..shape(call, 0)? })
});
pub(crate) const ST_GEOMETRY_TYPE: Definition =
    newer(ONE, SqlType::Varchar(20), |call| Ok(Datum::Text(type_name(&shape(call, 0)?))));
pub(crate) const ST_IS_EMPTY: Definition =
    newer(ONE, SqlType::BIGINT, |call| Ok(shape(call, 0)?.is_empty().into()));
pub(crate) const ST_IS_VALID: Definition =
    newer(ONE, SqlType::BIGINT, |call| Ok(measure::is_valid(&shape(call, 0)?, call.name())?.into()));
pub(crate) const ST_LENGTH: Definition =
    newer(TWO, DOUBLE, |call| in_unit(call, 1, measure::length(&shape(call, 0)?))).least(1);
pub(crate) const ST_AREA: Definition = coordinate(|call| {
    let shape = shape(call, 0)?;
    Ok(number(Some(measure::area(&shape).ok_or_else(|| wrong_type(call, "POLYGON/MULTIPOLYGON", &shape))?)))
});
pub(crate) const ST_CENTROID: Definition =
    newer(ONE, GEOMETRY, |call| derived(call, |of| Some(of.centroid()?.into())));
pub(crate) const ST_ENVELOPE: Definition = newer(ONE, GEOMETRY, |call| {
    derived(call, |of| Some(of.bounding_rect().map_or_else(|| of.clone(), measure::envelope)))
});
pub(crate) const ST_MAKE_ENVELOPE: Definition = newer(TWO, GEOMETRY, |call| match parts(call)?[..] {
    [Geometry::Point(a), Geometry::Point(b)] => planar(call, Some(measure::envelope(Rect::new(a, b)))),
    _ => Err(call.wrong_arguments()),
});
pub(crate) const ST_DISTANCE: Definition = newer(&[Text; 3], DOUBLE, |call| {
    in_unit(call, 2, pair(call)?.map(|(a, b)| measure::distance(&a, &b, call.name())).transpose()?)
})
.least(2);
pub(crate) const ST_DISTANCE_SPHERE: Definition =
    newer(&[Text, Text, Real], DOUBLE, distance_on_sphere).least(2);
pub(crate) const ST_CONTAINS: Definition = predicate(|call| test(call, measure::relates, Contains, false));
pub(crate) const ST_WITHIN: Definition = predicate(|call| test(call, measure::relates, Contains, true));
pub(crate) const ST_INTERSECTS: Definition =
    predicate(|call| test(call, measure::relates, Intersects, false));
pub(crate) const ST_DISJOINT: Definition = predicate(|call| disjoint(call, measure::relates));
pub(crate) const ST_EQUALS: Definition = predicate(|call| test(call, measure::relates, Equals, false));
pub(crate) const ST_TOUCHES: Definition = predicate(|call| test(call, measure::relates, Touches, false));
pub(crate) const ST_OVERLAPS: Definition = predicate(|call| test(call, measure::relates, Overlaps, false));
pub(crate) const ST_CROSSES: Definition = predicate(|call| test(call, measure::relates, Crosses, false));
pub(crate) const MBR_CONTAINS: Definition =
    predicate(|call| test(call, measure::bounds_relate, Contains, false));
pub(crate) const MBR_WITHIN: Definition =
    predicate(|call| test(call, measure::bounds_relate, Contains, true));
pub(crate) const MBR_INTERSECTS: Definition =
    predicate(|call| test(call, measure::bounds_relate, Intersects, false));
pub(crate) const MBR_DISJOINT: Definition = predicate(|call| disjoint(call, measure::bounds_relate));
pub(crate) const MBR_COVERS: Definition = predicate(|call| test(call, measure::bounds_relate, Covers, false));
pub(crate) const MBR_COVERED_BY: Definition =
    predicate(|call| test(call, measure::bounds_relate, Covers, true));
pub(crate) const MBR_EQUALS: Definition = predicate(|call| test(call, measure::bounds_relate, Equals, false));
pub(crate) const MBR_TOUCHES: Definition = predicate(|call| of_bounds(call, Touches));
pub(crate) const MBR_OVERLAPS: Definition = predicate(|call| of_bounds(call, Overlaps));

/// Units of length, in meters.
const UNITS: [(&str, f64); 12] = [
    ("metre", 1.0),
    ("kilometre", 1000.0),
    ("centimetre", 0.01),
    ("millimetre", 0.001),
    ("foot", 0.3048),
    ("yard", 0.9144),
    ("fathom", 1.8288),
    ("chain", 20.1168),
    ("statute mile", 1609.344),
    ("nautical mile", 1852.0),
    ("us survey foot", 1200.0 / 3937.0),
    ("us survey mile", 6_336_000.0 / 3937.0),
];

/// Converts a length to the unit in the optional argument at this index.
fn in_unit(call: &Call<'_>, index: usize, length: Option<f64>) -> Outcome {
    let Some(name) = call.values.get(index).map(Datum::text).filter(|_| length.is_some()) else {
        return Ok(number(length));
    };
    if shape(call, 0)?.srid == 0 {
        let text = format!(
            "The geometry passed to function {} is in SRID 0, which doesn't specify a length unit.",
            call.name()
        );
        return Err(SqlError::new(codes::NO_UNIT, text));
    }
    let unknown =
        || SqlError::new(codes::UNKNOWN_UNIT, format!("There's no unit of measure named '{name:.64}'."));
    let (_, meters) =
        UNITS.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name)).ok_or_else(unknown)?;
    Ok(number(length.map(|length| length / meters)))
}

fn disjoint(call: &Call<'_>, holds: Test) -> Outcome {
    Ok(test(call, holds, Intersects, false)?.truth().map_or(Datum::Null, |holds| (!holds).into()))
}

/// A relation of bounding rectangles, which is defined whatever the dimensions of the geometries.
fn of_bounds(call: &Call<'_>, relation: Relation) -> Outcome {
    pair(call)?
        .map_or(Ok(Datum::Null), |(a, b)| Ok(measure::bounds_relate(&a, &b, relation, call.name())?.into()))
}

fn number(value: Option<f64>) -> Datum {
    value.filter(|value| value.is_finite()).map_or(Datum::Null, Datum::Double)
}

pub(super) fn shape(call: &Call<'_>, index: usize) -> Result<Shape, SqlError> {
    let shape = Shape::decode(&call.bytes(index)).ok_or_else(|| invalid(call.name()))?;
    check_srid(shape.srid.into())?;
    shape.checked(call.name())
}

fn parts(call: &Call<'_>) -> Result<Vec<Geometry>, SqlError> {
    (0..call.values.len()).map(|index| Ok(shape(call, index)?.geometry)).collect()
}

pub(super) fn stored(call: &Call<'_>, shape: Shape) -> Outcome {
    Ok(Datum::Binary(shape.checked(call.name())?.encode()))
}

fn planar(call: &Call<'_>, geometry: Option<Geometry>) -> Outcome {
    stored(call, Shape { srid: 0, geometry: geometry.ok_or_else(|| invalid(call.name()))? })
}

/// A geometry that is computed from the argument, in the plane.
fn derived(call: &Call<'_>, compute: fn(&Geometry) -> Option<Geometry>) -> Outcome {
    let shape = shape(call, 0)?;
    if shape.is_geographic() {
        let text = format!(
            "{}({}) has not been implemented for geographic spatial reference systems.",
            call.name(),
            type_name(&shape)
        );
        return Err(SqlError::new(codes::NOT_FOR_GEOGRAPHY, text));
    }
    let result = compute(&shape.geometry).filter(|it| it.coords_iter().all(|at| coord(at.x, at.y).is_some()));
    result.map_or(Ok(Datum::Null), |geometry| stored(call, Shape { geometry, ..shape }))
}

fn type_name(shape: &Shape) -> String {
    GeometryType::ALL[kind_of(&shape.geometry)].name().to_uppercase()
}

fn wrong_type(call: &Call<'_>, wanted: &str, found: &Shape) -> SqlError {
    let text =
        format!("{wanted} value is a geometry of unexpected type {} in {}.", type_name(found), call.name());
    SqlError::new(codes::WRONG_GEOMETRY_TYPE, text)
}

pub(super) fn point(call: &Call<'_>) -> Result<(Point, u32), SqlError> {
    match shape(call, 0)? {
        Shape { geometry: Geometry::Point(point), srid } => Ok((point, srid)),
        other => Err(wrong_type(call, "POINT", &other)),
    }
}

pub(super) fn geographic_point(call: &Call<'_>) -> Result<Point, SqlError> {
    match point(call)? {
        (point, WGS_84) => Ok(point),
        (_, srid) => {
            let text = format!(
                "Function {} is only defined for geographic spatial reference systems, but one of its arguments is in SRID {srid}, \
                 which is not geographic.",
                call.name()
            );
            Err(SqlError::new(codes::ONLY_FOR_GEOGRAPHY, text))
        }
    }
}

/// Whether text or binary has the latitude first, given the options at this index.
fn has_latitude_first(call: &Call<'_>, index: usize, srid: u32) -> Result<bool, SqlError> {
    let options =
        call.values.get(index).map(|_| call.text(index).to_lowercase().replace(' ', "")).unwrap_or_default();
    match &*options {
        "" | "axis-order=srid-defined" | "axis-order=lat-long" => Ok(srid == WGS_84),
        "axis-order=long-lat" => Ok(false),
        _ => Err(call.wrong_arguments()),
    }
}

fn from_text(call: &Call<'_>, kind: usize) -> Outcome {
    read(call, text::parse(&call.text(0)), kind)
}

/// Completes a geometry that must be of this kind, or of any for 0.
fn read(call: &Call<'_>, geometry: Option<Geometry>, kind: usize) -> Outcome {
    let srid = check_srid(call.count_or(1, 0)?.into())?;
    let mut shape = Shape { srid, geometry: geometry.ok_or_else(|| invalid(call.name()))? };
    let own = kind_of(&shape.geometry);
    if kind != 0 && own != kind && !(kind == 7 && own > 3) {
        return Err(wrong_type(call, "WKT", &shape));
    }
    if has_latitude_first(call, 2, srid)? {
        swap_axes(&mut shape.geometry);
    }
    stored(call, shape)
}

fn written(call: &Call<'_>) -> Result<Geometry, SqlError> {
    let Shape { srid, mut geometry } = shape(call, 0)?;
    if has_latitude_first(call, 1, srid)? {
        swap_axes(&mut geometry);
    }
    Ok(geometry)
}

fn from_geojson(call: &Call<'_>) -> Outcome {
    let invalid = || {
        SqlError::new(
            codes::INVALID_GEOJSON,
            format!("Invalid GeoJSON data provided to function {}", call.name()),
        )
    };
    let document: serde_json::Value = serde_json::from_slice(&call.bytes(0)).map_err(|_| invalid())?;
    let options =
        Some(call.count_or(1, 1)?).filter(|it| (1..=4).contains(it)).ok_or_else(|| call.wrong_arguments())?;
    let named = match document["crs"]["properties"]["name"].as_str() {
        Some(name) if !name.ends_with("CRS84") => {
            name.rsplit(':').next().and_then(|it| it.parse().ok()).ok_or_else(invalid)?
        }
        _ => WGS_84.into(),
    };
    let srid = check_srid(call.count_or(2, named)?.into())?;
    if geojson::is_empty_feature(&document) {
        return Ok(Datum::Null);
    }
    stored(call, Shape { srid, geometry: geojson::parse(&document, options > 1, 0).ok_or_else(invalid)? })
}

fn to_geojson(call: &Call<'_>) -> Outcome {
    let (digits, options) = (call.count_or(1, i64::MAX)?, call.count_or(2, 0)?);
    if digits < 0 || !(0..8).contains(&options) {
        return Err(call.wrong_arguments());
    }
    normal_text(&geojson::write(&shape(call, 0)?, digits, options).to_string(), call.context)
}

/// The two arguments; `None` if one is empty.
fn pair(call: &Call<'_>) -> Result<Option<(Shape, Shape)>, SqlError> {
    let (a, b) = (shape(call, 0)?, shape(call, 1)?);
    if a.srid != b.srid {
        let text = format!(
            "Binary geometry function {} given two geometries of different srids: {} and {}, which should have been identical.",
            call.name(),
            a.srid,
            b.srid
        );
        return Err(SqlError::new(codes::DIFFERENT_SRIDS, text));
    }
    Ok((!a.is_empty() && !b.is_empty()).then_some((a, b)))
}

type Test = fn(&Shape, &Shape, Relation, &str) -> Result<bool, SqlError>;

fn test(call: &Call<'_>, holds: Test, relation: Relation, is_reversed: bool) -> Outcome {
    let (a, b) = match pair(call)? {
        Some(pair) => pair,
        None if matches!(relation, Equals) => {
            return Ok((shape(call, 0)?.is_empty() && shape(call, 1)?.is_empty()).into());
        }
        None => return Ok(Datum::Null),
    };
    let (a, b) = if is_reversed { (b, a) } else { (a, b) };
    let (first, second) = (a.geometry.dimensions(), b.geometry.dimensions());
    // These relations are defined only for some dimensions.
    let is_undefined = match relation {
        Touches => first == ZeroDimensional && second == ZeroDimensional,
        Overlaps => first != second,
        Crosses => first == TwoDimensional || second == ZeroDimensional,
        _ => false,
    };
    if is_undefined { Ok(Datum::Null) } else { Ok(holds(&a, &b, relation, call.name())?.into()) }
}

fn distance_on_sphere(call: &Call<'_>) -> Outcome {
    let Some((a, b)) = pair(call)? else { return Ok(Datum::Null) };
    // With a reference system, the default is the mean radius of its ellipsoid.
    let default = if a.is_geographic() { 6_371_008.771_415_059 } else { EARTH_RADIUS };
    let radius = if call.values.len() > 2 { call.float(2)? } else { default };
    if radius <= 0.0 {
        let text =
            format!("Invalid radius provided to function {}: Radius must be greater than zero.", call.name());
        return Err(SqlError::new(codes::INVALID_RADIUS, text));
    }
    a.geometry
        .coords_iter()
        .chain(b.geometry.coords_iter())
        .try_for_each(|at| check_degrees(at, call.name()))?;
    Ok(number(Some(radius * measure::angle(&a, &b, call.name())?)))
}
