//! Turns the lines of a LOAD DATA file into rows.
//!
//! Each field, and then each assignment of SET, is converted to its column's type at once. Warnings and errors therefore come in
//! MySQL's order, and an assignment reads the values that the row has so far.

use twofold_expr::{
    charset::Charset,
    defaults::{clock_for, current_time},
    error::{SqlError, codes},
    expression::{
        Context, datum_type,
        json::stored_input,
        store::{implicit_value, stored_value},
        tree::Expr,
        variable::{UserValue, check_size},
    },
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::stored_program::TriggerEvent,
    row::{collation::Collation, value::Value},
};
use twofold_sql_syntax::{
    delimited::{Line, Reader},
    file_charset::{FileCharset, Flaw},
};

use crate::{
    table::rows,
    tree::{BoundTable, Load, Statement},
};

/// The rules by which a [`Load`] makes rows.
///
/// Its expressions read [`Row::slots`]: the table's columns, then the variables of the list, then the results of `invariants`.
#[derive(Clone, PartialEq, Debug)]
pub struct Loader {
    /// `None` is the character set of the session's database.
    pub(crate) charset: Option<FileCharset>,
    /// The slot of each field.
    pub(crate) fields: Vec<usize>,
    pub(crate) variables: Vec<Variable>,
    /// Whether SET has `:=`, which makes its expressions read the session's variables.
    pub(crate) assigns_variables: bool,
    /// The subqueries whose result is the same for all lines.
    pub invariants: Vec<Statement>,
    /// The queries of one value that run for each line. Their parameters are the slots.
    pub queries: Vec<Statement>,
    /// The SET clause.
    pub assignments: Vec<(usize, Assigned)>,
}

/// A user variable that receives a field.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Variable {
    /// In lower case, without `@`.
    pub name: String,
    pub usage: Usage,
    pub collation: Collation,
}

/// How SET reads a variable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Usage {
    None,
    /// It only copies it to binary columns.
    Bytes,
    Text,
}

/// The right side of an assignment.
#[derive(Clone, PartialEq, Debug)]
pub enum Assigned {
    /// DEFAULT.
    Default,
    /// An expression whose columns are the slots.
    Expr(Expr),
    /// A value that has subqueries or calls stored functions, by its position in [`Loader::queries`].
    Query(usize),
}

/// The row of one line.
#[derive(Clone, Debug)]
pub struct Row {
    /// See [`Loader`]. A TIMESTAMP is in local time.
    pub slots: Vec<Datum>,
    /// The value to insert into each column; `None` is its default.
    values: Vec<Option<Datum>>,
    number: usize,
    has_excess: bool,
}

/// One execution of a [`Loader`].
#[derive(Debug)]
pub struct Loading<'l> {
    load: &'l Load,
    charset: FileCharset,
    /// Whether that is `binary`.
    is_binary: bool,
    /// The time of the statement, in microseconds since 1970.
    now: i64,
    /// A row before its fields are read.
    blank: Row,
}

impl Loader {
    /// Whether a trigger or a stored function could notice that rows are inserted later than their lines are read.
    pub fn is_observable(&self) -> bool {
        !self.variables.is_empty() || !self.queries.is_empty()
    }

    /// Whether SET can read the variables of the list through the session.
    pub fn assigns_variables(&self) -> bool {
        self.assigns_variables
    }
}

impl<'l> Loading<'l> {
    /// Starts a statement at the time `now`, in a session whose database has this collation.
    pub fn new(load: &'l Load, of_database: Collation, now: i64, context: &Context<'_>) -> Loading<'l> {
        let loader = &load.loader;
        let (table, charset) =
            (&load.insert.table, loader.charset.unwrap_or_else(|| FileCharset::of_database(of_database)));
        let slots = vec![Datum::Null; table.columns.len() + loader.variables.len()];
        let blank = Row { slots, values: vec![None; table.columns.len()], number: 0, has_excess: false };
        let is_binary = charset.native() == Some(Charset::Binary);
        let mut loading = Loading { load, charset, is_binary, now, blank };
        for column in (0..table.columns.len()).filter(|&column| !table.columns[column].is_hidden) {
            let value = loading.default(column, context).unwrap_or_else(|_| {
                // Unlike INSERT, LOAD DATA gives such a column its implicit value without a warning.
                loading.blank.values[column] = loading.implicit(column, context).ok();
                loading.blank.values[column].clone().unwrap_or_default()
            });
            if !loader.assignments.is_empty() {
                loading.blank.slots[column] = value;
            }
        }
        loading
    }

    /// A reader of the file's lines.
    pub fn reader(&self, line_bytes_max: usize) -> Reader {
        Reader::new(self.load.format.clone(), self.load.loader.fields.len(), line_bytes_max)
            .with_charset(self.charset)
    }

    /// The SET clause.
    pub fn assignments(&self) -> &'l [(usize, Assigned)] {
        &self.load.loader.assignments
    }

    /// Supplies the result of the next of [`Loader::invariants`].
    pub fn add_invariant(&mut self, value: Datum) {
        self.blank.slots.push(value);
    }

    fn table(&self) -> &'l BoundTable {
        &self.load.insert.table
    }

    /// Reads the fields of line number `number`.
    ///
    /// # Errors
    /// 1300 for invalid UTF-8, 3140 for invalid JSON, and in a strict context whatever would be a warning.
    pub fn read(&self, line: Line, number: usize, context: &Context<'_>) -> Result<Row, SqlError> {
        let (table, mut fields) = (self.table(), line.fields.into_iter());
        let mut row = Row { number, has_excess: line.has_excess, ..self.blank.clone() };
        for &slot in &self.load.loader.fields {
            let Some(declared) = table.columns.get(slot) else {
                let variable = &self.load.loader.variables[slot - table.columns.len()];
                row.slots[slot] = match (fields.next().flatten(), variable.usage) {
                    (None, _) => Datum::Null,
                    (Some(bytes), Usage::Bytes) => Datum::Binary(bytes),
                    (Some(bytes), Usage::None) => Datum::Text(self.charset.decode(&bytes).0),
                    (Some(bytes), Usage::Text) => self.text(bytes, Some(&variable.name), number, context)?,
                };
                continue;
            };
            match fields.next() {
                None => self.set_missing(&mut row, slot, context)?,
                Some(_) if declared.is_generated() => {}
                Some(None) => self.set_null(&mut row, slot, context)?,
                Some(Some(bytes)) => {
                    let value = match declared.sql_type {
                        to if to.is_binary() || matches!(to, SqlType::Bit(_)) => Datum::Binary(bytes),
                        _ if self.is_binary => Datum::Binary(bytes),
                        // The conversion to any other type reports invalid bytes itself.
                        to => {
                            let name = to.is_text().then_some(&*table.schema.columns[slot].name);
                            self.text(bytes, name, number, context)?
                        }
                    };
                    let is_json = declared.sql_type == SqlType::Json && table.schema.has_normal_json();
                    let value = if is_json { stored_input(value) } else { value };
                    self.set(&mut row, slot, value, context)?;
                }
            }
        }
        Ok(row)
    }

    /// Carries out an assignment whose right side has this value; `None` is DEFAULT.
    ///
    /// # Errors
    /// In a strict context, whatever would be a warning.
    pub fn assign(
        &self,
        row: &mut Row,
        column: usize,
        value: Option<Datum>,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let error = match value {
            _ if self.table().columns[column].is_generated() => return Ok(()),
            Some(Datum::Null) if !self.takes_null(column) => self.null_error(column),
            Some(value) => return self.set(row, column, value, context),
            None => match self.default(column, context) {
                Ok(default) => {
                    // The INSERT gives an ENUM its first member only if it does not list the column.
                    let is_enum = matches!(self.table().sql_type(column), SqlType::Enum(_));
                    row.values[column] = (is_enum && !default.is_null()).then(|| default.clone());
                    row.slots[column] = default;
                    return Ok(());
                }
                Err(error) => error,
            },
        };
        context.warn(error.code, error.text)?;
        self.put(row, column, self.implicit(column, context)?);
        Ok(())
    }

    /// Gives the variables of the list to the session. One that exceeds the session's limit becomes NULL.
    pub fn publish_variables(&self, slots: &[Datum], context: &Context<'_>) {
        let Some(mut assigned) = context.variables.map(|assigned| assigned.borrow_mut()) else { return };
        for (variable, value) in self.load.loader.variables.iter().zip(&slots[self.table().columns.len()..]) {
            let fits = check_size(&assigned, &variable.name, value).is_ok();
            let value = if fits { value.clone() } else { Datum::Null };
            assigned.insert(variable.name.clone(), UserValue { value, collation: variable.collation });
        }
    }

    /// Takes the values of a complete row, for [`Load::batch`].
    ///
    /// # Errors
    /// In a strict context, 1262 if the line has too many fields.
    pub fn finish(&self, row: &mut Row, context: &Context<'_>) -> Result<Vec<Option<Expr>>, SqlError> {
        if row.has_excess {
            let text = format!(
                "Row {} was truncated; it contained more data than there were input columns",
                row.number
            );
            context.warn(codes::TOO_MANY_FIELDS, text)?;
        }
        let constant = |value: Datum| {
            let sql_type = datum_type(&value);
            Expr::Constant(value, sql_type)
        };
        Ok(self.load.insert.columns.iter().map(|&column| row.values[column].take().map(constant)).collect())
    }

    /// Decodes a field. Invalid bytes are reported for the column or variable `name`, if there is one.
    fn text(
        &self,
        bytes: Vec<u8>,
        name: Option<&str>,
        number: usize,
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        let (text, flaw) = self.charset.decode(&bytes);
        let Some(flaw) = flaw else { return Ok(Datum::Text(text)) };
        let (code, problem) = match (self.charset.native(), flaw) {
            (Some(Charset::Binary), _) => return Ok(Datum::Binary(bytes)),
            // The file is in another character set, and storing the valid part would lose the rest.
            (Some(charset @ (Charset::Utf8mb4 | Charset::Utf8mb3)), _) => {
                let text =
                    format!("Invalid {} character string: '{text:.64}' at row {number}", charset.name());
                return Err(SqlError::new(codes::NOT_UTF8, text));
            }
            (_, Flaw::Invalid(at)) => {
                let quoted = bytes[at..bytes.len().min(at + 6)].escape_ascii();
                (codes::WRONG_VALUE_FOR_COLUMN, format!("Incorrect string value: '{quoted}'"))
            }
            (_, Flaw::Cut) if context.ignore.get() => (codes::DATA_TRUNCATED, "Data truncated".to_owned()),
            (_, Flaw::Cut) => (codes::DATA_TOO_LONG, "Data too long".to_owned()),
        };
        let Some(name) = name else { return Ok(Datum::Binary(bytes)) };
        context.warn(code, format!("{problem} for column '{name}' at row {number}"))?;
        Ok(Datum::Text(text))
    }

    fn set(&self, row: &mut Row, column: usize, value: Datum, context: &Context<'_>) -> Result<(), SqlError> {
        if value.is_null() {
            self.put(row, column, value);
            return Ok(());
        }
        let (table, warnings) = (self.table(), context.warnings.borrow().count);
        let stored =
            stored_value(&value, table.schema.column(column), table.sql_type(column), row.number, context)?;
        self.put(row, column, self.datum(column, stored, context));
        // A local time can mean two instants, between which an offset in the original decides.
        if matches!(table.sql_type(column), SqlType::Timestamp(_))
            && context.warnings.borrow().count == warnings
        {
            row.values[column] = Some(value);
        }
        Ok(())
    }

    fn put(&self, row: &mut Row, column: usize, value: Datum) {
        if !self.load.loader.assignments.is_empty() {
            row.slots[column].assign(&value);
        }
        row.values[column] = Some(value);
    }

    /// A field that is `\N`.
    fn set_null(&self, row: &mut Row, column: usize, context: &Context<'_>) -> Result<(), SqlError> {
        let value = match self.clock(column, context) {
            Some(now) => now,
            None if self.takes_null(column) => Datum::Null,
            None => {
                if !self.load.loader.assignments.is_empty() {
                    context.warn(codes::NULL_VALUE, self.null_error(column).text)?;
                }
                let text = format!(
                    "Column set to default value; NULL supplied to NOT NULL column '{}' at row {}",
                    self.table().schema.columns[column].name,
                    row.number
                );
                context.warn(codes::NULL_FIELD, text)?;
                self.implicit(column, context)?
            }
        };
        self.put(row, column, value);
        Ok(())
    }

    /// A column for which the line has no field. As in MySQL, it does not get its default, unless that is NULL.
    fn set_missing(&self, row: &mut Row, column: usize, context: &Context<'_>) -> Result<(), SqlError> {
        context.warn(
            codes::TOO_FEW_FIELDS,
            format!("Row {} doesn't contain data for all columns", row.number),
        )?;
        let (declared, definition) = (self.table().columns[column], self.table().schema.column(column));
        let value = match self.clock(column, context) {
            _ if declared.is_generated() => return Ok(()),
            Some(now) => now,
            None if definition.nullable && matches!(definition.default, None | Some(Value::Null)) => {
                Datum::Null
            }
            None => self.implicit(column, context)?,
        };
        self.put(row, column, value);
        Ok(())
    }

    /// Whether the INSERT may get NULL for a column. An id is generated, and a trigger can still supply a value.
    fn takes_null(&self, column: usize) -> bool {
        let table = self.table();
        table.schema.columns[column].nullable
            || table.columns[column].auto_increment
            || table.triggers.has(TriggerEvent::Insert, false)
    }

    fn null_error(&self, column: usize) -> SqlError {
        let name = &self.table().schema.column(column).name;
        SqlError::new(codes::NULL_VALUE, format!("Column '{name}' cannot be null"))
    }

    /// The current time, if the column is a TIMESTAMP NOT NULL.
    fn clock(&self, column: usize, context: &Context<'_>) -> Option<Datum> {
        let sql_type = self.table().sql_type(column);
        (matches!(sql_type, SqlType::Timestamp(_)) && !self.table().schema.columns[column].nullable)
            .then(|| self.datum(column, current_time(self.now, sql_type), context))
    }

    /// A column's default as SET reads it. An id or the value of an expression does not exist yet.
    fn default(&self, column: usize, context: &Context<'_>) -> Result<Datum, SqlError> {
        let (table, declared) = (self.table(), self.table().columns[column]);
        match rows::default(table, column, clock_for(declared.sql_type, self.now, &context.time_zone)) {
            Ok(Some(value)) => Ok(self.datum(column, value, context)),
            Ok(None) => Ok(if declared.auto_increment { Datum::Int(0) } else { Datum::Null }),
            Err(error) if declared.is_set => Err(error),
            Err(error) => {
                table.schema.column(column).members().first().cloned().map(Datum::Text).ok_or(error)
            }
        }
    }

    fn implicit(&self, column: usize, context: &Context<'_>) -> Result<Datum, SqlError> {
        let value =
            implicit_value(self.table().schema.column(column), self.table().sql_type(column), context)?;
        Ok(self.datum(column, value, context))
    }

    fn datum(&self, column: usize, value: Value, context: &Context<'_>) -> Datum {
        let sql_type = self.table().sql_type(column);
        match Datum::from_column(value, self.table().schema.columns[column].column_type, sql_type) {
            Datum::DateTime(at) if matches!(sql_type, SqlType::Timestamp(_)) => {
                Datum::DateTime(context.time_zone.local(at))
            }
            other => other,
        }
    }
}
