//! A scan's filter and projection, decoded once for all rows of a step.
//!
//! This covers comparisons of integers and text, and lists of columns. For any other program, and for a row of another layout, the
//! caller falls back to [`twofold_proto::operation::evaluate`], which defines the results.

use std::borrow::Cow;

use twofold_proto::{
    catalog::schema::{ColumnType, Schema},
    operation::{
        BodyRef,
        filter::{Comparison, Condition, Filter},
    },
    row::{Accessor, RowRef, collation::Collation, value::ValueRef},
};

use crate::evaluate::{append_values, lists_distinct_columns};

/// Longer filters are left to the evaluator, so that a step's memory stays small.
const TESTS_MAX: usize = 16;

pub(super) struct Compiled<'a> {
    /// All of these must hold.
    tests: Option<Vec<Test<'a>>>,
    columns: Option<Vec<(u16, Accessor)>>,
}

struct Test<'a> {
    column: Accessor,
    comparison: Comparison,
    operand: Operand<'a>,
}

enum Operand<'a> {
    Signed(i64),
    Unsigned(u64),
    Text(Cow<'a, str>, Collation),
}

impl<'a> Compiled<'a> {
    #[inline(never)]
    pub fn new(schema: &Schema, body: &BodyRef<'a>) -> Compiled<'a> {
        let mut tests = Vec::new();
        let tests = add_tests(schema, body.conditions, 1, &mut tests).map(|()| tests);
        let is_plain = lists_distinct_columns(schema, body);
        let columns =
            || body.before.columns().map(|column| (column, Accessor::new(schema, column))).collect();
        Compiled { tests, columns: is_plain.then(columns) }
    }

    /// Whether the filter holds, if that is simple to decide.
    #[inline]
    pub fn holds(&self, row: &RowRef<'_>) -> Option<bool> {
        let tests = self.tests.as_ref()?;
        if tests.is_empty() { Some(true) } else { Compiled::all_hold(tests, row) }
    }

    fn all_hold(tests: &[Test<'_>], row: &RowRef<'_>) -> Option<bool> {
        for Test { column, comparison, operand } in tests {
            let order = match operand {
                Operand::Signed(value) => column.integer(row)?.cmp(value),
                Operand::Unsigned(value) => (column.integer(row)? as u64).cmp(value),
                Operand::Text(text, collation) => {
                    collation.compare(str::from_utf8(column.bytes(row)?).ok()?, text)
                }
            };
            if !comparison.holds(order) {
                return Some(false);
            }
        }
        Some(true)
    }

    /// Appends a row's result. Returns false if it has appended nothing.
    #[inline(always)]
    pub fn append(&self, row: &RowRef<'_>, out: &mut Vec<u8>) -> bool {
        let Some(columns) = &self.columns else { return false };
        append_values(row, columns.iter().map(|(column, accessor)| (*column, accessor)), out)
    }
}

/// Fails if some condition is not a test, or is nested more than `depth` lists deep.
fn add_tests<'a>(schema: &Schema, filter: Filter<'a>, depth: usize, tests: &mut Vec<Test<'a>>) -> Option<()> {
    use ColumnType::*;
    for condition in filter.conditions() {
        match condition.ok()? {
            Condition::All(list) => add_tests(schema, list, depth.checked_sub(1)?, tests)?,
            Condition::Column { column, comparison, value } if tests.len() < TESTS_MAX => {
                let definition = schema.columns.get(usize::from(column))?;
                let operand = match (definition.column_type, value) {
                    (Text { .. }, ValueRef::Text(text)) => Operand::Text(text, definition.collation),
                    (I8 | I16 | I32 | I64 | Date | DateTime | Timestamp, value) => {
                        Operand::Signed(value.as_integer()?.try_into().ok()?)
                    }
                    (U8 | U16 | U32 | U64, value) => Operand::Unsigned(value.as_integer()?.try_into().ok()?),
                    _ => return None,
                };
                tests.push(Test { column: Accessor::new(schema, column), comparison, operand });
            }
            _ => return None,
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::select};
    use twofold_proto::{
        catalog::{Column, Table},
        operation::{
            LockMode, OperationKind, OperationRef, Projection,
            evaluate::{CurrentRow, RawRow, append_scanned, evaluate, holds},
            filter::FilterBuilder,
        },
        placement::KeyHash,
        row::{collation::Collation, encode_row, value::Value},
        time::ClusterTime,
    };

    use super::*;

    fn schema() -> Schema {
        let columns = vec![
            Column::new("id", ColumnType::I32),
            Column {
                collation: Collation::AiCi,
                ..Column::new("text", ColumnType::Text { max_chars: 200 }).nullable()
            },
            Column::new("large", ColumnType::U64).nullable(),
            Column::new("float", ColumnType::F64),
            Column { since: 2, default: Some(Value::Int(1)), ..Column::new("added", ColumnType::I8) },
        ];
        Schema::new(Table { version: 2, ..Table::new("t", columns, vec![0]) }).unwrap()
    }

    fn texts() -> Vec<Value> {
        ["", "a", "Á", &"b".repeat(130)]
            .map(|text| Value::from(text.to_owned()))
            .into_iter()
            .chain([Value::Null])
            .collect()
    }

    fn numbers() -> Vec<Value> {
        vec![Value::UInt(0), Value::UInt(1), Value::UInt(u64::MAX), Value::Null]
    }

    fn condition() -> impl Strategy<Value = (u16, Comparison, Value)> {
        use Comparison::*;
        let values = [texts(), numbers(), vec![Value::Int(-1), Value::Int(1), Value::Float(0.5)]].concat();
        (0u16..6, select(vec![Less, LessOrEqual, Equal, GreaterOrEqual, Greater, NotEqual]), select(values))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn it_agrees_with_the_evaluator(
            (id, text, large, version) in (-1i32..2, select(texts()), select(numbers()), 1u32..3),
            conditions in prop::collection::vec(condition(), 0..3),
            columns in prop::collection::btree_set(0u16..5, 0..5),
        ) {
            let (schema, mut body, mut filter) = (schema(), Vec::new(), FilterBuilder::new());
            let (key, newest) = encode_row(&schema, &[id.into(), text, large, 0.5.into(), (-1).into()]).unwrap();
            RowRef::new(&schema, 2, &key, &newest).unwrap().encode_as_of(version, &mut body).unwrap();
            let raw = RawRow { schema_version: version, version: Default::default(), expiry: ClusterTime(0), key: &key, body: &body };
            let current = CurrentRow::stored(&schema, raw);
            for (column, comparison, value) in &conditions {
                filter.compare(*column, *comparison, value);
            }
            let list: Vec<u8> = columns.iter().flat_map(|column| column.to_le_bytes()).collect();
            let program = BodyRef { conditions: filter.filter(), before: Projection::Columns(&list), ..BodyRef::default() };
            let compiled = Compiled::new(&schema, &program);
            if let Some(result) = compiled.holds(&current.row) {
                prop_assert_eq!(Ok(result), holds(&program.conditions, Some(&current)));
            }
            let (mut direct, mut expected) = (Vec::new(), Vec::new());
            prop_assert!(compiled.append(&current.row, &mut direct));
            append_scanned(&current, 2, &program, &mut expected).unwrap();
            prop_assert_eq!(direct, expected);

            let (mut direct, mut expected, mut encoded) = (Vec::new(), Vec::new(), Vec::new());
            program.encode(&mut encoded);
            let (kind, lock, hash) = (OperationKind::Read, LockMode::None, KeyHash::of(&key));
            let read = OperationRef { kind, lock, table: schema.id, schema_version: 2, hash, key: &key, body: &encoded };
            prop_assert_eq!(crate::evaluate::append_columns(&read, &current, &mut direct), conditions.is_empty());
            if conditions.is_empty() {
                evaluate(&schema, &read, Some(&current), ClusterTime(0), &mut Vec::new(), &mut expected).unwrap();
            }
            prop_assert_eq!(direct, expected);
        }
    }
}
