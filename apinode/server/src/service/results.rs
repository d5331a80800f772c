//! Results of operations, values and tables → protobuf.

use prost::bytes::Bytes;
use twofold_client_driver::assemble::{self, Shape};
use twofold_cluster_client::request::Results;
use twofold_expr::collation;
use twofold_grpc::v1 as pb;
use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    error::{Error, ErrorCode},
    failure::Failure,
    operation::{
        OperationKind,
        result::{Refusal, ResultCode, ResultRef, ReturnedRow},
    },
    row::{collation::Collation, value::ValueRef},
    wire::{Malformed, Reader},
};

use super::{convert, status::error_message};

/// The value.
pub fn value(value: &ValueRef<'_>) -> pb::Value {
    use pb::value::Kind;
    let kind = match value {
        ValueRef::Null => Kind::NullValue(true),
        ValueRef::Bool(value) => Kind::BoolValue(*value),
        ValueRef::Int(value) => Kind::IntValue(*value),
        ValueRef::UInt(value) => Kind::UintValue(*value),
        ValueRef::Float(value) => Kind::FloatValue(*value),
        ValueRef::Text(text) => Kind::TextValue(text.to_string()),
        ValueRef::Binary(bytes) => Kind::BytesValue(Bytes::copy_from_slice(bytes)),
    };
    pb::Value { kind: Some(kind) }
}

/// The result of an operation that succeeded, in the cluster's encoding.
pub(crate) struct Done<'r> {
    pub shape: &'r Shape,
    /// The encoded primary key, if the result has a whole row.
    pub key: &'r [u8],
    pub result: ResultRef<'r>,
}

/// Decodes the result of an operation; `None` for a read that found no row.
#[inline]
pub(crate) fn parse<'r>(
    shape: &'r Shape,
    key: &'r [u8],
    outcome: Result<&'r [u8], &Failure>,
) -> Result<Option<Done<'r>>, Failure> {
    let mut reader = Reader::new(outcome.map_err(Failure::clone)?, "result");
    let result = ResultRef::parse(&mut reader).map_err(Error::from)?;
    match result.head.code {
        ResultCode::Ok => Ok(Some(Done { shape, key, result })),
        ResultCode::NotFound if shape.kind == OperationKind::Read => Ok(None),
        code => Err(Refusal { code, column: result.head.column }.error(&shape.schema, None).into()),
    }
}

/// The result of an independent operation that failed.
pub fn failed(failure: &Failure) -> pb::Result {
    let token = failure.token.map(|token| Bytes::from(token.encode())).unwrap_or_default();
    pb::Result { error: Some(error_message(failure)), token, ..pb::Result::default() }
}

fn malformed_row() -> Error {
    Error::new(ErrorCode::Internal, "a scanned row is malformed")
}

/// Decodes one row of a scan.
pub(crate) fn scanned_row<'r>(row: Result<&'r [u8], &Failure>) -> Result<ReturnedRow<'r>, Error> {
    let bytes = row.map_err(|failure| failure.error.clone())?;
    ResultRef::parse(&mut Reader::new(bytes, "scanned row"))?.before.ok_or_else(malformed_row)
}

/// The rows of a scan that returns these columns.
///
/// # Errors
/// If they make no sense.
pub fn scanned(columns: usize, rows: &Results) -> Result<Vec<pb::scan_response::ScannedRow>, Error> {
    let one = |row: Result<&[u8], &Failure>| {
        let returned = scanned_row(row)?;
        let values = returned.values().map(|found| found.map(|found| value(&found)));
        let values: Vec<pb::Value> = values.collect::<Result<_, Malformed>>()?;
        if values.len() != columns {
            return Err(malformed_row());
        }
        Ok(pb::scan_response::ScannedRow { values })
    };
    rows.iter().map(one).collect()
}

/// The table that a definition asks for; id and version are yet to be given.
///
/// # Errors
/// What is wrong with it.
pub fn table(definition: &pb::TableDefinition) -> Result<Table, Error> {
    let bad = |text: String| Error::new(ErrorCode::BadTable, format!("table `{}`: {text}", definition.name));
    let mut columns = Vec::new();
    for given in &definition.columns {
        let column_type = convert::column_type(given).map_err(|error| bad(error.text))?;
        let mut column = Column { nullable: given.nullable, ..Column::new(&given.name, column_type) };
        if !given.collation.is_empty() {
            let collation = collation::by_name(&given.collation).map_err(|_| {
                let mut known: Vec<Collation> =
                    Collation::ALL.into_iter().filter(|known| *known == known.as_named()).collect();
                known.sort_by_key(|known| *known != collation::DEFAULT);
                let known = known.into_iter().map(collation::name).collect::<Vec<_>>().join(", ");
                let (name, said) = (&given.name, &given.collation);
                bad(format!("column `{name}`: unknown collation {said}; supported collations: {known}"))
            })?;
            column.collation = collation;
        }
        if let Some(default) = &given.default_value {
            let value = convert::value(default)?.into_owned();
            let fitted =
                column.fit(value).map_err(|code| bad(format!("the default of `{}`: {code}", given.name)))?;
            // NULL is what a column without a default holds.
            column.default = (!fitted.is_null()).then_some(fitted);
        }
        columns.push(column);
    }
    let name = definition.name.clone();
    let index = |index: &pb::IndexDefinition| (index.name.clone(), index.columns.clone(), index.unique);
    let indexes = definition.indexes.iter().map(index).collect();
    let table =
        assemble::table(name, columns, &definition.primary_key, &definition.distribution_key, indexes)?;
    Ok(if definition.fully_replicated { table.fully_replicated() } else { table })
}

/// The definition of a table.
pub fn definition(table: &Table) -> pb::TableDefinition {
    let names =
        |places: &[u16]| places.iter().map(|&place| table.columns[usize::from(place)].name.clone()).collect();
    let index = |index: &Index| pb::IndexDefinition {
        name: index.name.clone(),
        columns: names(&index.columns),
        unique: index.is_unique(),
    };
    pb::TableDefinition {
        name: table.name.clone(),
        columns: table.columns.iter().map(column).collect(),
        primary_key: names(&table.primary_key),
        distribution_key: names(&table.distribution_key),
        indexes: table.indexes.iter().filter(|index| !index.state.is_going()).map(index).collect(),
        fully_replicated: table.copies.is_some(),
    }
}

fn column(column: &Column) -> pb::ColumnDefinition {
    use pb::ColumnType as Type;
    let (kind, max_length) = match column.column_type {
        ColumnType::Bool => (Type::Bool, 0),
        ColumnType::I8 => (Type::Int8, 0),
        ColumnType::I16 => (Type::Int16, 0),
        ColumnType::I32 => (Type::Int32, 0),
        ColumnType::I64 => (Type::Int64, 0),
        ColumnType::U8 => (Type::Uint8, 0),
        ColumnType::U16 => (Type::Uint16, 0),
        ColumnType::U32 => (Type::Uint32, 0),
        ColumnType::U64 => (Type::Uint64, 0),
        ColumnType::F32 => (Type::Float32, 0),
        ColumnType::F64 => (Type::Float64, 0),
        ColumnType::Date => (Type::Date, 0),
        ColumnType::DateTime => (Type::Datetime, 0),
        ColumnType::Timestamp => (Type::Timestamp, 0),
        ColumnType::Text { max_chars } => (Type::Text, max_chars),
        ColumnType::Binary { max_bytes } => (Type::Binary, max_bytes),
    };
    pb::ColumnDefinition {
        name: column.name.clone(),
        r#type: kind.into(),
        max_length,
        nullable: column.nullable,
        default_value: column.default.as_ref().map(value),
        collation: match column.collation {
            Collation::Binary => String::new(),
            other => collation::name(other).into(),
        },
        sql_type: column.declared_type.to_string(),
    }
}
