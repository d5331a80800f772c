//! Positions as the scores of a sorted set, with the arithmetic of Redis so that distances agree to the last digit.
//!
//! A score interleaves 26 bits of longitude with 26 bits of latitude, so each cell of a grid is a range of scores.

use std::{f64::consts::PI, ops::Range};

pub const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection.
pub const LATITUDE_MAX: f64 = 85.051_128_78;
const BITS: u32 = 26;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
const HALF_EQUATOR_M: f64 = 20_037_726.37;
const RADIANS: f64 = PI / 180.0;

/// A position in degrees.
#[derive(Clone, Copy, Debug, Default)]
pub struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

/// A cell of the grid that has `2^bits` columns and rows.
#[derive(Clone, Copy, PartialEq)]
struct Cell {
    column: u64,
    row: u64,
    bits: u32,
}

/// Moves each of 32 bits to twice its position.
fn spread(number: u64) -> u64 {
    (0..32).fold(0, |spread, bit| spread | (number >> bit & 1) << (2 * bit))
}

fn gather(number: u64) -> u64 {
    (0..32).fold(0, |gathered, bit| gathered | (number >> (2 * bit) & 1) << bit)
}

impl Cell {
    fn containing(point: Point, bits: u32, latitude_max: f64) -> Cell {
        let index = |degrees: f64, max: f64| ((degrees + max) / (2.0 * max) * (1u64 << bits) as f64) as u64;
        Cell { column: index(point.longitude, LONGITUDE_MAX), row: index(point.latitude, latitude_max), bits }
    }

    fn hash(self) -> u64 {
        spread(self.column) << 1 | spread(self.row)
    }

    /// The grid wraps around in both directions.
    fn moved(self, east: i64, north: i64) -> Cell {
        let moved = |index: u64, step| {
            if step == 0 { index } else { index.wrapping_add_signed(step) % (1 << self.bits) }
        };
        Cell { column: moved(self.column, east), row: moved(self.row, north), ..self }
    }

    /// The southwestern corner, or with an offset of 1 the northeastern one.
    fn corner(self, offset: u64) -> Point {
        let degrees =
            |index: u64, max: f64| -max + (index + offset) as f64 / (1u64 << self.bits) as f64 * (2.0 * max);
        Point { longitude: degrees(self.column, LONGITUDE_MAX), latitude: degrees(self.row, LATITUDE_MAX) }
    }

    fn scores(self) -> Range<f64> {
        let score = |hash: u64| (hash << (2 * (BITS - self.bits))) as f64;
        score(self.hash())..score(self.hash() + 1)
    }
}

impl Point {
    /// The center of the cell for which a score stands.
    pub(crate) fn of_score(score: f64) -> Point {
        let cell = Cell { column: gather(score as u64 >> 1), row: gather(score as u64), bits: BITS };
        let (low, high) = (cell.corner(0), cell.corner(1));
        Point {
            longitude: ((low.longitude + high.longitude) / 2.0).clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: ((low.latitude + high.latitude) / 2.0).clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    pub fn score(self) -> f64 {
        Cell::containing(self, BITS, LATITUDE_MAX).hash() as f64
    }

    /// The standard geohash, whose latitudes reach the poles. The last character is always zero.
    pub(crate) fn geohash(self) -> [u8; 11] {
        let hash = Cell::containing(self, BITS, 90.0).hash();
        let digit = |at: usize| if at < 10 { hash >> (47 - 5 * at) & 31 } else { 0 };
        std::array::from_fn(|at| b"0123456789bcdefghjkmnpqrstuvwxyz"[digit(at) as usize])
    }

    /// The distance on a sphere, in meters.
    pub fn distance(self, other: Point) -> f64 {
        let (from, to) = (self.latitude * RADIANS, other.latitude * RADIANS);
        let across = ((other.longitude * RADIANS - self.longitude * RADIANS) / 2.0).sin();
        if across == 0.0 {
            return EARTH_RADIUS_M * (to - from).abs();
        }
        let along = ((to - from) / 2.0).sin();
        2.0 * EARTH_RADIUS_M * (along * along + from.cos() * to.cos() * across * across).sqrt().asin()
    }
}

/// An area around a point, in meters.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

impl Shape {
    /// The distance of a point from the center, if the shape contains it.
    pub(crate) fn distance_within(self, center: Point, point: Point) -> Option<f64> {
        let distance = center.distance(point);
        let is_inside = match self {
            Shape::Circle { radius } => distance <= radius,
            Shape::Box { width, height } => {
                let beside = Point { longitude: center.longitude, ..point };
                beside.distance(center) <= height / 2.0 && point.distance(beside) <= width / 2.0
            }
        };
        is_inside.then_some(distance)
    }

    /// The scores of up to nine cells that cover the shape, in the order in which Redis searches them.
    pub fn cover(self, center: Point) -> Vec<Range<f64>> {
        let (across, along, radius) = match self {
            Shape::Circle { radius } => (radius, radius, radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0, (width / 2.0).hypot(height / 2.0)),
        };
        let latitudes = along / EARTH_RADIUS_M / RADIANS;
        let widest = center.latitude + if center.latitude < 0.0 { -latitudes } else { latitudes };
        let longitudes = across / EARTH_RADIUS_M / (widest * RADIANS).cos() / RADIANS;
        let (west, east) = (center.longitude - longitudes, center.longitude + longitudes);
        let (south, north) = (center.latitude - latitudes, center.latitude + latitudes);

        let mut middle = Cell::containing(center, grid_bits(radius, center.latitude), LATITUDE_MAX);
        let is_too_fine = middle.moved(0, 1).corner(1).latitude < north
            || middle.moved(0, -1).corner(0).latitude > south
            || middle.moved(1, 0).corner(1).longitude < east
            || middle.moved(-1, 0).corner(0).longitude > west;
        if is_too_fine && middle.bits > 1 {
            middle = Cell::containing(center, middle.bits - 1, LATITUDE_MAX);
        }
        let (low, high, mut cells) = (middle.corner(0), middle.corner(1), Vec::new());
        for (eastward, northward) in
            [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)]
        {
            let is_outside = northward < 0 && low.latitude < south
                || northward > 0 && high.latitude > north
                || eastward < 0 && low.longitude < west
                || eastward > 0 && high.longitude > east;
            let scores = middle.moved(eastward, northward).scores();
            if !(is_outside && middle.bits > 1 || cells.contains(&scores)) {
                cells.push(scores);
            }
        }
        cells
    }
}

/// The precision at which a cell is somewhat larger than a radius. Cells are narrower near the poles.
fn grid_bits(radius: f64, latitude: f64) -> u32 {
    let doublings =
        (0..2 * BITS).take_while(|&count| radius * f64::from(count).exp2() < HALF_EQUATOR_M).count() as u32;
    doublings
        .saturating_sub(1 + u32::from(latitude.abs() > 66.0) + u32::from(latitude.abs() > 80.0))
        .clamp(1, BITS)
}
