//! Applies the column clauses of ALTER TABLE.
//!
//! As in MySQL, a clause names a column of the old table, and at most one clause can name each. AFTER names a column of the new table.

use twofold_expr::{
    collation,
    declared::Declared,
    error::{SqlError, codes},
    types::SqlType,
};
use twofold_proto::{
    catalog::{Column, Table, schema::ColumnType},
    row::{collation::Collation, value::Value},
};
use twofold_sql_accounts::name::check_name;
use twofold_sql_syntax::{
    alter::{Clause, Position},
    ast,
};

use super::{alter_keys::DraftKeys, column_def::Columns, index::cannot_drop};
use crate::{
    Binder, expressions::names::same_name, queries::select::check_width, table::rows, tree::BoundTable,
};

/// What a statement does to a column.
#[derive(Clone, Copy)]
enum Edit<'c> {
    None,
    Rename,
    SetDefault(Option<&'c ast::ColumnDefault>),
    Define(&'c ast::ColumnDef),
}

/// A column of the new table.
struct Draft<'c> {
    name: &'c str,
    /// Its position in the old table.
    origin: Option<u16>,
    edit: Edit<'c>,
}

/// The visible columns of the new table.
pub(super) struct DraftColumns<'c> {
    old: &'c BoundTable,
    list: Vec<Draft<'c>>,
}

/// A column of an existing table, as one of a table to be created.
pub(super) fn as_new(column: &Column) -> Column {
    Column { since: 1, initial: None, ..column.clone() }
}

/// CONVERT TO CHARACTER SET. As in MySQL, a TEXT column grows if it could not otherwise hold as many characters.
fn convert(column: &mut Column, collation: Collation) {
    let sql_type = SqlType::of(column);
    if !sql_type.is_text() || sql_type == SqlType::Json {
        return;
    }
    if let SqlType::Text(bytes) = sql_type {
        let width = |collation| u64::from(collation::charset(collation).char_bytes);
        let needed = u64::from(bytes) / width(column.collation) * width(collation);
        let size =
            [0xff, 0xffff, 0xff_ffff].into_iter().find(|size| u64::from(*size) >= needed.max(bytes.into()));
        let grown = SqlType::Text(size.unwrap_or(u32::MAX));
        column.declared_type = Declared::new(grown).declared_type(Vec::new());
        column.column_type = grown.column_type();
    }
    column.collation = collation;
}

impl<'c> DraftColumns<'c> {
    pub fn new(old: &'c BoundTable, clauses: &'c [Clause]) -> Result<DraftColumns<'c>, SqlError> {
        let draft = |(at, column): (usize, &'c Column)| Draft {
            name: &column.name,
            origin: Some(at as u16),
            edit: Edit::None,
        };
        let mut columns = DraftColumns { old, list: old.schema.shown_columns().map(draft).collect() };
        for clause in clauses {
            if let Clause::DropColumn(name) = clause {
                columns.list.remove(columns.untouched(name).ok_or_else(|| cannot_drop(name))?);
            }
        }
        clauses.iter().try_for_each(|clause| columns.edit(clause))?;
        clauses.iter().try_for_each(|clause| columns.place(clause))?;
        if columns.list.is_empty() {
            let text = "You can't delete all columns with ALTER TABLE; use DROP TABLE instead";
            return Err(SqlError::new(codes::ALL_COLUMNS_DROPPED, text));
        }
        Ok(columns)
    }

    fn unknown(&self, name: &str) -> SqlError {
        SqlError::new(codes::UNKNOWN_COLUMN, format!("Unknown column '{name}' in '{}'", self.old.name.table))
    }

    /// The position of the old column with this name, unless a clause has already named it.
    fn untouched(&self, name: &str) -> Option<usize> {
        self.list.iter().position(|draft| matches!(draft.edit, Edit::None) && same_name(draft.name, name))
    }

    fn edit(&mut self, clause: &'c Clause) -> Result<(), SqlError> {
        let (name, new_name, edit) = match clause {
            Clause::ChangeColumn(name, definition, _) => {
                (name, Some(&definition.name), Edit::Define(definition))
            }
            Clause::RenameColumn(name, new) => (name, Some(check_name(new).map(|()| new)?), Edit::Rename),
            Clause::SetDefault(name, default) => (name, None, Edit::SetDefault(default.as_deref())),
            _ => return Ok(()),
        };
        let at = self.untouched(name).ok_or_else(|| self.unknown(name))?;
        let draft = &mut self.list[at];
        (draft.name, draft.edit) = (new_name.map_or(draft.name, String::as_str), edit);
        Ok(())
    }

    /// Inserts an added column, or moves a changed one.
    fn place(&mut self, clause: &'c Clause) -> Result<(), SqlError> {
        let (draft, position) = match clause {
            Clause::AddColumn(definition, position) => {
                (Draft { name: &definition.name, origin: None, edit: Edit::Define(definition) }, position)
            }
            Clause::ChangeColumn(name, _, position @ Some(_)) => {
                let at = self.old.schema.column_index(name).and_then(|origin| self.successor(origin));
                (self.list.remove(at.ok_or_else(|| self.unknown(name))?), position)
            }
            _ => return Ok(()),
        };
        let at = match position {
            None => self.list.len(),
            Some(Position::First) => 0,
            Some(Position::After(name)) => {
                1 + self
                    .list
                    .iter()
                    .position(|other| same_name(other.name, name))
                    .ok_or_else(|| self.unknown(name))?
            }
        };
        self.list.insert(at, draft);
        check_width(self.list.len())
    }

    /// The new position of an old column; `None` if it is dropped.
    pub fn successor(&self, origin: u16) -> Option<usize> {
        self.list.iter().position(|draft| draft.origin == Some(origin))
    }

    /// The position of the added column that has the name of a dropped one. As in MySQL, it takes that one's place in indexes.
    pub fn namesake(&self, origin: u16) -> Option<usize> {
        let (name, is_dropped) = (&self.old.schema.column(origin).name, self.successor(origin).is_none());
        self.list.iter().position(|draft| is_dropped && draft.origin.is_none() && same_name(draft.name, name))
    }

    /// Whether an old column stays, and has the same name.
    pub fn keeps_name(&self, origin: u16) -> bool {
        let name = &self.old.schema.column(origin).name;
        self.successor(origin).is_some_and(|at| same_name(self.list[at].name, name))
    }

    /// Whether an old column gets a new definition.
    pub fn redefines(&self, origin: u16) -> bool {
        self.successor(origin).is_some_and(|at| matches!(self.list[at].edit, Edit::Define(_)))
    }

    /// Fails if a column is dropped or renamed while the expression of another still reads it.
    pub fn check_dependencies(&self, binder: &Binder<'_>, keys: &DraftKeys<'_>) -> Result<(), SqlError> {
        for (reader, expr) in binder.computed_columns(self.old, |_| true)? {
            let is_key_part = self.old.columns[reader].is_hidden;
            let edit = match is_key_part {
                true => keys.covers(reader as u16).then_some(Edit::None),
                false => self.successor(reader as u16).map(|at| self.list[at].edit),
            };
            let lost = rows::needed([&expr]).into_iter().find(|&read| !self.keeps_name(read));
            let (Some(Edit::None | Edit::Rename), Some(lost)) = (edit, lost) else { continue };
            let name = &self.old.schema.column(lost).name;
            if is_key_part {
                let text = format!(
                    "Column '{name}' has a functional index dependency and cannot be dropped or renamed."
                );
                return Err(SqlError::new(codes::NEEDED_BY_INDEX, text));
            }
            if self.old.columns[reader].is_generated() {
                let text = format!("Column '{name}' has a generated column dependency.");
                return Err(SqlError::new(codes::NEEDED_BY_GENERATED, text));
            }
            let text = format!(
                "Column '{name}' of table '{}' has a default value expression dependency and cannot be dropped or renamed.",
                self.old.name.table
            );
            return Err(SqlError::new(codes::NEEDED_BY_DEFAULT, text));
        }
        Ok(())
    }

    /// Appends the columns to `columns`. `converted` is the collation of CONVERT TO.
    pub fn bind(
        &self,
        binder: &Binder<'_>,
        converted: Option<Collation>,
        columns: &mut Columns,
    ) -> Result<(), SqlError> {
        for Draft { name, origin, edit } in &self.list {
            let mut column = match (edit, origin) {
                (Edit::Define(definition), _) => {
                    binder.define_column(definition, columns)?;
                    continue;
                }
                (_, Some(origin)) => {
                    Column { name: (*name).to_owned(), ..as_new(self.old.schema.column(*origin)) }
                }
                (_, None) => unreachable!("an added column has a definition"),
            };
            // Partitioning is declared again.
            column.is_spread = false;
            converted.into_iter().for_each(|collation| convert(&mut column, columns.variant_of(collation)));
            if let Edit::SetDefault(default) = edit {
                binder.set_default(&mut column, *default)?;
                // SQL treats the Boolean type of other frontends as TINYINT(1).
                if let Some(number) = column.default.as_ref().and_then(Value::as_integer)
                    && column.column_type == ColumnType::Bool
                {
                    column.default = Some(Value::Bool(number != 0));
                }
            }
            columns.adopt(column)?;
        }
        Ok(())
    }

    /// Completes the new table, and returns the position in the old table of each of its columns. `inherits` has positions of columns.
    pub fn finish(&self, new: &mut Table, inherits: &mut [u16]) -> Result<Vec<Option<u16>>, SqlError> {
        let says_null = |at: &u16| match self.list.get(usize::from(*at)) {
            Some(Draft { edit: Edit::Define(definition), .. }) => {
                definition.attributes.contains(&ast::Attribute::Null)
            }
            _ => false,
        };
        if new.declared_key().iter().any(says_null) {
            let text =
                "All parts of a PRIMARY KEY must be NOT NULL; if you need NULL in a key, use UNIQUE instead";
            return Err(SqlError::new(codes::NULLABLE_KEY, text));
        }
        let mut origins: Vec<Option<u16>> = self.list.iter().map(|draft| draft.origin).collect();
        let old = self.old.schema.table();
        let is_same =
            |old: &Column, new: &Column| old.is_hidden && old.key_expression() == new.key_expression();
        let hidden = new.columns[origins.len()..].iter();
        origins.extend(hidden.map(|new| Some(old.columns.iter().position(|old| is_same(old, new))? as u16)));
        // A hidden column keeps its position if possible, so that appended columns follow it and the rows can stay in place.
        let mut order: Vec<usize> = (0..self.list.len()).collect();
        let mut hidden: Vec<usize> = (self.list.len()..origins.len()).collect();
        hidden.sort_by_key(|&at| origins[at].unwrap_or(u16::MAX));
        for at in hidden {
            let kept_before = |own: u16| origins.iter().flatten().filter(|&&other| other < own).count();
            order.insert(order.len().min(origins[at].map_or(usize::MAX, kept_before)), at);
        }
        let mut moved = vec![0; order.len()];
        (0..).zip(&order).for_each(|(to, &from)| moved[from] = to);
        new.columns = order.iter().map(|&at| new.columns[at].clone()).collect();
        let keys = new.indexes.iter_mut().map(|index| &mut index.columns);
        let keys = keys.chain([&mut new.primary_key, &mut new.distribution_key]);
        keys.flatten().chain(inherits).for_each(|position| *position = moved[usize::from(*position)]);
        Ok(order.iter().map(|&at| origins[at]).collect())
    }
}

/// Whether the column's value in a new row is neither a constant nor the current time.
pub(super) fn is_derived(column: &Column) -> bool {
    let declared = Declared::of(column);
    declared.auto_increment || declared.is_hidden || declared.computed.is_some()
}
