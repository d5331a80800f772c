//! Distances, sizes and relations. The `geo` crate computes them in the plane.

use geo::{
    Area, BoundingRect, Coord, CoordsIter, Densify, Distance, Euclidean, Geodesic, GeodesicArea, Geometry,
    Intersects, Length, LineString, Orient, Point, Polygon, Rect, Relate, Validation,
    coordinate_position::{CoordPos, CoordinatePosition},
    orient::Direction,
    relate::IntersectionMatrix,
};

use super::{Shape, collection, kind_of, members};
use crate::error::{SqlError, codes};

/// The ellipsoid of WGS 84: its major radius in meters, and its flattening.
pub(super) const RADIUS: f64 = 6_378_137.0;
const FLATTENING: f64 = 1.0 / 298.257_223_563;
/// Meters of a geodesic that are taken for a straight line in degrees. The error is about a meter.
const STRAIGHT_METERS: f64 = 5000.0;
/// Points of a geometry in a computation whose time is quadratic. A statement cannot be interrupted within one.
const POINTS_MAX: usize = 8192;
/// Larger coordinates overflow in products.
const COORDINATE_MAX: f64 = 1e100;
/// Smaller ones, other than zero, underflow in products, so that a point's side of a line is no longer exact.
const COORDINATE_MIN: f64 = 1e-100;

/// How one geometry lies to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Relation {
    Contains,
    Covers,
    Intersects,
    Equals,
    Touches,
    Overlaps,
    Crosses,
}

pub(super) fn invalid(function: &str) -> SqlError {
    SqlError::new(codes::INVALID_GEOMETRY, format!("Invalid GIS data provided to function {function}."))
}

fn check_size(geometry: &Geometry, points_max: usize, function: &str) -> Result<(), SqlError> {
    if geometry.coords_count() > points_max {
        let what =
            format!("{function} of geometries with more than {POINTS_MAX} points, unless one is a point");
        return Err(SqlError::not_supported(what));
    }
    let is_bounded = geometry.coords_iter().all(|Coord { x, y }| x.abs().max(y.abs()) < COORDINATE_MAX);
    is_bounded.then_some(()).ok_or_else(|| invalid(function))
}

pub(super) fn is_valid(shape: &Shape, function: &str) -> Result<bool, SqlError> {
    check_size(&shape.geometry, POINTS_MAX, function).map(|()| shape.geometry.is_valid())
}

/// The parts of a geometry that are points, lines and polygons.
fn simple_parts(geometry: &Geometry) -> Vec<Geometry> {
    if kind_of(geometry) <= 3 {
        vec![geometry.clone()]
    } else {
        members(geometry).iter().flat_map(simple_parts).collect()
    }
}

/// Divides each edge in the same points whichever way it runs, so that neighbors keep their common edge.
fn densified(line: &LineString, step: f64) -> LineString {
    let mut coords = Vec::from_iter(line.0.first().copied());
    for edge in line.lines() {
        let is_reversed = edge.start.x_y() > edge.end.x_y();
        let (from, to) = if is_reversed { (edge.end, edge.start) } else { (edge.start, edge.end) };
        // Meridians and the equator are straight already.
        if from.x != to.x && (from.y, to.y) != (0.0, 0.0) {
            let mut points = Geodesic.densify(&LineString(vec![from, to]), step).0;
            if is_reversed {
                points.reverse();
            }
            coords.extend(&points[1..points.len() - 1]);
        }
        coords.push(edge.end);
    }
    LineString(coords)
}

/// The geometry in a plane whose longitudes are within 180 degrees of `center`. Its geodesics become short straight lines.
fn flattened(geometry: &Geometry, center: f64, step: f64) -> Option<Geometry> {
    let near = |x: f64, to: f64| x - 360.0 * ((x - to) / 360.0).round();
    let of_line = |line: &LineString| {
        let (mut line, mut previous) = (densified(line, step), center);
        for coord in line.coords_mut() {
            coord.x = near(coord.x, previous);
            previous = coord.x;
        }
        line
    };
    match geometry {
        Geometry::Point(point) => Some(Point::new(near(point.x(), center), point.y()).into()),
        Geometry::LineString(line) => Some(of_line(line).into()),
        Geometry::Polygon(polygon) => {
            let exterior = Some(of_line(polygon.exterior())).filter(LineString::is_closed)?;
            Some(Polygon::new(exterior, polygon.interiors().iter().map(of_line).collect()).into())
        }
        other => {
            let parts =
                members(other).iter().map(|part| flattened(part, center, step)).collect::<Option<_>>()?;
            collection(kind_of(other), parts)
        }
    }
}

fn perimeter(geometry: &Geometry) -> f64 {
    let of_part = |part: Geometry| match part {
        Geometry::LineString(line) => Geodesic.length(&line),
        Geometry::Polygon(polygon) => super::rings(&polygon).map(|ring| Geodesic.length(ring)).sum(),
        _ => 0.0,
    };
    simple_parts(geometry).into_iter().map(of_part).sum()
}

fn in_plane(a: &Shape, b: &Shape, function: &str) -> Result<[Geometry; 2], SqlError> {
    if !a.is_geographic() {
        return Ok([a.geometry.clone(), b.geometry.clone()]);
    }
    let larger = if kind_of(&a.geometry) == 1 { b } else { a };
    let center = larger.geometry.coords_iter().next().map_or(0.0, |first| first.x);
    let step =
        STRAIGHT_METERS.max(perimeter(&a.geometry).max(perimeter(&b.geometry)) / (POINTS_MAX / 4) as f64);
    let both = flattened(&a.geometry, center, step).zip(flattened(&b.geometry, center, step));
    both.map(Into::into)
        .ok_or_else(|| SqlError::not_supported(format_args!("{function} of a polygon around a pole")))
}

/// Neither geometry may be empty.
pub(super) fn relates(a: &Shape, b: &Shape, relation: Relation, function: &str) -> Result<bool, SqlError> {
    let has_point = kind_of(&a.geometry) == 1 || kind_of(&b.geometry) == 1;
    for shape in [a, b] {
        check_size(&shape.geometry, if has_point { usize::MAX } else { POINTS_MAX }, function)?;
    }
    let [a, b] = in_plane(a, b, function)?;
    let holds: fn(&IntersectionMatrix) -> bool = match (relation, &b) {
        (Relation::Intersects, _) => return Ok(a.intersects(&b)),
        (Relation::Contains, Geometry::Point(point)) => {
            return Ok(a.coordinate_position(&point.0) == CoordPos::Inside);
        }
        (Relation::Contains, _) => IntersectionMatrix::is_contains,
        (Relation::Covers, _) => IntersectionMatrix::is_covers,
        (Relation::Equals, _) => IntersectionMatrix::is_equal_topo,
        (Relation::Touches, _) => IntersectionMatrix::is_touches,
        (Relation::Overlaps, _) => IntersectionMatrix::is_overlaps,
        (Relation::Crosses, _) => IntersectionMatrix::is_crosses,
    };
    for geometry in [&a, &b] {
        check_size(geometry, 2 * POINTS_MAX, function)?;
        if kind_of(geometry) == 7 {
            return Err(SqlError::not_supported(format_args!("{function} of a geometry collection")));
        }
        // The library's result is undefined otherwise, and it can panic.
        let is_tiny = |value: f64| value != 0.0 && value.abs() < COORDINATE_MIN;
        let is_exact = !geometry.coords_iter().any(|Coord { x, y }| is_tiny(x) || is_tiny(y));
        (is_exact && geometry.is_valid()).then_some(()).ok_or_else(|| invalid(function))?;
    }
    Ok(holds(&a.relate(&b)))
}

/// The bounding rectangle: a point or a line if it has no area.
pub(super) fn envelope(bounds: Rect) -> Geometry {
    let (min, max) = (bounds.min(), bounds.max());
    match (min.x == max.x, min.y == max.y) {
        (true, true) => Point(min).into(),
        (false, false) => {
            let ring = vec![min, Coord { x: max.x, ..min }, max, Coord { y: max.y, ..min }, min];
            Polygon::new(LineString(ring), Vec::new()).into()
        }
        _ => LineString(vec![min, max]).into(),
    }
}

/// Likewise for their bounding rectangles.
pub(super) fn bounds_relate(
    a: &Shape,
    b: &Shape,
    relation: Relation,
    function: &str,
) -> Result<bool, SqlError> {
    let [Some(a), Some(b)] = in_plane(a, b, function)?.map(|geometry| geometry.bounding_rect()) else {
        return Ok(false);
    };
    // Only the order of the edges matters. Their ranks keep it, and are never rounded.
    let corners = [a.min(), a.max(), b.min(), b.max()];
    let ranked = |at: Coord| Coord {
        x: corners.iter().filter(|other| other.x < at.x).count() as f64,
        y: corners.iter().filter(|other| other.y < at.y).count() as f64,
    };
    let [a, b] = [a, b].map(|bounds| Shape {
        srid: 0,
        geometry: envelope(Rect::new(ranked(bounds.min()), ranked(bounds.max()))),
    });
    relates(&a, &b, relation, function)
}

/// The meters between two points on the ellipsoid, by Andoyer's approximation as in MySQL.
fn andoyer(a: Coord, b: Coord) -> f64 {
    let ((sin_a, cos_a), (sin_b, cos_b)) = (a.y.to_radians().sin_cos(), b.y.to_radians().sin_cos());
    let cosine =
        (sin_a * sin_b + cos_a * cos_b * (b.x.to_radians() - a.x.to_radians()).cos()).clamp(-1.0, 1.0);
    let angle = cosine.acos();
    let ratio =
        |dividend: f64, divisor: f64| if divisor.abs() < f64::EPSILON { 0.0 } else { dividend / divisor };
    let correction = ratio(angle + 3.0 * angle.sin(), 1.0 - cosine) * (sin_a - sin_b).powi(2)
        + ratio(angle - 3.0 * angle.sin(), 1.0 + cosine) * (sin_a + sin_b).powi(2);
    if a == b { 0.0 } else { RADIUS * (angle - FLATTENING / 4.0 * correction) }
}

fn haversine(a: Coord, b: Coord) -> f64 {
    let half = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
    2.0 * (half(b.y - a.y) + a.y.to_radians().cos() * b.y.to_radians().cos() * half(b.x - a.x))
        .sqrt()
        .min(1.0)
        .asin()
}

/// The least distance between the points of two points or multipoints.
fn between_points(
    a: &Shape,
    b: &Shape,
    function: &str,
    distance: fn(Coord, Coord) -> f64,
) -> Result<f64, SqlError> {
    if [a, b].iter().any(|shape| !matches!(kind_of(&shape.geometry), 1 | 4)) {
        let text = format!("{function} has been implemented only for points and multipoints on the globe.");
        return Err(SqlError::new(codes::NOT_FOR_GEOGRAPHY, text));
    }
    if a.geometry.coords_count() > 1 && b.geometry.coords_count() > 1 {
        [a, b].iter().try_for_each(|shape| check_size(&shape.geometry, POINTS_MAX, function))?;
    }
    let pairs = a.geometry.coords_iter().flat_map(|a| b.geometry.coords_iter().map(move |b| distance(a, b)));
    Ok(pairs.fold(f64::INFINITY, f64::min))
}

/// The angle between points on a sphere, in radians.
pub(super) fn angle(a: &Shape, b: &Shape, function: &str) -> Result<f64, SqlError> {
    between_points(a, b, function, haversine)
}

pub(super) fn distance(a: &Shape, b: &Shape, function: &str) -> Result<f64, SqlError> {
    if a.is_geographic() {
        return between_points(a, b, function, andoyer);
    }
    let has_point = kind_of(&a.geometry) == 1 || kind_of(&b.geometry) == 1;
    for shape in [a, b] {
        check_size(&shape.geometry, if has_point { usize::MAX } else { POINTS_MAX }, function)?;
    }
    let (a, b) = (simple_parts(&a.geometry), simple_parts(&b.geometry));
    Ok(a.iter().flat_map(|a| b.iter().map(move |b| Euclidean.distance(a, b))).fold(f64::INFINITY, f64::min))
}

/// That of a line or of several lines.
pub(super) fn length(shape: &Shape) -> Option<f64> {
    let of_part = |part: Geometry| match part {
        Geometry::LineString(line) if shape.is_geographic() => {
            Some(line.lines().map(|line| andoyer(line.start, line.end)).sum())
        }
        Geometry::LineString(line) => Some(Euclidean.length(&line)),
        _ => None,
    };
    matches!(kind_of(&shape.geometry), 2 | 5)
        .then(|| simple_parts(&shape.geometry).into_iter().map(of_part).sum())?
}

/// That of a polygon or of several polygons.
pub(super) fn area(shape: &Shape) -> Option<f64> {
    let of_part = |part: Geometry| match part {
        Geometry::Polygon(polygon) if shape.is_geographic() => {
            Some(polygon.orient(Direction::Default).geodesic_area_signed().abs())
        }
        Geometry::Polygon(polygon) => Some(polygon.unsigned_area()),
        _ => None,
    };
    matches!(kind_of(&shape.geometry), 3 | 6)
        .then(|| simple_parts(&shape.geometry).into_iter().map(of_part).sum())?
}
