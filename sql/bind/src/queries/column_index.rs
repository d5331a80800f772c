//! Finds the columns of a wide source by name.

use std::{collections::BTreeMap, sync::OnceLock};

use super::from::Source;

/// The widest source whose columns are searched one by one.
const UNINDEXED_MAX: usize = 32;

/// The positions of a source's columns by their lowercase names. It is built at the first search, when the names are final.
#[derive(Clone, Debug, Default)]
pub struct ColumnIndex(OnceLock<BTreeMap<String, Vec<usize>>>);

/// It holds nothing that its source does not.
impl PartialEq for ColumnIndex {
    fn eq(&self, _: &ColumnIndex) -> bool {
        true
    }
}

impl Source {
    /// Those of [`Source::named_columns`] that may have this name.
    pub(crate) fn columns_like<'s>(&'s self, name: &str) -> impl Iterator<Item = (usize, &'s str)> + use<'s> {
        let (all, indexed) = match self.width() <= UNINDEXED_MAX {
            true => (0..self.width(), None),
            false => {
                (0..0, self.by_name.0.get_or_init(|| self.positions_by_name()).get(&name.to_lowercase()))
            }
        };
        self.with_names(all.chain(indexed.into_iter().flatten().copied()))
    }

    fn positions_by_name(&self) -> BTreeMap<String, Vec<usize>> {
        let mut positions = BTreeMap::<_, Vec<_>>::new();
        (0..self.width())
            .for_each(|column| positions.entry(self.name(column).to_lowercase()).or_default().push(column));
        positions
    }
}
