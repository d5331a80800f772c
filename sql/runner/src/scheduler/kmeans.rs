//! Finds the centroids of a vector index by Lloyd's algorithm, in steps between which other work can run.

use twofold_proto::search::{
    centroids::{self, Centroids, Point},
    vector::Metric,
};

/// A table with fewer rows is searched exactly.
const ROWS_MIN: u64 = 4096;
/// The sampled rows for each list: the usual number, and the least.
const SAMPLE_PER_LIST: usize = 48;
const SAMPLE_PER_LIST_MIN: usize = 16;
/// The memory of a sample, at two bytes for each component.
const SAMPLE_BYTES_MAX: usize = 64 << 20;
const ITERATIONS: usize = 10;
/// The work of a step, in units of about 10 ns.
const STEP_WORK: u64 = 50_000;

/// The number of lists for a table, and the size of the sample to find them in. More lists make searches faster and writes slower.
pub(super) fn shape(rows: u64, dimensions: usize) -> (usize, usize) {
    let sample_max = SAMPLE_BYTES_MAX / (2 * dimensions);
    let lists = if rows < ROWS_MIN { 1 } else { 2 * rows.isqrt() as usize };
    let lists = lists.min(centroids::lists_max(dimensions)).min(sample_max / SAMPLE_PER_LIST_MIN);
    (lists, sample_max.min(lists * SAMPLE_PER_LIST))
}

pub(super) struct Training {
    metric: Metric,
    dimensions: usize,
    lists: usize,
    points: Vec<Point>,
    centroids: Centroids,
    /// For each centroid, the sum and the number of the points that this iteration has assigned to it.
    sums: Vec<(Vec<f32>, usize)>,
    next: usize,
    iteration: usize,
}

impl Training {
    /// The points must be in random order.
    pub fn new(points: Vec<Point>, lists: usize, dimensions: usize, metric: Metric) -> Training {
        let centroids = Centroids::new(dimensions, metric);
        let mut training =
            Training { metric, dimensions, lists, points, centroids, sums: vec![], next: 0, iteration: 0 };
        training.move_centroids();
        training
    }

    /// Puts each centroid at the mean of its points. Those without points start again from a point each.
    fn move_centroids(&mut self) {
        let sums = std::mem::take(&mut self.sums).into_iter().filter(|(_, count)| *count > 0);
        let means =
            sums.map(|(sum, count)| sum.into_iter().map(|total| total / count as f32).collect::<Vec<f32>>());
        let spare = if self.iteration < ITERATIONS { &self.points[..] } else { &[] };
        let fresh = spare.iter().skip(self.iteration * self.lists).map(|point| point.values().collect());
        self.centroids = Centroids::new(self.dimensions, self.metric);
        means.chain(fresh).take(self.lists).for_each(|values| self.centroids.push(&values));
        self.sums = vec![(vec![0.0; self.dimensions], 0); self.centroids.lists()];
    }

    /// Returns the centroids after the last step.
    pub fn step(&mut self) -> Option<&Centroids> {
        let end = self.points.len().min(self.next + 1 + (STEP_WORK / self.centroids.work().max(1)) as usize);
        for point in &self.points[self.next..end] {
            let (sum, count) = &mut self.sums[self.centroids.list_of(point)];
            sum.iter_mut().zip(point.values()).for_each(|(total, value)| *total += value);
            *count += 1;
        }
        self.next = end;
        if end == self.points.len() {
            (self.next, self.iteration) = (0, self.iteration + 1);
            self.move_centroids();
        }
        (self.iteration == ITERATIONS).then_some(&self.centroids)
    }
}
