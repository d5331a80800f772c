//! Well-known text. The `wkt` crate reads it; numbers are written as MySQL writes them.

use geo::{Coord, Geometry, LineString, Point, Polygon};
use twofold_proto::catalog::GeometryType;
use wkt::{Wkt, types};

use super::{DEPTH_MAX, collection, coord, kind_of, line, members, polygon, rings};
use crate::value::double_text;

pub(super) fn parse(text: &str) -> Option<Geometry> {
    let text = text.trim().to_ascii_uppercase().replace("GEOMCOLLECTION", "GEOMETRYCOLLECTION");
    let text = text.replace("GEOMETRYCOLLECTION()", "GEOMETRYCOLLECTION EMPTY");
    // The library recurses without a limit, and ignores what follows the geometry.
    let mut depth = 0usize;
    for (at, byte) in text.bytes().enumerate() {
        depth = if byte == b')' { depth.checked_sub(1)? } else { depth + usize::from(byte == b'(') };
        if depth > DEPTH_MAX || byte == b')' && depth == 0 && at + 1 < text.len() {
            return None;
        }
    }
    if !text.ends_with(')') && !text.split_whitespace().eq(["GEOMETRYCOLLECTION", "EMPTY"]) {
        return None;
    }
    convert(&text.parse().ok()?)
}

fn convert(parsed: &Wkt) -> Option<Geometry> {
    fn of_coord(own: &types::Coord) -> Option<Coord> {
        coord(own.x, own.y).filter(|_| own.z.is_none() && own.m.is_none())
    }
    fn of_point(point: &types::Point) -> Option<Geometry> {
        Some(Point(of_coord(point.coord()?)?).into())
    }
    fn of_line(own: &types::LineString) -> Option<LineString> {
        line(own.coords().iter().map(of_coord).collect::<Option<_>>()?)
    }
    fn of_polygon(own: &types::Polygon) -> Option<Geometry> {
        Some(polygon(own.rings().iter().map(of_line).collect::<Option<_>>()?)?.into())
    }
    let (kind, members): (usize, Option<Vec<Geometry>>) = match parsed {
        Wkt::Point(point) => return of_point(point),
        Wkt::LineString(line) => return Some(of_line(line)?.into()),
        Wkt::Polygon(polygon) => return of_polygon(polygon),
        Wkt::MultiPoint(all) => (4, all.points().iter().map(of_point).collect()),
        Wkt::MultiLineString(all) => {
            (5, all.line_strings().iter().map(|line| Some(of_line(line)?.into())).collect())
        }
        Wkt::MultiPolygon(all) => (6, all.polygons().iter().map(of_polygon).collect()),
        Wkt::GeometryCollection(all) => (7, all.geometries().iter().map(convert).collect()),
    };
    collection(kind, members?)
}

pub(super) fn write(geometry: &Geometry) -> String {
    match geometry {
        Geometry::GeometryCollection(all) if all.is_empty() => "GEOMETRYCOLLECTION EMPTY".to_owned(),
        Geometry::GeometryCollection(all) => format!("GEOMETRYCOLLECTION{}", list(all.iter().map(write))),
        other => GeometryType::ALL[kind_of(other)].name().to_uppercase() + &coordinates(other),
    }
}

fn list(parts: impl Iterator<Item = String>) -> String {
    format!("({})", parts.collect::<Vec<_>>().join(","))
}

fn coordinates(geometry: &Geometry) -> String {
    let of_coords =
        |all: &[Coord]| list(all.iter().map(|at| format!("{} {}", double_text(at.x), double_text(at.y))));
    let of_polygon = |polygon: &Polygon| list(rings(polygon).map(|ring| of_coords(&ring.0)));
    match geometry {
        Geometry::Point(point) => of_coords(&[point.0]),
        Geometry::LineString(line) => of_coords(&line.0),
        Geometry::Polygon(polygon) => of_polygon(polygon),
        other => list(members(other).iter().map(coordinates)),
    }
}
