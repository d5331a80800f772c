//! GeoJSON, which always has the longitude first.

use geo::{BoundingRect, Coord, Geometry, LineString, Point};
use serde_json::{Value, json};

use super::{DEPTH_MAX, Shape, collection, coord, kind_of, line, members, polygon, rings};

const TYPES: [&str; 8] = [
    "",
    "Point",
    "LineString",
    "Polygon",
    "MultiPoint",
    "MultiLineString",
    "MultiPolygon",
    "GeometryCollection",
];

/// Reads a geometry, a feature or a collection of features. Further coordinates of a position are dropped if `drops_height`.
pub(super) fn parse(document: &Value, drops_height: bool, depth: usize) -> Option<Geometry> {
    let parts = |member: &str| {
        let parts = document[member].as_array().filter(|_| depth < DEPTH_MAX)?.iter();
        let parts =
            parts.filter(|part| !is_empty_feature(part)).map(|part| parse(part, drops_height, depth + 1));
        collection(7, parts.collect::<Option<_>>()?)
    };
    match document["type"].as_str()? {
        "Feature" if depth < DEPTH_MAX => parse(&document["geometry"], drops_height, depth + 1),
        "FeatureCollection" => parts("features"),
        "GeometryCollection" => parts("geometries"),
        name => {
            of_coordinates(TYPES.iter().position(|own| *own == name)?, &document["coordinates"], drops_height)
        }
    }
}

pub(super) fn is_empty_feature(document: &Value) -> bool {
    document["type"] == "Feature" && document.get("geometry").is_some_and(Value::is_null)
}

fn of_coordinates(kind: usize, value: &Value, drops_height: bool) -> Option<Geometry> {
    let position = |value: &Value| match &value.as_array()?[..] {
        [x, y, rest @ ..] if rest.is_empty() || drops_height => coord(x.as_f64()?, y.as_f64()?),
        _ => None,
    };
    let of_line = |value: &Value| line(value.as_array()?.iter().map(position).collect::<Option<_>>()?);
    let parts = value.as_array()?.iter();
    match kind {
        1 => Some(Point(position(value)?).into()),
        2 => Some(of_line(value)?.into()),
        3 => Some(polygon(parts.map(of_line).collect::<Option<_>>()?)?.into()),
        4..=6 => collection(
            kind,
            parts.map(|part| of_coordinates(kind - 3, part, drops_height)).collect::<Option<_>>()?,
        ),
        _ => None,
    }
}

/// Rounds to `digits` places. The bits of `options` add a bounding box, and the reference system by its short or long name.
pub(super) fn write(shape: &Shape, digits: i64, options: i64) -> Value {
    let round = |value: f64| {
        let factor = 10f64.powi(digits.min(30) as i32);
        if digits < 17 && (value * factor).is_finite() {
            (value * factor).round_ties_even() / factor
        } else {
            value
        }
    };
    let mut document = object(&shape.geometry, &|at: Coord| json!([round(at.x), round(at.y)]));
    if let Some(bounds) = shape.geometry.bounding_rect().filter(|_| options & 1 != 0) {
        document["bbox"] = json!([bounds.min().x, bounds.min().y, bounds.max().x, bounds.max().y].map(round));
    }
    if options & 6 != 0 && shape.srid != 0 {
        let name =
            format!("{}{}", if options & 4 != 0 { "urn:ogc:def:crs:EPSG::" } else { "EPSG:" }, shape.srid);
        document["crs"] = json!({"type": "name", "properties": {"name": name}});
    }
    document
}

fn object(geometry: &Geometry, position: &dyn Fn(Coord) -> Value) -> Value {
    let name = TYPES[kind_of(geometry)];
    match geometry {
        Geometry::GeometryCollection(all) => {
            json!({"type": name, "geometries": all.iter().map(|member| object(member, position)).collect::<Value>()})
        }
        other => json!({"type": name, "coordinates": coordinates(other, position)}),
    }
}

fn coordinates(geometry: &Geometry, position: &dyn Fn(Coord) -> Value) -> Value {
    let of_line = |line: &LineString| line.coords().copied().map(position).collect::<Value>();
    match geometry {
        Geometry::Point(point) => position(point.0),
        Geometry::LineString(line) => of_line(line),
        Geometry::Polygon(polygon) => rings(polygon).map(of_line).collect(),
        other => members(other).iter().map(|member| coordinates(member, position)).collect(),
    }
}
