//! The centroids that divide the vectors of an index into lists.
//!
//! They only partition the space, so they are coarse: a scale, and one of 93 levels for each component. The stored text has the
//! scale's bits as eight hexadecimal digits, and then one character per component. Integer products are fast on any processor.

use super::vector::{COMPONENT_BYTES, Metric, components};

/// Bytes of the stored text of an index's centroids.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// The most lists of an index.
const LISTS_MAX: usize = 4096;

const SCALE_DIGITS: usize = 8;
/// The largest magnitude of a centroid's components, and the character of zero.
const LEVEL_MAX: i16 = 46;
const ZERO: u8 = b'!' + LEVEL_MAX as u8;
/// The largest magnitude of a point's components. Their products with a centroid's add up to less than 2^31.
const POINT_LEVEL_MAX: i16 = 2047;

/// The term of the list with this number.
pub fn term(list: usize) -> [u8; 2] {
    (list as u16).to_be_bytes()
}

/// The inverse of [`term`].
pub fn list(term: &[u8]) -> Option<u16> {
    term.try_into().ok().map(u16::from_be_bytes)
}

/// The most centroids of this many dimensions.
pub fn lists_max(dimensions: usize) -> usize {
    LISTS_MAX.min(TEXT_BYTES_MAX / (SCALE_DIGITS + dimensions))
}

/// A vector as integers and a common factor. For [`Metric::Cosine`], it has length 1.
#[derive(Clone, Debug)]
pub struct Point {
    levels: Vec<i16>,
    scale: f32,
}

impl Point {
    /// Returns `None` if the vector has no distance to others.
    pub fn new(vector: &[u8], metric: Metric) -> Option<Point> {
        Point::with_levels(components(vector), metric, POINT_LEVEL_MAX)
    }

    fn with_levels(values: impl Iterator<Item = f32> + Clone, metric: Metric, most: i16) -> Option<Point> {
        let step = values.clone().fold(0.0f32, |largest, value| largest.max(value.abs())) / f32::from(most);
        let level = |value: f32| ((value / step + 0.5f32.copysign(value)) as i16).clamp(-most, most);
        let mut point = Point { levels: values.map(level).collect(), scale: step };
        if metric == Metric::Cosine {
            point.scale = 1.0 / square(&point.levels).sqrt() as f32;
        }
        point.scale.is_finite().then_some(point)
    }

    /// Its components.
    pub fn values(&self) -> impl Iterator<Item = f32> {
        self.levels.iter().map(|level| f32::from(*level) * self.scale)
    }
}

fn square(levels: &[i16]) -> f64 {
    levels.iter().map(|level| i64::from(*level).pow(2)).sum::<i64>() as f64
}

#[inline]
fn dot(a: &[i16], b: &[i16]) -> i32 {
    a.iter().zip(b).fold(0, |sum: i32, (x, y)| sum.wrapping_add(i32::from(*x).wrapping_mul(i32::from(*y))))
}

/// The centroids of an index. Without any, all vectors are in list 0.
#[derive(Clone, PartialEq, Debug)]
pub struct Centroids {
    dimensions: usize,
    metric: Metric,
    /// Those of one centroid after another.
    levels: Vec<i16>,
    /// For each centroid, its scale and half of its squared length. Both are finite.
    sizes: Vec<(f32, f64)>,
}

impl Eq for Centroids {}

impl Centroids {
    /// None yet. `dimensions` must be positive.
    pub fn new(dimensions: usize, metric: Metric) -> Centroids {
        Centroids { dimensions, metric, levels: Vec::new(), sizes: Vec::new() }
    }

    /// Adds a centroid, unless it has no distance to vectors.
    pub fn push(&mut self, values: &[f32]) {
        if let Some(point) = Point::with_levels(values.iter().copied(), self.metric, LEVEL_MAX) {
            self.push_point(point);
        }
    }

    fn push_point(&mut self, Point { levels, scale }: Point) {
        self.sizes.push((scale, f64::from(scale).powi(2) * square(&levels) / 2.0));
        self.levels.extend(levels);
    }

    /// Reads what [`Centroids::to_text`] has written.
    pub fn parse(text: &str, dimensions: usize, metric: Metric) -> Option<Centroids> {
        let (mut centroids, width) = (Centroids::new(dimensions, metric), SCALE_DIGITS + dimensions);
        if dimensions == 0 || !text.len().is_multiple_of(width) || text.len() / width > lists_max(dimensions)
        {
            return None;
        }
        for one in text.as_bytes().chunks(width) {
            let (scale, levels) = one.split_at(SCALE_DIGITS);
            let scale = f32::from_bits(u32::from_str_radix(str::from_utf8(scale).ok()?, 16).ok()?);
            let levels: Vec<i16> = levels.iter().map(|byte| i16::from(*byte) - i16::from(ZERO)).collect();
            if !scale.is_finite() || levels.iter().any(|level| level.abs() > LEVEL_MAX) {
                return None;
            }
            centroids.push_point(Point { levels, scale });
        }
        Some(centroids)
    }

    /// The stored form.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for (levels, (scale, _)) in self.levels.chunks(self.dimensions).zip(&self.sizes) {
            text += &format!("{:08x}", scale.to_bits());
            text.extend(levels.iter().map(|level| char::from((i16::from(ZERO) + level) as u8)));
        }
        text
    }

    /// Whether they can serve an index with these properties.
    pub(crate) fn suit(&self, dimensions: usize, metric: Metric) -> bool {
        dimensions > 0 && (self.dimensions, self.metric) == (dimensions, metric)
    }

    /// The number of lists.
    pub fn lists(&self) -> usize {
        self.sizes.len().max(1)
    }

    /// The work of comparing a vector with all centroids, in units of about 10 ns.
    pub fn work(&self) -> u64 {
        (self.levels.len() / 100 + self.dimensions / 4) as u64
    }

    /// For each centroid, a number that grows with its distance from the point.
    fn distances(&self, point: &Point) -> impl Iterator<Item = (usize, f64)> {
        let distance = |(levels, (scale, half_square)): (&[i16], &(f32, f64))| {
            half_square - f64::from(dot(levels, &point.levels)) * f64::from(*scale) * f64::from(point.scale)
        };
        self.levels.chunks_exact(self.dimensions).zip(&self.sizes).map(distance).enumerate()
    }

    fn point(&self, vector: &[u8]) -> Option<Point> {
        Point::new(vector, self.metric).filter(|_| vector.len() == self.dimensions * COMPONENT_BYTES)
    }

    /// The list of a point.
    pub fn list_of(&self, point: &Point) -> usize {
        self.distances(point).min_by(|a, b| a.1.total_cmp(&b.1)).map_or(0, |(list, _)| list)
    }

    /// The list of a vector; `None` if it has no distance to the centroids.
    pub fn nearest(&self, vector: &[u8]) -> Option<usize> {
        Some(self.list_of(&self.point(vector)?))
    }

    /// All lists, the nearest first.
    pub fn by_distance(&self, vector: &[u8]) -> Option<Vec<usize>> {
        let mut lists: Vec<(usize, f64)> = self.distances(&self.point(vector)?).collect();
        lists.sort_unstable_by(|a, b| a.1.total_cmp(&b.1));
        Some(if lists.is_empty() { vec![0] } else { lists.into_iter().map(|(list, _)| list).collect() })
    }
}

/// The encoding of a table's centroids: the generation, dimensions, metric and text of each set.
pub(crate) mod stored {
    use std::{collections::BTreeMap, sync::Arc};

    use minicbor::{
        Decoder, Encoder,
        decode::Error,
        encode::{Error as EncodeError, Write},
    };

    use super::{Centroids, Metric};

    type Sets = BTreeMap<u32, Arc<Centroids>>;

    pub fn encode<C, W: Write>(
        sets: &Sets,
        out: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        let all =
            sets.iter().map(|(generation, set)| (generation, set.dimensions, set.metric, set.to_text()));
        out.encode(all.collect::<Vec<_>>()).map(drop)
    }

    pub fn decode<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Sets, Error> {
        let read = |(generation, dimensions, metric, text): (u32, u32, Metric, &str)| {
            let set = Centroids::parse(text, dimensions as usize, metric);
            Ok((generation, Arc::new(set.ok_or_else(|| Error::message("invalid centroids"))?)))
        };
        decoder.decode::<Vec<_>>()?.into_iter().map(read).collect()
    }
}
