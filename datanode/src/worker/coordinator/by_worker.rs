//! Maps and sets of the workers that a transaction uses. Most have one or two, which need no allocation.

use std::collections::BTreeSet;

use smallvec::SmallVec;
use twofold_proto::ids::Endpoint;

/// A value for each of some workers, in ascending order of the workers.
#[derive(Clone, Debug, Default)]
pub(super) struct ByWorker<T>(SmallVec<[(Endpoint, T); 2]>);

pub(super) type Workers = ByWorker<()>;

impl<T> ByWorker<T> {
    /// The value of a worker, which is added if it is missing.
    #[inline]
    pub fn get_or_insert_with(&mut self, worker: Endpoint, value: impl FnOnce() -> T) -> &mut T {
        let position = self.0.partition_point(|(known, _)| *known < worker);
        match self.0.get(position) {
            Some((known, _)) if *known == worker => {}
            Some(_) => self.0.insert(position, (worker, value())),
            None => self.0.push((worker, value())),
        }
        &mut self.0[position].1
    }

    #[inline]
    pub fn remove(&mut self, worker: Endpoint) {
        if let Some(position) = self.0.iter().position(|(known, _)| *known == worker) {
            self.0.remove(position);
        }
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn workers(&self) -> impl Iterator<Item = Endpoint> + '_ {
        self.0.iter().map(|(worker, _)| *worker)
    }

    pub fn has_any(&self, workers: &BTreeSet<Endpoint>) -> bool {
        self.workers().any(|worker| workers.contains(&worker))
    }
}

impl Workers {
    #[inline]
    pub fn insert(&mut self, worker: Endpoint) {
        self.get_or_insert_with(worker, || ());
    }
}

impl<T> IntoIterator for ByWorker<T> {
    type Item = (Endpoint, T);
    type IntoIter = smallvec::IntoIter<[(Endpoint, T); 2]>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::ids::{NodeId, WorkerId};

    use super::*;

    #[test]
    fn workers_stay_sorted_and_unique() {
        let worker = |node| Endpoint::new(NodeId(node), WorkerId(0));
        let mut counts = ByWorker::<u32>::default();
        for node in [3, 1, 3, 4, 2, 1, 3] {
            *counts.get_or_insert_with(worker(node), || 0) += 1;
        }
        counts.remove(worker(2));
        counts.remove(worker(9));
        assert_eq!(Vec::from_iter(counts), [(worker(1), 2), (worker(3), 3), (worker(4), 1)]);
    }
}
