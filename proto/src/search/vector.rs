//! Values of `VECTOR(n)`, and their distances. A value is `n` finite 32-bit floats, little-endian.

use minicbor::{Decode, Encode};

/// The most dimensions of a vector, as in MySQL and MariaDB.
pub const DIMENSIONS_MAX: usize = 16_383;
/// Bytes of one component.
pub const COMPONENT_BYTES: usize = size_of::<f32>();
/// Independent sums, which the compiler keeps in SIMD registers. The number fixes the order of additions, and so the results.
const LANES: usize = 16;

/// The components of a vector.
#[inline]
pub fn components(vector: &[u8]) -> impl Iterator<Item = f32> + Clone {
    vector.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes))
}

/// The number of components, if the bytes are a valid vector.
pub fn dimensions(vector: &[u8]) -> Option<usize> {
    let count = vector.len() / COMPONENT_BYTES;
    let is_valid = vector.len().is_multiple_of(COMPONENT_BYTES)
        && (1..=DIMENSIONS_MAX).contains(&count)
        && components(vector).fold(true, |all, component| all & component.is_finite());
    is_valid.then_some(count)
}

/// A measure of how far apart two vectors are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Metric {
    /// The length of their difference.
    #[n(0)]
    Euclidean,
    /// One minus the cosine of their angle.
    #[n(1)]
    Cosine,
    /// Their inner product. Unlike the others, it grows with similarity.
    #[n(2)]
    Dot,
}

impl Metric {
    /// Its name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Metric::Euclidean => "euclidean",
            Metric::Cosine => "cosine",
            Metric::Dot => "dot",
        }
    }

    /// The metric with this name, in any case.
    pub fn from_name(name: &str) -> Option<Metric> {
        [Metric::Euclidean, Metric::Cosine, Metric::Dot]
            .into_iter()
            .find(|it| it.name().eq_ignore_ascii_case(name))
    }

    /// The distance of two vectors of equal length. It is not finite for the cosine of a zero vector, or after an overflow.
    pub fn distance(self, a: &[u8], b: &[u8]) -> f64 {
        Probe::new(self, b).distance(a)
    }
}

/// A vector whose distance to many others is wanted.
#[derive(Clone, Debug)]
pub struct Probe<V> {
    metric: Metric,
    vector: V,
    /// Its squared length, for [`Metric::Cosine`].
    square: f64,
}

impl<V: AsRef<[u8]>> Probe<V> {
    /// Prepares a vector.
    pub fn new(metric: Metric, vector: V) -> Probe<V> {
        let bytes = vector.as_ref();
        let square = if metric == Metric::Cosine { sum(bytes, bytes, |x, y| x * y) } else { 0.0 };
        Probe { metric, vector, square }
    }

    /// Its length in bytes.
    pub fn bytes(&self) -> usize {
        self.vector.as_ref().len()
    }

    /// See [`Metric::distance`]. The result does not depend on which vector is the probe.
    pub fn distance(&self, other: &[u8]) -> f64 {
        let own = self.vector.as_ref();
        match self.metric {
            Metric::Euclidean => sum(own, other, |x, y| (x - y) * (x - y)).sqrt(),
            Metric::Dot => sum(own, other, |x, y| x * y),
            Metric::Cosine => {
                let lengths = (self.square * sum(other, other, |x, y| x * y)).sqrt();
                (1.0 - sum(own, other, |x, y| x * y) / lengths).clamp(0.0, 2.0)
            }
        }
    }
}

#[inline]
fn sum(a: &[u8], b: &[u8], term: impl Fn(f32, f32) -> f32) -> f64 {
    const BLOCK: usize = LANES * COMPONENT_BYTES;
    let ((a_blocks, a_rest), (b_blocks, b_rest)) = (a.as_chunks::<BLOCK>(), b.as_chunks::<BLOCK>());
    let mut lanes = [0.0f32; LANES];
    for (a, b) in a_blocks.iter().zip(b_blocks) {
        let (a, b) = (a.as_chunks::<COMPONENT_BYTES>().0, b.as_chunks::<COMPONENT_BYTES>().0);
        for lane in 0..LANES {
            lanes[lane] += term(f32::from_le_bytes(a[lane]), f32::from_le_bytes(b[lane]));
        }
    }
    let rest = components(a_rest).zip(components(b_rest)).map(|(x, y)| term(x, y));
    lanes.into_iter().chain(rest).map(f64::from).sum()
}
