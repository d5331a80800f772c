use proptest::prelude::*;
use twofold_proto::row::collation::Collation;

use super::{
    aggregate::{Aggregate, Grouping},
    *,
};
use crate::{
    aggregate::AggregateKind::{self, *},
    expression::Binary,
    group::aggregate::Concat,
    testing::{any_datum, number},
    types::SqlType,
};

const TEXT: Expr = Expr::Column(0, SqlType::Varchar(9));
const NUMBER: Expr = Expr::Column(1, SqlType::BIGINT);

fn aggregate(kind: AggregateKind, argument: Expr) -> Aggregate {
    Aggregate { kind, argument: Some(argument), distinct: false, collation: Collation::AiCi, concat: None }
}

fn concat(order: Vec<(Expr, bool)>, max_bytes: usize) -> Aggregate {
    let concat = Concat { order, separator: b",".to_vec(), max_bytes, parts: Vec::new() };
    Aggregate { concat: Some(Box::new(concat)), ..aggregate(GroupConcat, TEXT) }
}

fn all_kinds() -> Grouping {
    let of_number = [Count, Sum, Avg, Min, Max, BitAnd, BitOr, BitXor, VarPop, VarSamp, StdPop, StdSamp];
    let mut aggregates = of_number.map(|kind| aggregate(kind, NUMBER)).to_vec();
    let third = Expr::binary(Binary::Divide, NUMBER, Expr::Constant(Datum::Int(3), SqlType::BIGINT));
    aggregates.extend([aggregate(Sum, third), concat(vec![(NUMBER, true)], 9), concat(Vec::new(), 9)]);
    Grouping { keys: vec![(TEXT, Fold::Text(Collation::AiCi))], aggregates }
}

fn texts(mut groups: GroupTable<&Grouping>, context: &Context<'_>) -> Vec<String> {
    let text =
        |value: &Datum| if let Datum::Double(value) = value { format!("{value:.5}") } else { value.text() };
    let rows = groups.take_final(0..groups.len(), context).unwrap();
    rows.rows().map(|row| row.iter().map(text).collect::<Vec<_>>().join(" ")).collect()
}

fn grouped<'g>(grouping: &'g Grouping, rows: &[[Datum; 2]]) -> GroupTable<&'g Grouping> {
    let mut groups = GroupTable::new(grouping);
    for row in rows {
        groups.add(row, &Context::default()).unwrap();
    }
    groups.ensure_group();
    groups
}

#[test]
fn every_kind_skips_nulls_and_keys_fold() {
    let rows = [("a", Datum::Int(1)), ("b", Datum::Null), ("Ä", Datum::Int(5)), ("a", Datum::Null)];
    let rows = rows.map(|(key, value)| [key.into(), value]);
    assert_eq!(
        texts(grouped(&all_kinds(), &rows), &Context::default()),
        [
            "a 2 6 3.000000000 1 5 1 5 4 4.00000 8.00000 2.00000 2.82843 1.999999999 Ä,a,a a,Ä,a",
            "b 0 NULL NULL NULL NULL 18446744073709551615 0 0 NULL NULL NULL NULL NULL b b",
        ]
    );
}

#[test]
fn a_sum_grows_past_128_bits_and_back() {
    let grouping = Grouping { keys: Vec::new(), aggregates: vec![aggregate(Sum, NUMBER)] };
    let nines = "9".repeat(38);
    let rows = [&nines, &nines, "0.5", &format!("-{nines}")].map(|value| [Datum::Null, number(value)]);
    let sum = |count: usize| texts(grouped(&grouping, &rows[..count]), &Context::default()).concat();
    assert_eq!([sum(0), sum(2), sum(4)], ["NULL".into(), format!("1{}8", &nines[1..]), format!("{nines}.5")]);
}

#[test]
fn group_concat_is_cut_between_characters_and_stays_small() {
    let grouping = Grouping { keys: Vec::new(), aggregates: vec![concat(vec![(NUMBER, true)], 7)] };
    let rows: Vec<_> =
        (0..10_000).map(|index| [Datum::Text(format!("ä{index}")), Datum::Int(index)]).collect();
    let (groups, context) = (grouped(&grouping, &rows), Context::default());
    assert!(groups.bytes() < 2000, "{}", groups.bytes());
    assert_eq!(texts(groups, &context), ["ä9999,"]);
    assert_eq!(
        context.warnings.borrow().kept[0].1.to_string(),
        "1260 (HY000): Row 2 was cut by GROUP_CONCAT()"
    );
    let grouping = Grouping { keys: Vec::new(), aggregates: vec![concat(Vec::new(), 5)] };
    assert_eq!(texts(grouped(&grouping, &rows), &context), ["ä0,"]);
}

#[test]
fn distinct_aggregates_get_only_their_own_rows() {
    let aggregates = vec![aggregate(Count, NUMBER), Aggregate { distinct: true, ..aggregate(Sum, NUMBER) }];
    let grouping = Grouping { keys: vec![(NUMBER, Fold::None)], aggregates };
    let row = [Datum::Null, Datum::Int(7)];
    let mut groups = grouped(&grouping, &[row.clone(), row.clone()]);
    groups.add_to(1, &row, &Context::default()).unwrap();
    assert_eq!(texts(groups, &Context::default()), ["7 2 7"]);
}

proptest! {
    #[test]
    fn merging_partial_groups_changes_nothing(
        rows in prop::collection::vec(("[aAäb]", prop::option::of(-9i64..9)), 0..40),
        chunk in 1usize..9,
    ) {
        let rows: Vec<_> = rows.into_iter().map(|(key, value)| [Datum::Text(key), value.map_or(Datum::Null, Datum::Int)]).collect();
        let (grouping, whole, parts) = (all_kinds(), Context::default(), Context::default());
        let mut merged = GroupTable::new(&grouping);
        for chunk in rows.chunks(chunk) {
            let mut groups = grouped(&grouping, chunk);
            groups.take_partial(0..groups.len()).rows().for_each(|row| merged.merge(row, &parts).unwrap());
        }
        let mut expected = grouped(&grouping, &rows);
        let expected = expected.take_final(0..expected.len(), &whole).unwrap();
        let found = merged.take_final(0..merged.len(), &parts).unwrap();
        prop_assert_eq!(found.len(), expected.len());
        for pair in found.values().iter().zip(expected.values()) {
            match pair {
                (Datum::Double(a), Datum::Double(b)) => prop_assert!((a - b).abs() < 1e-9),
                (a, b) => prop_assert_eq!(a.text(), b.text()),
            }
        }
        prop_assert_eq!(parts.warnings, whole.warnings);
    }

    #[test]
    fn malformed_partial_rows_never_panic(changes in prop::collection::vec((0usize..25, any_datum()), 0..4)) {
        let (grouping, context) = (all_kinds(), Context::default());
        let mut groups = grouped(&grouping, &[["a".into(), Datum::Int(1)]]);
        let mut partial = groups.take_partial(0..1).row(0).to_vec();
        prop_assert!(groups.merge(&partial[1..], &context).is_err());
        changes.into_iter().for_each(|(column, value)| partial[column] = value);
        let mut groups = GroupTable::new(&grouping);
        let _ = (groups.merge(&partial, &context), groups.merge(&partial, &context));
        let _ = groups.take_final(0..groups.len(), &context);
    }
}
