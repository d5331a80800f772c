//! Equality and hashing of values for joins, groups and DISTINCT.
//!
//! Values are equal if they are of the same class (exact number, DOUBLE, string, date or TIME) and [`Datum::sort_order`] finds
//! them equal. NULL equals NULL. Strings compare by their bytes, so callers apply a [`Fold`] first.
//!
//! Hashes travel between nodes in Bloom filters. Changing [`hash`] therefore needs a new cluster version.

use hashbrown::{HashTable, hash_table::Entry};
use twofold_proto::row::collation::Collation;

use crate::{
    batch::Batch,
    expression::{Conversion, json, tree::Expr},
    temporal,
    types::SqlType,
    value::Datum,
    wide::Wide,
};

const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// The hash of a key. Equal keys have equal hashes on every node.
#[inline]
pub fn hash(values: &[Datum]) -> u64 {
    hash_each(values)
}

/// [`hash`] for values that are not adjacent.
#[inline]
pub(crate) fn hash_each<'v>(values: impl IntoIterator<Item = &'v Datum>) -> u64 {
    let mut state = 0;
    for value in values {
        state = mix(state ^ if let Datum::Int(value) = value { *value as u64 } else { word(value) });
    }
    state
}

/// The [`hash`] of a key that is one BIGINT, or one BIGINT UNSIGNED with the same bits.
#[inline]
pub(crate) fn hash_integer(value: i64) -> u64 {
    mix(value as u64)
}

/// A bijection in which every input bit affects every output bit.
#[inline]
fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(GOLDEN_RATIO);
    let word = (word ^ word >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ word >> 31
}

/// Reduces a value to 64 bits that are the same for equal values.
fn word(value: &Datum) -> u64 {
    match value {
        Datum::Int(value) | Datum::DateTime(value) | Datum::Time(value) => *value as u64,
        Datum::UInt(value) => *value,
        Datum::Null => GOLDEN_RATIO,
        Datum::Date(days) => temporal::date_time(*days, 0) as u64,
        // Adding zero turns -0.0 into 0.0.
        Datum::Double(value) => (value + 0.0).to_bits(),
        Datum::Text(text) | Datum::Json(text, _) => bytes_word(text.as_bytes()),
        Datum::Binary(bytes) => bytes_word(bytes),
        Datum::Decimal(value) => decimal_word(value.digits, value.scale.into()),
        Datum::Wide(value) => wide_word(value),
    }
}

#[inline]
fn bytes_word(bytes: &[u8]) -> u64 {
    let (chunks, rest) = bytes.as_chunks::<8>();
    let start = (bytes.len() as u64).wrapping_mul(GOLDEN_RATIO);
    let state = chunks.iter().fold(start, |state, chunk| mix(state ^ u64::from_le_bytes(*chunk)));
    state ^ rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte))
}

fn decimal_word(mut digits: i128, mut scale: u64) -> u64 {
    // Division is much faster in 64 bits.
    while scale > 0 && i64::try_from(digits).is_err() && digits % 10 == 0 {
        (digits, scale) = (digits / 10, scale - 1);
    }
    let low = if let Ok(mut small) = i64::try_from(digits) {
        while scale > 0 && small % 10 == 0 {
            (small, scale) = (small / 10, scale - 1);
        }
        small as u64
    } else {
        digits as u64 ^ ((digits >> 64) as u64).wrapping_mul(GOLDEN_RATIO)
    };
    low ^ scale.wrapping_mul(GOLDEN_RATIO)
}

#[cold]
fn wide_word(value: &Wide) -> u64 {
    let text = value.to_string();
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits = [whole, fraction].concat();
    match digits.parse() {
        Ok(digits) => decimal_word(digits, fraction.len() as u64),
        Err(_) => bytes_word(digits.as_bytes()),
    }
}

/// Whether two keys are equal.
#[inline]
pub fn equal(a: &[Datum], b: &[Datum]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| equal_values(a, b))
}

/// Whether two values are equal as parts of keys.
#[inline(always)]
pub(crate) fn equal_values(a: &Datum, b: &Datum) -> bool {
    match (a, b) {
        (Datum::Int(a), Datum::Int(b)) => a == b,
        (Datum::Text(a), Datum::Text(b)) => equal_bytes(a.as_bytes(), b.as_bytes()),
        (Datum::Binary(a), Datum::Binary(b)) => equal_bytes(a, b),
        _ => equal_others(a, b),
    }
}

fn equal_others(a: &Datum, b: &Datum) -> bool {
    match a {
        // Equal texts can have values of different types.
        Datum::Json(..) => a == b,
        _ => class(a) == class(b) && a.sort_order(b).is_eq(),
    }
}

/// Avoids the call to `memcmp` for the one-letter codes that are common as keys.
#[inline]
fn equal_bytes(a: &[u8], b: &[u8]) -> bool {
    match (a, b) {
        ([a], [b]) => a == b,
        _ => a == b,
    }
}

fn class(value: &Datum) -> u8 {
    match value {
        Datum::Null => 0,
        Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Wide(_) => 1,
        Datum::Double(_) => 2,
        Datum::Text(_) | Datum::Binary(_) => 3,
        Datum::Date(_) | Datum::DateTime(_) => 4,
        Datum::Time(_) => 5,
        Datum::Json(..) => 6,
    }
}

/// Gives each distinct key a dense number, in order of insertion.
#[derive(Clone, Debug)]
pub struct KeyTable {
    slots: HashTable<Slot>,
    keys: Batch,
    key_bytes: usize,
}

/// Holds part of the hash, so that the table grows without reading any key.
#[derive(Clone, Copy, Debug)]
struct Slot {
    number: u32,
    tag: u32,
}

/// Uses both halves, because callers partition their rows by some bits of the hash.
#[inline]
fn tag(key: &[Datum]) -> u32 {
    let hash = hash(key);
    (hash ^ hash >> 32) as u32
}

#[inline]
fn spread(tag: u32) -> u64 {
    u64::from(tag).wrapping_mul(GOLDEN_RATIO)
}

impl KeyTable {
    /// An empty table for keys of `width` values.
    pub fn new(width: usize) -> KeyTable {
        KeyTable { slots: HashTable::new(), keys: Batch::new(width), key_bytes: 0 }
    }

    /// Returns the key's number and whether the key is new. Only a new key is cloned.
    #[inline]
    pub fn insert(&mut self, key: &[Datum]) -> (usize, bool) {
        let tag = tag(key);
        let is_same = |slot: &Slot| slot.tag == tag && equal(self.keys.row(slot.number as usize), key);
        match self.slots.entry(spread(tag), is_same, |slot| spread(slot.tag)) {
            Entry::Occupied(known) => (known.get().number as usize, false),
            Entry::Vacant(place) => {
                let number = self.keys.len();
                place.insert(Slot { number: number.try_into().expect("memory limits bound the keys"), tag });
                self.keys.push(key.iter().cloned());
                self.key_bytes += key.iter().map(Datum::bytes).sum::<usize>();
                (number, true)
            }
        }
    }

    /// The key's number, if it was inserted.
    #[inline]
    pub fn find(&self, key: &[Datum]) -> Option<usize> {
        let tag = tag(key);
        let is_same = |slot: &Slot| slot.tag == tag && equal(self.keys.row(slot.number as usize), key);
        self.slots.find(spread(tag), is_same).map(|slot| slot.number as usize)
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The keys; row `i` is key number `i`.
    pub fn keys(&self) -> &Batch {
        &self.keys
    }

    /// For moving keys out. The table no longer finds a key that was changed.
    pub(crate) fn keys_mut(&mut self) -> &mut Batch {
        &mut self.keys
    }

    /// The approximate memory of the keys and the table in bytes. Takes constant time.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.key_bytes + self.slots.capacity() * (size_of::<Slot>() + 2)
    }
}

/// The value to sort or group by. A quotient carries more digits than it shows, and those must not tell rows apart.
pub fn rounded_to_scale(expr: Expr, parameters: &[Datum]) -> Expr {
    let sql_type = expr.sql_type(parameters);
    let SqlType::Decimal { scale, .. } = sql_type else { return expr };
    match expr {
        Expr::Cast(..) | Expr::Convert(_, Conversion::Widen(_)) => expr,
        Expr::Constant(Datum::Decimal(value), _) if value.scale <= scale => expr,
        _ => Expr::Convert(Box::new(expr), Conversion::Widen(sql_type)),
    }
}

/// How the values of a column are compared for grouping and DISTINCT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fold {
    /// As they are.
    None,
    /// Text by its sort key.
    Text(Collation),
    /// JSON documents by their value.
    Json,
}

impl Fold {
    /// The folding for values of this type and collation.
    pub fn of(sql_type: SqlType, collation: Collation) -> Fold {
        match sql_type {
            SqlType::Json => Fold::Json,
            _ if collation.is_binary() || sql_type.is_number() || sql_type.is_date_or_time() => Fold::None,
            _ => Fold::Text(collation),
        }
    }

    /// A value that is [`equal`] to another folded value exactly if the originals belong to one group.
    pub fn apply(self, value: &Datum) -> Datum {
        let mut folded = Datum::Null;
        self.apply_into(value, &mut folded);
        folded
    }

    /// As [`Fold::apply`], reusing the buffer of `folded`.
    #[inline]
    pub fn apply_into(self, value: &Datum, folded: &mut Datum) {
        match (self, value) {
            (Fold::Text(collation), Datum::Text(text) | Datum::Json(text, _)) if !collation.is_binary() => {
                if let Datum::Binary(key) = folded {
                    key.clear();
                    collation.put_sort_key(text, key);
                } else {
                    *folded = Datum::Binary(collation.sort_key(text));
                }
            }
            (Fold::Json, Datum::Text(_) | Datum::Json(..)) => {
                *folded = Datum::Binary(json::sort_key(value, SqlType::Json))
            }
            _ => folded.assign(value),
        }
    }

    /// Whether the values of one group are equal under this collation.
    pub fn implies_equality(self, collation: Collation) -> bool {
        self == Fold::None || self == Fold::Text(collation)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        expression::{Binary, Context},
        testing::{any_datum, number},
        wide::Rounding,
    };

    #[test]
    fn equal_values_have_one_number() {
        let padded =
            |text: &str| Datum::Wide(Box::new(Wide::parse(text).unwrap().round(40, Rounding::Nearest)));
        let classes = [
            vec![Datum::Int(10), Datum::UInt(10), number("10.00"), padded("10")],
            vec![Datum::UInt(u64::MAX), number("18446744073709551615.0"), padded("18446744073709551615")],
            vec![Datum::Int(-1), number("-1.000000000000000000000000")],
            vec![number("-0.50"), number("-0.5"), padded("-0.5")],
            vec![Datum::Double(0.0), Datum::Double(-0.0)],
            vec![Datum::Int(0), number("0.000"), padded("0")],
            vec![Datum::Date(3), Datum::DateTime(3 * temporal::DAY)],
            // These days are out of range, so they have the same hash as the first or last microsecond.
            vec![Datum::Date(i32::MIN)],
            vec![Datum::Date(i32::MIN + 1)],
            vec![Datum::DateTime(i64::MIN)],
            vec![Datum::Date(i32::MAX)],
            vec![Datum::DateTime(i64::MAX)],
            vec!["twelve bytes".into(), Datum::Binary(b"twelve bytes".to_vec())],
            vec![Datum::Null, Datum::Null],
        ];
        let mut table = KeyTable::new(1);
        for (expected, values) in classes.iter().enumerate() {
            assert_eq!(table.find(&values[..1]), None);
            for (index, value) in values.chunks(1).enumerate() {
                assert_eq!(table.insert(value), (expected, index == 0), "{value:?}");
            }
        }
    }

    #[test]
    fn hashes_are_part_of_the_wire_format() {
        let key =
            [Datum::Int(1), number("2.50"), "a text of some length".into(), Datum::Date(9), Datum::Null];
        assert_eq!([hash(&key[..1]), hash(&key)], [0x910a_2dec_8902_5cc1, 0x4dd7_b287_0f01_4881]);
    }

    #[test]
    fn hidden_digits_are_rounded_away() {
        let column = |index| Expr::Column(index, SqlType::BIGINT);
        let quotient = rounded_to_scale(Expr::binary(Binary::Divide, column(0), column(1)), &[]);
        let value = quotient.evaluate(&[Datum::Int(2), Datum::Int(3)], &Context::default());
        assert_eq!(value.unwrap().text(), "0.6667");
        assert_eq!(rounded_to_scale(column(0), &[]), column(0));
    }

    proptest! {
        #[test]
        fn the_table_agrees_with_a_linear_search(keys in prop::collection::vec([any_datum(), any_datum()], 0..60)) {
            let mut table = KeyTable::new(2);
            for key in keys.iter().chain(&keys) {
                let known = table.keys().rows().position(|other| equal(other, key));
                prop_assert_eq!(table.find(key), known);
                let expected = (known.unwrap_or(table.len()), known.is_none());
                prop_assert_eq!(table.insert(key), expected);
            }
        }
    }
}
