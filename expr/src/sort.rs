//! The order of rows.

use std::cmp::Ordering;

use crate::value::Datum;

/// One column of an order. NULL sorts first in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SortKey {
    /// The position of the value in the row.
    pub column: usize,
    /// Whether larger values come first.
    pub descending: bool,
}

/// Compares two rows by [`Datum::sort_order`].
#[inline]
pub fn compare_rows(a: &[Datum], b: &[Datum], order: &[SortKey]) -> Ordering {
    for key in order {
        let ascending = a[key.column].sort_order(&b[key.column]);
        if ascending.is_ne() {
            return if key.descending { ascending.reverse() } else { ascending };
        }
    }
    Ordering::Equal
}

/// Sorts stably, like `slice::sort_by`, but does not panic if `compare` is no total order. [`Datum::sort_order`] is none
/// among values of mixed types, which a program from a client can produce.
pub(crate) fn merge_sort(mut items: Vec<usize>, compare: impl Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut merged = Vec::with_capacity(items.len());
    let mut run = 1;
    while run < items.len() {
        for pair in items.chunks(2 * run) {
            let (mut left, mut right) = pair.split_at(run.min(pair.len()));
            while let ([a, ..], [b, ..]) = (left, right) {
                let side = if compare(*a, *b).is_le() { &mut left } else { &mut right };
                merged.extend(side.split_off_first());
            }
            merged.extend(left.iter().chain(right));
        }
        std::mem::swap(&mut items, &mut merged);
        merged.clear();
        run *= 2;
    }
    items
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn later_keys_break_ties() {
        let order = [SortKey { column: 1, descending: false }, SortKey { column: 0, descending: true }];
        let row = |a: i64, b: Option<i64>| [Datum::Int(a), b.map_or(Datum::Null, Datum::Int)];
        let sorted = [row(0, None), row(2, Some(1)), row(1, Some(1)), row(3, Some(2))];
        assert!(sorted.is_sorted_by(|a, b| compare_rows(a, b, &order).is_lt()));
    }

    proptest! {
        #[test]
        fn merge_sort_is_stable(values in prop::collection::vec(0u8..9, 0..50)) {
            let mut expected: Vec<usize> = (0..values.len()).collect();
            let sorted = merge_sort(expected.clone(), |a, b| values[a].cmp(&values[b]));
            expected.sort_by_key(|index| values[*index]);
            prop_assert_eq!(sorted, expected);
        }
    }
}
