//! Spatial values and functions. See `docs/reference/sql-spatial.md`.
//!
//! A value has MySQL's format: a little-endian SRID, and then well-known binary. Geographic coordinates are stored with the longitude
//! first, although text and binary forms have the latitude first.

mod binary;
pub(crate) mod functions;
mod geojson;
mod measure;
pub(crate) mod parts;
mod text;
pub(crate) mod transform;

use geo::{Coord, CoordsIter, Geometry, LineString, MapCoordsInPlace, Polygon};
use twofold_proto::catalog::{Column, GeometryType};

use crate::{
    error::{SqlError, codes},
    types::SqlType,
};

/// The type in which expressions hold spatial values.
pub(crate) const GEOMETRY: SqlType = SqlType::Blob(u32::MAX);

/// WGS 84, the one geographic reference system.
const WGS_84: u32 = 4326;
/// The plane, WGS 84, and the Web Mercator projection.
const SRIDS: [u32; 3] = [0, WGS_84, 3857];
/// Levels of nested collections.
const DEPTH_MAX: usize = 32;

/// A valid spatial value. It has no lines, rectangles or triangles.
#[derive(Clone, PartialEq, Debug)]
struct Shape {
    srid: u32,
    geometry: Geometry,
}

/// Checks that a spatial reference system is known.
///
/// # Errors
/// 3548 otherwise.
pub fn check_srid(srid: i128) -> Result<u32, SqlError> {
    SRIDS.into_iter().find(|known| i128::from(*known) == srid).ok_or_else(|| {
        let text =
            format!("There's no spatial reference system with SRID {srid}. Known ones are 0, 3857 and 4326.");
        SqlError::new(codes::UNKNOWN_SRID, text)
    })
}

/// The levels of collections in a geometry.
fn depth(geometry: &Geometry) -> usize {
    match geometry {
        Geometry::GeometryCollection(members) => 1 + members.iter().map(depth).max().unwrap_or(0),
        Geometry::MultiPoint(_) | Geometry::MultiLineString(_) | Geometry::MultiPolygon(_) => 1,
        _ => 0,
    }
}

/// Checks a value for a spatial column of this kind.
pub(crate) fn check_stored(bytes: &[u8], column: &Column, kind: GeometryType) -> Result<(), SqlError> {
    let shape = Shape::decode(bytes).filter(|shape| {
        let (own, kind) = (kind_of(&shape.geometry), kind as usize);
        kind == 0 || own == kind || kind == 7 && own > 3
    });
    let shape = shape.ok_or_else(|| {
        SqlError::new(
            codes::NOT_GEOMETRY,
            "Cannot get geometry object from data you send to the GEOMETRY field",
        )
    })?;
    match column.srid {
        Some(srid) if srid != shape.srid => {
            let text = format!(
                "The SRID of the geometry does not match the SRID of the column '{}'. The SRID of the geometry is {}, but the \
                 SRID of the column is {srid}. Consider changing the SRID of the geometry or the SRID property of the column.",
                column.name, shape.srid
            );
            Err(SqlError::new(codes::WRONG_SRID_FOR_COLUMN, text))
        }
        _ => Ok(()),
    }
}

/// The number of its [`GeometryType`].
fn kind_of(geometry: &Geometry) -> usize {
    match geometry {
        Geometry::Point(_) => 1,
        Geometry::LineString(_) | Geometry::Line(_) => 2,
        Geometry::Polygon(_) | Geometry::Rect(_) | Geometry::Triangle(_) => 3,
        Geometry::MultiPoint(_) => 4,
        Geometry::MultiLineString(_) => 5,
        Geometry::MultiPolygon(_) => 6,
        Geometry::GeometryCollection(_) => 7,
    }
}

/// The parts of a geometry of kind 4 or above.
fn members(geometry: &Geometry) -> Vec<Geometry> {
    match geometry {
        Geometry::MultiPoint(all) => all.iter().copied().map(Geometry::Point).collect(),
        Geometry::MultiLineString(all) => all.iter().cloned().map(Geometry::LineString).collect(),
        Geometry::MultiPolygon(all) => all.iter().cloned().map(Geometry::Polygon).collect(),
        Geometry::GeometryCollection(all) => all.0.clone(),
        _ => Vec::new(),
    }
}

fn rings(polygon: &Polygon) -> impl Iterator<Item = &LineString> {
    std::iter::once(polygon.exterior()).chain(polygon.interiors())
}

// These constructors return `None` for a geometry that is not well-formed.

fn coord(x: f64, y: f64) -> Option<Coord> {
    (x.is_finite() && y.is_finite()).then_some(Coord { x, y })
}

fn line(coords: Vec<Coord>) -> Option<LineString> {
    (coords.len() >= 2).then_some(LineString(coords))
}

fn polygon(mut rings: Vec<LineString>) -> Option<Polygon> {
    let is_valid = !rings.is_empty() && rings.iter().all(|ring| ring.0.len() >= 4 && ring.is_closed());
    is_valid.then(|| Polygon::new(rings.remove(0), rings))
}

/// The geometry of a kind from 4 on.
fn collection(kind: usize, members: Vec<Geometry>) -> Option<Geometry> {
    fn all<T: TryFrom<Geometry>>(members: Vec<Geometry>) -> Option<Vec<T>> {
        members
            .into_iter()
            .map(|member| member.try_into().ok())
            .collect::<Option<Vec<T>>>()
            .filter(|all| !all.is_empty())
    }
    Some(match kind {
        4 => geo::MultiPoint(all(members)?).into(),
        5 => geo::MultiLineString(all(members)?).into(),
        6 => geo::MultiPolygon(all(members)?).into(),
        _ => Geometry::GeometryCollection(geo::GeometryCollection(members)),
    })
}

fn swap_axes(geometry: &mut Geometry) {
    geometry.map_coords_in_place(|Coord { x, y }| Coord { x: y, y: x });
}

fn check_degrees(Coord { x, y }: Coord, function: &str) -> Result<(), SqlError> {
    let (code, text) = if x.abs() > 180.0 {
        (
            codes::LONGITUDE_RANGE,
            format!(
                "Longitude {x:.6} is out of range in function {function}. It must be within (-180.000000, 180.000000]."
            ),
        )
    } else if y.abs() > 90.0 {
        (
            codes::LATITUDE_RANGE,
            format!(
                "Latitude {y:.6} is out of range in function {function}. It must be within [-90.000000, 90.000000]."
            ),
        )
    } else {
        return Ok(());
    };
    Err(SqlError::new(code, text))
}

impl Shape {
    fn is_geographic(&self) -> bool {
        self.srid == WGS_84
    }

    /// Checks the range of geographic coordinates.
    fn checked(self, function: &str) -> Result<Shape, SqlError> {
        if depth(&self.geometry) > DEPTH_MAX {
            return Err(measure::invalid(function));
        }
        if self.is_geographic() {
            self.geometry.coords_iter().try_for_each(|coord| check_degrees(coord, function))?;
        }
        Ok(self)
    }

    fn is_empty(&self) -> bool {
        self.geometry.coords_count() == 0
    }
}
