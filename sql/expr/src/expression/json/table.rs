//! JSON_TABLE: the rows of a document.

use twofold_proto::catalog::Column;

use super::{
    document::{Json, Meter},
    parse::{Numbers, parse},
    path::Path,
    typed::{NumberType, ScalarType, binary_bytes},
};
use crate::{
    budget::{Kept, KeptRows},
    error::{SqlError, codes},
    expression::{Context, store::stored_value},
    types::SqlType,
    value::Datum,
};

/// A path whose matches are rows, and its COLUMNS clause.
#[derive(Clone, PartialEq, Debug)]
pub struct JsonTable {
    /// The path, relative to the document or to the enclosing table's match.
    pub path: String,
    /// The entries of COLUMNS.
    pub columns: Vec<JsonColumn>,
}

/// An entry of COLUMNS.
#[derive(Clone, PartialEq, Debug)]
pub enum JsonColumn {
    /// FOR ORDINALITY, with this name.
    Ordinal(String),
    /// PATH or EXISTS PATH.
    Value(ValueColumn),
    /// NESTED PATH.
    Nested(JsonTable),
}

/// A column that is computed from a path.
#[derive(Clone, PartialEq, Debug)]
pub struct ValueColumn {
    /// Its name.
    pub name: String,
    /// Its type.
    pub sql_type: SqlType,
    /// The path, relative to the row's match.
    pub path: String,
    /// Whether its value is only whether the path exists.
    pub tests_existence: bool,
    /// The JSON text that is used if the path selects nothing; `None` makes that an error.
    pub on_empty: Option<String>,
    /// Likewise, if the value cannot be stored in the column.
    pub on_error: Option<String>,
}

impl JsonTable {
    /// The names and types of the result, with the columns of nested paths in their places.
    pub fn result_columns(&self) -> Vec<(String, SqlType)> {
        let of = |column: &JsonColumn| match column {
            JsonColumn::Ordinal(name) => vec![(name.clone(), SqlType::UNSIGNED)],
            JsonColumn::Value(value) => vec![(value.name.clone(), value.sql_type)],
            JsonColumn::Nested(table) => table.result_columns(),
        };
        self.columns.iter().flat_map(of).collect()
    }

    /// The rows of a document. NULL has none.
    ///
    /// # Errors
    /// If a path or a default is invalid, ERROR ON EMPTY or ERROR ON ERROR applies, or the rows exceed the statement's memory.
    pub fn rows(&self, document: &Datum, context: &Context<'_>) -> Result<KeptRows, SqlError> {
        let (meter, mut width) = (Meter::new(context), 0);
        let level = Level::new(self, &mut width, &meter)?;
        let strict = Context::default();
        strict.strict.set(true);
        let mut expansion = Expansion {
            meter: &meter,
            strict: &strict,
            row: vec![Datum::Null; width],
            rows: KeptRows::new(context.keep()),
            memory: context.keep(),
        };
        if let Some((text, numbers)) = super::source(document) {
            expansion.expand(&level, &read(text, numbers, &meter)?)?;
        }
        Ok(expansion.rows)
    }
}

fn read<'t>(text: &'t str, numbers: Numbers, meter: &Meter) -> Result<Json<'t>, SqlError> {
    parse(text, numbers, meter).map_err(|invalid| invalid.in_argument(1, "json_table"))
}

/// A [`JsonTable`] with its paths parsed and its columns numbered.
struct Level<'t> {
    path: Path<'t>,
    ordinals: Vec<usize>,
    cells: Vec<Cell<'t>>,
    nested: Vec<Level<'t>>,
}

struct Cell<'t> {
    position: usize,
    declared: &'t ValueColumn,
    column: Column,
    path: Path<'t>,
    on_empty: Option<Json<'t>>,
    on_error: Option<Json<'t>>,
}

impl<'t> Level<'t> {
    /// `width` counts the columns so far.
    fn new(table: &'t JsonTable, width: &mut usize, meter: &Meter) -> Result<Level<'t>, SqlError> {
        let mut level = Level {
            path: Path::parse(&table.path)?,
            ordinals: Vec::new(),
            cells: Vec::new(),
            nested: Vec::new(),
        };
        let default = |text: &'t Option<String>| {
            text.as_ref().map(|text| read(text, Numbers::Normalized, meter)).transpose()
        };
        for column in &table.columns {
            match column {
                JsonColumn::Nested(table) => {
                    level.nested.push(Level::new(table, width, meter)?);
                    continue;
                }
                JsonColumn::Ordinal(_) => level.ordinals.push(*width),
                JsonColumn::Value(declared) => level.cells.push(Cell {
                    position: *width,
                    declared,
                    column: Column::new(&declared.name, declared.sql_type.column_type()),
                    path: Path::parse(&declared.path)?,
                    on_empty: default(&declared.on_empty)?,
                    on_error: default(&declared.on_error)?,
                }),
            }
            *width += 1;
        }
        Ok(level)
    }
}

struct Expansion<'e> {
    meter: &'e Meter,
    /// Makes every loss in a conversion an error.
    strict: &'e Context<'e>,
    /// The values of the enclosing levels, and NULL elsewhere.
    row: Vec<Datum>,
    rows: KeptRows,
    /// The budget of the values in `row`.
    memory: Kept,
}

impl Expansion<'_> {
    /// Adds the rows of a level. A match whose nested paths have no rows gets one, as in an outer join.
    fn expand(&mut self, level: &Level<'_>, parent: &Json<'_>) -> Result<(), SqlError> {
        for (number, item) in (1..).zip(level.path.find(parent, self.meter)?) {
            self.meter.step(self.row.len())?;
            level.ordinals.iter().for_each(|position| self.row[*position] = Datum::UInt(number));
            let mut memory = self.memory.another();
            for cell in &level.cells {
                self.row[cell.position] = self.value(cell, item)?;
                memory.more_for(&self.row[cell.position])?;
            }
            let before = self.rows.rows.len();
            level.nested.iter().try_for_each(|nested| self.expand(nested, item))?;
            if self.rows.rows.len() == before {
                self.rows.push(self.row.clone())?;
            }
        }
        for position in level.ordinals.iter().chain(level.cells.iter().map(|cell| &cell.position)) {
            self.row[*position] = Datum::Null;
        }
        Ok(())
    }

    fn value(&self, cell: &Cell<'_>, item: &Json<'_>) -> Result<Datum, SqlError> {
        let (found, name) = (cell.path.find(item, self.meter)?, &cell.declared.name);
        let fallback = |default: &Option<Json<'_>>, error| {
            default.as_ref().map_or(Err(error), |value| self.converted(cell, value))
        };
        let value = match found[..] {
            _ if cell.declared.tests_existence => self.converted(
                cell,
                &Json::Number(if found.is_empty() { "0" } else { "1" }.into(), NumberType::AsSpelled),
            ),
            [] => {
                let text = format!("Missing value for JSON_TABLE column '{name}'");
                return fallback(&cell.on_empty, SqlError::new(codes::JSON_TABLE_MISSING, text));
            }
            [only] => self.converted(cell, only),
            _ if cell.declared.sql_type == SqlType::Json => return super::inspect::array_text(&found),
            _ => Err(not_scalar(name)),
        };
        value.or_else(|error| match error.code {
            codes::OUT_OF_SORT_MEMORY => Err(error),
            _ => fallback(&cell.on_error, error),
        })
    }

    fn converted(&self, cell: &Cell<'_>, value: &Json<'_>) -> Result<Datum, SqlError> {
        // A TIMESTAMP that is not stored stays a local time.
        let to = match cell.declared.sql_type {
            SqlType::Timestamp(digits) => SqlType::DateTime(digits),
            other => other,
        };
        let scalar = match value {
            Json::Null => return Ok(Datum::Null),
            _ if to == SqlType::Json => value.to_datum()?,
            Json::Number(digits, _) if !to.is_string() && !digits.contains(['e', 'E']) => {
                Datum::parse_exact(digits).or_else(|| value.scalar()).unwrap_or_default()
            }
            Json::Bool(_) | Json::Number(..) if to.is_string() => value.to_datum()?.untyped(),
            Json::Typed(text, ScalarType::Binary(_)) => Datum::Binary(binary_bytes(text).collect()),
            Json::Typed(text, ScalarType::DateTime | ScalarType::Timestamp)
                if to == SqlType::Date && !text.ends_with(" 00:00:00.000000") =>
            {
                let text = format!("Value is out of range for JSON_TABLE's column '{}'", cell.declared.name);
                return Err(SqlError::new(codes::JSON_TABLE_OUT_OF_RANGE, text));
            }
            _ => value.scalar().ok_or_else(|| not_scalar(&cell.declared.name))?,
        };
        self.meter.step(scalar.bytes() / 64)?;
        if to == SqlType::Json {
            return Ok(scalar);
        }
        let stored = stored_value(&scalar, &cell.column, to, self.rows.rows.len() + 1, self.strict)?;
        Ok(Datum::from_column(stored.borrowed(), cell.column.column_type, to))
    }
}

fn not_scalar(name: &str) -> SqlError {
    let text = format!("Can't store an array or an object in the scalar JSON_TABLE column '{name}'");
    SqlError::new(codes::JSON_TABLE_NOT_SCALAR, text)
}
