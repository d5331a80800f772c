//! LOAD DATA LOCAL INFILE, as an INSERT whose rows a [`Loader`] computes from the fields of each line.

use twofold_expr::{
    charset::Charset,
    collation::Derivation,
    error::{SqlError, codes},
    expression::{Context, Conversion, Level, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_sql_accounts::privilege::{Privilege, Privileges};
use twofold_sql_syntax::{
    delimited::{Format, Line},
    file_charset::FileCharset,
    load::LoadData,
    rows::PlainRows,
};

use super::write::{column, refuse_reading};
use crate::{
    Answer, Binder, constant,
    expressions::{names::Names, subquery::Frame},
    loader::{Assigned, Loader, Usage, Variable},
    table::rows,
    tree::{
        Apply, BoundTable, Conflict, From, Given, Insert, Made, NewRows, Output, Rows, Select, Source,
        Statement, What,
    },
};

/// The type of a field.
const TEXT: SqlType = SqlType::Text(u32::MAX);

/// LOAD DATA LOCAL INFILE.
#[derive(Clone, PartialEq, Debug)]
pub struct Load {
    /// The file's name on the client.
    pub file: String,
    /// How it is divided.
    pub format: Format,
    /// Its character set; `None` is that of the session's database.
    pub charset: Option<Charset>,
    /// For each field, whether it is read as bytes.
    pub is_binary: Vec<bool>,
    /// An INSERT of one row, whose values read the fields as columns. It has no row if the statement needs more than that.
    pub insert: Insert,
    /// The rules by which lines become rows.
    pub loader: Loader,
}

impl Load {
    /// The values to insert for line number `number`. A column without a field gets its default.
    ///
    /// # Errors
    /// 1300 for text that is not valid UTF-8, 1235 if [`Load::insert`] has no row, and those of the SET clause.
    pub fn row(
        &self,
        line: Line,
        number: usize,
        charset: Charset,
        context: &Context<'_>,
    ) -> Result<Vec<Option<Expr>>, SqlError> {
        let warn = |code, text| context.warnings.borrow_mut().push(Level::Warning, SqlError::new(code, text));
        if line.has_excess {
            warn(
                codes::TOO_MANY_FIELDS,
                format!("Row {number} was truncated; it contained more data than there were input columns"),
            );
        }
        for _ in line.fields.len()..self.is_binary.len() {
            warn(codes::TOO_FEW_FIELDS, format!("Row {number} doesn't contain data for all columns"));
        }
        let value = |(field, is_binary): (Option<Vec<u8>>, &bool)| match field {
            None => Ok(Datum::Null),
            Some(bytes) if *is_binary => Ok(Datum::Binary(bytes)),
            Some(bytes) => match (charset.decode(&bytes), charset) {
                (Some(text), _) => Ok(Datum::Text(text.into_owned())),
                // The file is in another character set, and storing the valid part would lose the rest.
                (None, Charset::Utf8mb4 | Charset::Utf8mb3) => {
                    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
                    let text =
                        format!("Invalid {} character string: '{valid:.64}' at row {number}", charset.name());
                    Err(SqlError::new(codes::NOT_UTF8, text))
                }
                (None, _) => Ok(Datum::Binary(bytes)),
            },
        };
        let mut fields =
            line.fields.into_iter().zip(&self.is_binary).map(value).collect::<Result<Vec<_>, _>>()?;
        let present = fields.len();
        fields.resize(self.is_binary.len(), Datum::Null);
        let NewRows::Rows(rows) = &self.insert.source else { return Ok(Vec::new()) };
        let evaluate = |expr: &Expr| expr.evaluate(&fields, context).map(|value| constant(&value));
        let is_present = |expr: &&Expr| !matches!(expr, Expr::Column(field, _) if *field >= present);
        let row = rows.first().ok_or_else(|| SqlError::not_supported("this form of LOAD DATA"))?;
        row.iter().map(|expr| expr.as_ref().filter(is_present).map(evaluate).transpose()).collect()
    }

    /// The statement that inserts these results of [`Load::row`].
    pub fn batch(&self, rows: Vec<Vec<Option<Expr>>>) -> Statement {
        Statement::Insert(Box::new(Insert { source: NewRows::Rows(rows), ..self.insert.clone() }))
    }
}

impl Binder<'_> {
    pub(crate) fn load(&self, load: &LoadData) -> Result<Statement, SqlError> {
        let name = self.table_name(&load.table)?;
        self.check_writable(&name)?;
        let needed = Privilege::Insert | Privileges::from(Privilege::Delete).when(load.replace);
        self.require(needed, &name)?;
        let table = self.inserted_table(&name, &[], needed)?;
        self.check_selected(&table, &load.partitions)?;
        let loader = self.bind_loader(load, &table)?;
        let is_required = |column: usize| {
            let is_enum = matches!(table.sql_type(column), SqlType::Enum(_)) && !table.columns[column].is_set;
            !is_enum && rows::default(&table, column, self.now).is_err()
        };
        let is_given = |column: &usize| {
            loader.fields.contains(column)
                || loader.assignments.iter().any(|(assigned, _)| assigned == column)
                || is_required(*column)
        };
        let columns: Vec<usize> = (0..table.columns.len()).filter(is_given).collect();
        let is_binary =
            |&slot: &usize| table.columns.get(slot).is_some_and(|column| column.sql_type.is_binary());
        let conflict = if load.replace { Conflict::Replace } else { Conflict::Ignore };
        let source = NewRows::Rows(Vec::from_iter(single_row(&loader, &columns)));
        let bound = Load {
            file: load.file.clone(),
            format: load.format.clone(),
            charset: loader.charset.and_then(FileCharset::native),
            is_binary: loader.fields.iter().map(is_binary).collect(),
            insert: Insert {
                replaceable: None,
                table,
                columns,
                source,
                more: PlainRows::default(),
                conflict,
                given: Vec::new(),
                ignores_updates: false,
                sets_expiry: false,
            },
            loader,
        };
        Ok(Statement::Load(Box::new(bound)))
    }

    fn bind_loader(&self, load: &LoadData, table: &BoundTable) -> Result<Loader, SqlError> {
        let (of_table, width) = (From::of_table(table.clone()), table.columns.len());
        let columns = Names::of(&of_table, "field list");
        crate::queries::select::check_width(load.targets.len())?;
        let mut loader = Loader {
            charset: load.charset.as_deref().map(FileCharset::from_name).transpose()?,
            fields: if load.targets.is_empty() {
                self.written_view_columns()
                    .unwrap_or_else(|| table.visible_columns().collect())
                    .into_iter()
                    .collect()
            } else {
                Vec::new()
            },
            variables: Vec::new(),
            assigns_variables: !self.parsed.assigned.is_empty(),
            invariants: Vec::new(),
            queries: Vec::new(),
            assignments: Vec::new(),
        };
        for target in &load.targets {
            let Some(name) = target.strip_prefix('@').map(str::to_lowercase) else {
                loader.fields.push(columns.column(&[], target)?);
                continue;
            };
            let known = loader.variables.iter().position(|variable| variable.name == name);
            loader.fields.push(width + known.unwrap_or(loader.variables.len()));
            if known.is_none() {
                let usage = if self.parsed.assigned.contains(&name) { Usage::Text } else { Usage::None };
                self.variable_types.borrow_mut().insert(name.clone(), (TEXT, self.session.collation()));
                loader.variables.push(Variable { name, usage, collation: self.session.collation() });
            }
        }

        let variables = loader.variables.iter().map(|variable| (format!("@{}", variable.name), TEXT));
        let made = Made { columns: variables.collect(), what: What::Supplied };
        let mut line = of_table.clone();
        line.sources.push(Source::new(table.alias.clone(), width, Rows::Made(made)));
        line.star.extend(width..line.width());
        for assignment in &load.assignments {
            let (column, frame) = (column(&columns, &assignment.column)?, Frame::default());
            frame.width.set(Some(line.width()));
            let names = Names { frame: Some(&frame), ..Names::of(&line, "field list") };
            let Some(value) = self.or_default(&assignment.value, &names)? else {
                loader.assignments.push((column, Assigned::Default));
                continue;
            };
            let value = self.assigned(value, table.sql_type(column), &names);
            let (given, applied) = (frame.given.take(), frame.applied.take());
            refuse_reading(table, &given, &applied)?;
            let is_copy = matches!(value, Expr::Column(..)) && table.sql_type(column).is_binary();
            for slot in rows::needed(applied.iter().flat_map(Apply::inputs).chain([&value])) {
                let variable =
                    usize::from(slot).checked_sub(width).and_then(|at| loader.variables.get_mut(at));
                if let Some(Variable { usage, .. }) = variable {
                    *usage =
                        (*usage).max(if is_copy && applied.is_empty() { Usage::Bytes } else { Usage::Text });
                }
            }
            let value = of_slots(value, given, applied, line.width(), &mut loader)?;
            loader.assignments.push((column, value));
        }
        Ok(loader)
    }
}

/// Restates a value that reads `width` columns and the answers of subqueries in terms of a [`Loader`]'s slots.
fn of_slots(
    value: Expr,
    given: Vec<Given>,
    applied: Vec<Apply>,
    width: usize,
    Loader { invariants, queries, .. }: &mut Loader,
) -> Result<Assigned, SqlError> {
    let is_set = |given: &Given| matches!(given, Given::Subquery(subquery) if subquery.answer == Answer::Set);
    let is_query = !applied.is_empty() || given.iter().any(is_set) || value.calls_stored();
    let mut slots =
        Slots { width, is_query, given: &given, invariants, applied: Vec::new(), answers: Vec::new() };
    for mut apply in applied {
        for input in apply.inputs_mut() {
            *input = slots.restate(std::mem::replace(input, Expr::NULL))?;
        }
        slots.answers.push(slots.applied.len());
        slots.applied.push(apply);
    }
    let value = slots.restate(value)?;
    Ok(match is_query {
        true => {
            queries.push(value_query(value, Vec::new(), slots.applied));
            Assigned::Query(queries.len() - 1)
        }
        false => Assigned::Expr(value),
    })
}

struct Slots<'s> {
    width: usize,
    /// Whether slots are read as parameters, instead of as columns.
    is_query: bool,
    given: &'s [Given],
    invariants: &'s mut Vec<Statement>,
    /// The subqueries that run for each line. An uncorrelated IN is one too, so that it looks up a value instead of reading all rows.
    applied: Vec<Apply>,
    /// The position there of each correlated subquery so far.
    answers: Vec<usize>,
}

impl Slots<'_> {
    fn slot(&self, slot: usize, of: SqlType) -> Expr {
        match self.is_query {
            true => Expr::Convert(Box::new(Expr::Parameter(slot)), Conversion::Declare(of)),
            false => Expr::Column(slot, of),
        }
    }

    fn restate(&mut self, expr: Expr) -> Result<Expr, SqlError> {
        Ok(match expr.map_children(&mut |child| self.restate(child))? {
            Expr::Column(at, of) if at < self.width => self.slot(at, of),
            Expr::Column(at, of) => Expr::Column(self.answers[at - self.width], of),
            Expr::Given(at, of) => {
                self.invariants.push(value_query(
                    Expr::Given(0, of),
                    vec![self.given[at].clone()],
                    Vec::new(),
                ));
                self.slot(self.width + self.invariants.len() - 1, of)
            }
            Expr::Among(quantified, at) if let Given::Subquery(subquery) = &self.given[at] => {
                self.applied.push(Apply { subquery: (**subquery).clone(), quantified: Some(*quantified) });
                Expr::Column(self.applied.len() - 1, SqlType::BIGINT)
            }
            other => other,
        })
    }
}

fn value_query(expr: Expr, given: Vec<Given>, applied: Vec<Apply>) -> Statement {
    let output = vec![Output { name: String::new(), expr, column: None, derivation: Derivation::LITERAL }];
    Statement::Select(Box::new(Select { given, applied, output, ..Select::of(From::default()) }))
}

/// The row of [`Load::insert`]; `None` unless every value follows from the fields alone.
fn single_row(loader: &Loader, columns: &[usize]) -> Option<Vec<Option<Expr>>> {
    if loader.charset.is_some_and(|charset| charset.native().is_none()) {
        return None;
    }
    let field =
        |slot: usize| Some(Expr::Column(loader.fields.iter().rposition(|field| *field == slot)?, TEXT));
    let mut row: Vec<Option<Expr>> = columns.iter().map(|&column| field(column)).collect();
    // A column has the value that it will store, and a variable the text of its field.
    let read = |slot: usize, of: SqlType| match field(slot).unwrap_or(Expr::NULL) {
        field if of.is_string() => field,
        field => Expr::Convert(Box::new(field), Conversion::Store(of)),
    };
    for (at, (column, value)) in loader.assignments.iter().enumerate() {
        let is_field = |slot: u16| {
            let slot = usize::from(slot);
            loader.fields.contains(&slot)
                && loader.assignments[..at].iter().all(|(earlier, _)| *earlier != slot)
        };
        row[columns.iter().position(|listed| listed == column)?] = match value {
            Assigned::Default => None,
            Assigned::Expr(value) if rows::needed([value]).into_iter().all(is_field) => {
                Some(value.with_columns(&read))
            }
            _ => return None,
        };
    }
    Some(row)
}
