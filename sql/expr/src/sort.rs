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

/// The beginning of a row's sort keys as a number, which decides most comparisons without reading the row.
#[derive(Clone, Copy, Debug, Default)]
pub struct Prefix {
    words: [u64; 2],
    /// The encoding of each word. Prefixes are comparable only if these are equal.
    forms: [u8; 2],
}

impl Prefix {
    /// The bytes of a string in one word. Its last byte tells how many are left, up to one more than this.
    const STRING_BYTES: usize = 7;

    /// The prefix of a row under an order.
    #[inline]
    pub fn of(row: &[Datum], order: &[SortKey]) -> Prefix {
        let signed = |value: i64| value as u64 ^ 1 << 63;
        let (mut prefix, mut keys, mut skipped) = (Prefix::default(), order, 0);
        for at in 0..prefix.words.len() {
            let Some(key) = keys.first() else { break };
            let mut is_complete = true;
            let (form, word) = match &row[key.column] {
                Datum::Int(value) => (1, signed(*value)),
                Datum::UInt(value) => (2, *value),
                Datum::Date(days) => (3, signed((*days).into())),
                Datum::DateTime(micros) => (4, signed(*micros)),
                Datum::Time(micros) => (5, signed(*micros)),
                Datum::Double(value) => {
                    // Adding zero turns -0.0 into 0.0.
                    let bits = (value + 0.0).to_bits();
                    (6, if bits >> 63 == 1 { !bits } else { bits | 1 << 63 })
                }
                Datum::Null => (7, 0),
                Datum::Decimal(value) if let Ok(digits) = value.digits.try_into() => {
                    (value.scale | 0x80, signed(digits))
                }
                other if let Some(bytes) = other.as_bytes() => {
                    let (rest, mut word) = (&bytes[skipped..], [0; 8]);
                    let taken = rest.len().min(Prefix::STRING_BYTES);
                    word[..taken].copy_from_slice(&rest[..taken]);
                    word[Prefix::STRING_BYTES] = rest.len().min(Prefix::STRING_BYTES + 1) as u8;
                    (is_complete, skipped) = (taken == rest.len(), taken);
                    (8, u64::from_be_bytes(word))
                }
                _ => break,
            };
            (prefix.forms[at], prefix.words[at]) = (form, if key.descending { !word } else { word });
            if is_complete {
                (keys, skipped) = (&keys[1..], 0);
            }
        }
        prefix
    }

    /// The order of the two rows, if their prefixes decide it. Otherwise [`compare_rows`] has to.
    #[inline]
    pub fn compare(&self, other: &Prefix) -> Option<Ordering> {
        let number = |prefix: &Prefix| u128::from(prefix.words[0]) << 64 | u128::from(prefix.words[1]);
        Some(number(self).cmp(&number(other))).filter(|order| order.is_ne() && self.forms == other.forms)
    }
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
    use crate::{decimal::Decimal, testing::any_datum};

    #[test]
    fn later_keys_break_ties() {
        let order = [SortKey { column: 1, descending: false }, SortKey { column: 0, descending: true }];
        let row = |a: i64, b: Option<i64>| [Datum::Int(a), b.map_or(Datum::Null, Datum::Int)];
        let sorted = [row(0, None), row(2, Some(1)), row(1, Some(1)), row(3, Some(2))];
        assert!(sorted.is_sorted_by(|a, b| compare_rows(a, b, &order).is_lt()));
    }

    /// Values of one type, many of them equal or nearly so.
    fn similar_pair() -> impl Strategy<Value = [Datum; 2]> {
        let string = prop::collection::vec(0u8..2, 0..3).prop_flat_map(|end| {
            (0usize..16).prop_map(move |zeros| Datum::Binary([vec![0; zeros], end.clone()].concat()))
        });
        let decimal = (-2i128..3, 0u8..2, any::<bool>()).prop_map(|(digits, scale, is_long)| {
            Datum::Decimal(Decimal { digits: if is_long { digits << 70 } else { digits }, scale })
        });
        let double = prop::sample::select(&[-1.5, -1.0, -0.0, 0.0, 1.0, 1.5][..]).prop_map(Datum::Double);
        prop_oneof![
            prop::array::uniform2(string),
            prop::array::uniform2(decimal),
            prop::array::uniform2(double),
            prop::array::uniform2((-1i64..2).prop_map(Datum::Int)),
            prop::array::uniform2(any_datum()),
        ]
    }

    #[test]
    fn prefixes_decide_on_two_short_keys() {
        let order = [0, 1].map(|column| SortKey { column, descending: column == 1 });
        let prefix = |text: &str, number| Prefix::of(&[text.into(), Datum::Int(number)], &order);
        assert_eq!(prefix("a", 1).compare(&prefix("a", 2)), Some(Ordering::Greater));
        assert_eq!(prefix("abcdefghi", 1).compare(&prefix("abcdefghj", 1)), Some(Ordering::Less));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn prefixes_agree_with_rows(columns in prop::collection::vec((similar_pair(), any::<bool>()), 1..4)) {
            let order: Vec<SortKey> =
                columns.iter().enumerate().map(|(column, (_, descending))| SortKey { column, descending: *descending }).collect();
            let [a, b] = [0, 1].map(|side| columns.iter().map(|(pair, _)| pair[side].clone()).collect::<Vec<_>>());
            if let Some(decided) = Prefix::of(&a, &order).compare(&Prefix::of(&b, &order)) {
                prop_assert_eq!(decided, compare_rows(&a, &b, &order));
            }
        }

        #[test]
        fn merge_sort_is_stable(values in prop::collection::vec(0u8..9, 0..50)) {
            let mut expected: Vec<usize> = (0..values.len()).collect();
            let sorted = merge_sort(expected.clone(), |a, b| values[a].cmp(&values[b]));
            expected.sort_by_key(|index| values[*index]);
            prop_assert_eq!(sorted, expected);
        }
    }
}
