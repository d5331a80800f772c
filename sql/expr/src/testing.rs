//! Values for the tests of several modules.

use proptest::prelude::*;

use crate::{decimal::Decimal, value::Datum};

/// An integer or decimal literal.
pub fn number(text: &str) -> Datum {
    Datum::parse_exact(text).unwrap()
}

/// Any value. Small ones and the bounds of each representation are frequent.
pub fn any_datum() -> impl Strategy<Value = Datum> + Clone {
    let integer = || prop_oneof![4 => -3i64..4, 1 => any::<i64>(), 1 => Just(i64::MIN), 1 => Just(i64::MAX)];
    let digits = prop_oneof![4 => integer().prop_map(i128::from), 1 => any::<i128>(), 1 => Just(i128::MIN)];
    prop_oneof![
        Just(Datum::Null),
        integer().prop_map(Datum::Int),
        integer().prop_map(|value| Datum::UInt(value as u64)),
        (digits, prop_oneof![0u8..3, 0u8..=30])
            .prop_map(|(digits, scale)| Datum::Decimal(Decimal { digits, scale })),
        (integer(), -3i32..900)
            .prop_map(|(value, exponent)| Datum::Double(value as f64 * 2f64.powi(exponent))),
        prop_oneof!["[aAä1 %_]{0,3}", ".{0,12}", "199[0-9]-0[1-9]-1[0-9]"].prop_map(Datum::Text),
        prop::collection::vec(any::<u8>(), 0..10).prop_map(Datum::Binary),
        prop_oneof![-3i32..4, any::<i32>(), Just(i32::MIN), Just(i32::MAX)].prop_map(Datum::Date),
        integer().prop_map(Datum::DateTime),
        integer().prop_map(Datum::Time),
        "-?[1-9][0-9]{0,44}\\.[0-9]{31,35}".prop_map(|text| number(&text)),
    ]
    .boxed()
}
