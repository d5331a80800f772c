//! Sketches: vectors with one byte per component, and with a bound on what that has lost.
//!
//! A search compares the sketches, which lie together in memory, and reads only the rows that can be among the nearest.

use twofold_proto::search::vector::{Metric, components};

/// The largest magnitudes of the levels of a row and of a query. Their products add up to less than 2^31.
const ROW_LEVEL_MAX: f64 = 127.0;
const QUERY_LEVEL_MAX: f64 = 1023.0;
/// With a largest component outside this range, sums of 32-bit floats can overflow or vanish, and no bound holds.
const MAGNITUDES: std::ops::Range<f64> = 1e-12..1e12;
/// Covers the rounding errors of [`Metric::distance`].
const SLACK: f64 = 2e-4;

/// What a sketch has besides its levels.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Outline {
    /// The value of one level.
    scale: f32,
    /// The sum of the squared levels.
    square: f32,
    /// At least the distance between the sketch and its vector.
    error: f32,
}

/// For [`Metric::Cosine`], it describes the vector's direction.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Sketch<L> {
    pub outline: Outline,
    /// The components, in units of the scale.
    pub levels: Vec<L>,
}

fn sketch<L>(vector: &[u8], metric: Metric, most: f64, narrow: fn(i32) -> L) -> Sketch<L> {
    let values = components(vector).map(f64::from);
    let (largest, square) =
        values.clone().fold((0.0f64, 0.0), |(largest, sum), it| (largest.max(it.abs()), sum + it * it));
    let factor = if metric == Metric::Cosine { 1.0 / square.sqrt() } else { 1.0 };
    let scale = (largest * factor / most) as f32;
    let (step, mut square, mut error) = (f64::from(scale), 0.0, 0.0);
    let inverse = 1.0 / step;
    let level = |value: f64| {
        let value = value * factor;
        let level = (value * inverse + 0.5f64.copysign(value)).clamp(-most, most) as i32;
        square += f64::from(level * level);
        error += (value - f64::from(level) * step).powi(2);
        narrow(level)
    };
    let levels = values.map(level).collect();
    // The stored square is rounded, which moves a computed distance by at most this share of the length.
    let error = error.sqrt() + 3e-4 * square.sqrt() * step;
    let is_bounded = MAGNITUDES.contains(&largest) && metric != Metric::Dot;
    let outline = Outline {
        scale,
        square: square as f32,
        error: if is_bounded { error as f32 } else { f32::INFINITY },
    };
    Sketch { outline, levels }
}

fn dot_product(row: &[i8], query: &[i16]) -> i32 {
    let sum = |row: &[i8], query: &[i16]| {
        row.iter().zip(query).map(|(x, y)| i32::from(*x) * i32::from(*y)).fold(0, i32::wrapping_add)
    };
    // For blocks of a fixed length, the compiler fills whole SIMD registers. That is twice as fast.
    let ((row, row_rest), (query, query_rest)) = (row.as_chunks::<32>(), query.as_chunks::<32>());
    row.iter().zip(query).map(|(x, y)| sum(x, y)).fold(sum(row_rest, query_rest), i32::wrapping_add)
}

impl Sketch<i8> {
    /// That of a stored vector.
    pub fn of_row(vector: &[u8], metric: Metric) -> Sketch<i8> {
        sketch(vector, metric, ROW_LEVEL_MAX, |level| level as i8)
    }
}

impl Sketch<i16> {
    /// That of the vector whose neighbors are wanted.
    pub fn of_query(vector: &[u8], metric: Metric) -> Sketch<i16> {
        sketch(vector, metric, QUERY_LEVEL_MAX, |level| level as i16)
    }

    /// At most the [distance](Metric::distance) from a row with this sketch, by the triangle inequality.
    #[inline]
    pub fn least_distance(&self, metric: Metric, row: Outline, levels: &[i8]) -> f32 {
        let dot = f64::from(dot_product(levels, &self.levels));
        let [(a, own), (b, other)] =
            [self.outline, row].map(|it| (f64::from(it.scale), f64::from(it.square)));
        let between = (a * a * own + b * b * other - 2.0 * a * b * dot).max(0.0).sqrt();
        let least = (between - f64::from(self.outline.error) - f64::from(row.error)).max(0.0);
        // Between unit vectors, the cosine distance is half of the squared Euclidean one.
        (if metric == Metric::Cosine { least * least / 2.0 - SLACK } else { least * (1.0 - SLACK) }) as f32
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn bound(metric: Metric, query: &[u8], row: &[u8]) -> f64 {
        let row = Sketch::of_row(row, metric);
        Sketch::of_query(query, metric).least_distance(metric, row.outline, &row.levels).into()
    }

    fn vector(values: impl Iterator<Item = f32>) -> Vec<u8> {
        values.flat_map(f32::to_le_bytes).collect()
    }

    proptest! {
        #[test]
        fn a_bound_never_exceeds_the_distance(
            pairs in vec((-1.0f32..1.0, -1.0f32..1.0), 1..40),
            magnitude in -30..30,
            difference in -9..3,
        ) {
            let [size, apart] = [magnitude, difference].map(|exponent| 10f32.powi(exponent));
            let query = vector(pairs.iter().map(|(x, _)| x * size));
            let row = vector(pairs.iter().map(|(x, y)| (x + y * apart) * size));
            for metric in [Metric::Euclidean, Metric::Cosine] {
                let (bound, distance) = (bound(metric, &query, &row), metric.distance(&query, &row));
                prop_assert!(if distance.is_finite() { bound <= distance } else { bound <= 0.0 }, "{bound} {distance}");
            }
        }
    }

    #[test]
    fn a_bound_is_close() {
        let [query, row] =
            [1.0f32, 1.7].map(|step| vector((0..384u16).map(|at| (f32::from(at) * step).sin())));
        for metric in [Metric::Euclidean, Metric::Cosine] {
            assert!(bound(metric, &query, &row) > 0.98 * metric.distance(&query, &row));
        }
    }
}
