//! See `bind::table::rows`.

use twofold_expr::compat::{
    expression::Expr,
    released::{Released, all_current},
};
use twofold_proto::value::Value;

pub use crate::bind::table::rows::{clock_for, current_time, no_default};
use crate::{
    bind::table::rows,
    compat::bind::{BoundTable, Select},
    error::SqlError,
    expression::Context,
    value::Datum,
};

pub fn needed<'e>(expressions: impl IntoIterator<Item = &'e Expr>) -> Vec<u16> {
    rows::needed(&all_current(expressions))
}

pub fn needed_by(select: &Select) -> Vec<u16> {
    rows::needed_by(&select.current())
}

pub fn row(table: &BoundTable, columns: &[u16], result: &[u8]) -> Result<Option<Vec<Datum>>, SqlError> {
    rows::row(&table.current(), columns, result)
}

pub fn default(table: &BoundTable, column: usize, now: i64) -> Result<Option<Value>, SqlError> {
    rows::default(&table.current(), column, now)
}

pub fn generated_value(table: &BoundTable, column: usize) -> SqlError {
    rows::generated_value(&table.current(), column)
}

pub fn compute(
    table: &BoundTable,
    computed: &(usize, Expr),
    row: &mut [Datum],
    number: usize,
    context: &Context<'_>,
) -> Result<Value, SqlError> {
    rows::compute(&table.current(), &computed.current(), row, number, context)
}

pub fn stored(
    table: &BoundTable,
    columns: &[usize],
    given: &[Option<Datum>],
    number: usize,
    now: i64,
    context: &Context<'_>,
) -> Result<Vec<Option<Value>>, SqlError> {
    rows::stored(&table.current(), columns, given, number, now, context)
}

pub fn encode(table: &BoundTable, values: &[Value]) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    rows::encode(&table.current(), values)
}

pub fn datums(table: &BoundTable, values: &[Value]) -> Vec<Datum> {
    rows::datums(&table.current(), values)
}

pub fn key_text(table: &BoundTable, key: &[u8], body: Option<&[u8]>) -> String {
    rows::key_text(&table.current(), key, body)
}

pub fn key(table: &BoundTable, columns: &[u16], result: &[u8]) -> Result<Vec<u8>, SqlError> {
    rows::key(&table.current(), columns, result)
}
