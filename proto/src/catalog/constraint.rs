//! Foreign keys and CHECK constraints. See `docs/reference/constraints.md`.
//!
//! The catalog stores each table's [`Constraints`]. A foreign key names its tables and columns, so its parent can be missing, or be
//! replaced by another table. Every node [resolves](resolve) those names whenever it adopts a catalog.

use std::{collections::BTreeMap, sync::Arc};

use minicbor::{Decode, Encode};

use crate::{
    catalog::{Definitions, Index, Table},
    error::{Error, ErrorCode},
    ids::{IndexId, TableId},
    message::Catalog,
    operation::result::ResultRef,
    wire::{Malformed, Reader, Writer},
};

/// The most levels of rows that one write can change, counting its own row.
pub const CASCADE_DEPTH_MAX: usize = 15;
/// The most foreign keys of a table.
pub(crate) const FOREIGN_KEYS_MAX: usize = 256;
/// The most CHECK constraints of a table.
pub(crate) const CHECKS_MAX: usize = 1024;

/// The constraints that a table declares.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Constraints {
    /// Its CHECK constraints.
    #[n(0)]
    pub checks: Vec<Check>,
    /// The foreign keys of which it is the child.
    #[n(1)]
    pub foreign_keys: Vec<ForeignKey>,
    /// The indexes that were created for foreign keys. SQL drops one when another index can replace it.
    #[n(2)]
    pub implicit_indexes: Vec<String>,
}

/// A condition that must not be false for any row.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Check {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// The condition in SQL.
    #[n(1)]
    pub text: String,
    /// The condition as `twofold_expr::program::RowCheck` encodes it. It refers to columns by position and type.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub program: Vec<u8>,
    /// Whether it is enforced.
    #[n(3)]
    pub state: CheckState,
}

/// Writes are checked in every state but the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum CheckState {
    /// Declared NOT ENFORCED.
    #[n(0)]
    NotEnforced,
    /// New, and hidden until the existing rows are validated.
    #[n(1)]
    Adding,
    /// Shown as NOT ENFORCED until the existing rows are validated.
    #[n(2)]
    Enabling,
    /// It holds for all rows.
    #[n(3)]
    Enforced,
}

/// Columns whose values, unless one is NULL, must be a primary or unique key of a parent table.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ForeignKey {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// The child's columns.
    #[n(1)]
    pub columns: Vec<String>,
    /// The parent's name in the catalog.
    #[n(2)]
    pub parent: String,
    /// The parent's columns.
    #[n(3)]
    pub parent_columns: Vec<String>,
    /// What happens to the children of a deleted row.
    #[n(4)]
    pub on_delete: ReferentialAction,
    /// What happens to the children of a row whose key changes.
    #[n(5)]
    pub on_update: ReferentialAction,
    /// Whether it is new and the existing rows are not validated yet. It is then hidden, and every action restricts.
    #[n(6)]
    pub is_pending: bool,
}

/// What happens to child rows when their parent key disappears.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum ReferentialAction {
    /// The same as `Restrict`.
    #[default]
    #[n(0)]
    NoAction,
    /// The parent's write fails.
    #[n(1)]
    Restrict,
    /// They are deleted, or get the new key.
    #[n(2)]
    Cascade,
    /// Their columns become NULL.
    #[n(3)]
    SetNull,
    /// The same as `Restrict`, as in InnoDB.
    #[n(4)]
    SetDefault,
}

impl ReferentialAction {
    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            ReferentialAction::NoAction => "NO ACTION",
            ReferentialAction::Restrict => "RESTRICT",
            ReferentialAction::Cascade => "CASCADE",
            ReferentialAction::SetNull => "SET NULL",
            ReferentialAction::SetDefault => "SET DEFAULT",
        }
    }

    /// Whether it changes child rows.
    pub fn writes(self) -> bool {
        matches!(self, ReferentialAction::Cascade | ReferentialAction::SetNull)
    }
}

impl Constraints {
    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        *self == Constraints::default()
    }

    /// Follows a change of their table's catalog name. As in MySQL, names that look generated change with it.
    pub fn rename_table(&mut self, old: &str, new: &str) {
        let keys = self.foreign_keys.iter_mut().map(|key| (&mut key.name, "_ibfk_"));
        for (name, infix) in keys.chain(self.checks.iter_mut().map(|check| (&mut check.name, "_chk_"))) {
            if let Some(rest) = name.strip_prefix(split_name(old).1).filter(|rest| rest.starts_with(infix)) {
                *name = format!("{}{rest}", split_name(new).1);
            }
        }
    }

    /// Checks the limits, and that each foreign key has its columns and an index in `table`.
    ///
    /// # Errors
    /// [`ErrorCode::BadTable`].
    pub fn check_for(&self, table: &Table) -> Result<(), Error> {
        let fail =
            |what: String| Err(Error::new(ErrorCode::BadTable, format!("table `{}`: {what}", table.name)));
        if self.foreign_keys.len() > FOREIGN_KEYS_MAX || self.checks.len() > CHECKS_MAX {
            return fail(format!(
                "the limits are {FOREIGN_KEYS_MAX} foreign keys and {CHECKS_MAX} CHECK constraints"
            ));
        }
        for key in &self.foreign_keys {
            if key.columns.is_empty() || key.columns.len() != key.parent_columns.len() {
                return fail(format!(
                    "foreign key `{}` must have as many columns as it references",
                    key.name
                ));
            }
            if table.positions(&key.columns).and_then(|columns| table.child_index(&columns)).is_none() {
                return fail(format!(
                    "foreign key `{}` needs an index that begins with its columns",
                    key.name
                ));
            }
        }
        Ok(())
    }
}

/// The change of a table's constraints that accompanies a change of its definition.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Revision {
    /// The constraints that the table must still have.
    #[n(0)]
    pub old: Constraints,
    /// Their replacement, for the new columns and the table's old name.
    #[n(1)]
    pub new: Constraints,
    /// Old and new names of columns, which the foreign keys of other tables follow.
    #[n(2)]
    pub renamed_columns: Vec<(String, String)>,
}

/// Replaces those of the names that are old names of renamed columns.
pub fn rename_columns(names: &mut [String], renamed: &[(String, String)]) {
    for name in names {
        if let Some((_, new)) = renamed.iter().find(|(old, _)| old.to_lowercase() == name.to_lowercase()) {
            name.clone_from(new);
        }
    }
}

/// The database and the table of a name in the catalog.
pub fn split_name(name: &str) -> (&str, &str) {
    name.split_once('.').unwrap_or(("twofold", name))
}

fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

impl ForeignKey {
    /// Its clause in the definition of the table with the catalog name `child`.
    pub fn definition(&self, child: &str) -> String {
        let list = |names: &[String]| names.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", ");
        let (database, table) = split_name(&self.parent);
        let qualifier = if database == split_name(child).0 { String::new() } else { quoted(database) + "." };
        let mut text = format!(
            "CONSTRAINT {} FOREIGN KEY ({}) REFERENCES {qualifier}{} ({})",
            quoted(&self.name),
            list(&self.columns),
            quoted(table),
            list(&self.parent_columns)
        );
        for (event, action) in [("DELETE", self.on_delete), ("UPDATE", self.on_update)] {
            if action != ReferentialAction::NoAction {
                text += &format!(" ON {event} {}", action.name());
            }
        }
        text
    }

    /// The error for a row that violates it. `code` is [`ErrorCode::NoParentRow`] or [`ErrorCode::RowIsReferenced`].
    pub fn violation(&self, child: &str, code: ErrorCode) -> Error {
        let (database, table) = split_name(child);
        let (database, table, definition) = (quoted(database), quoted(table), self.definition(child));
        Error::new(code, format!("a foreign key constraint fails ({database}.{table}, {definition})"))
    }
}

impl Check {
    /// The error for a row that violates it.
    pub fn violation(&self) -> Error {
        Error::new(ErrorCode::CheckViolated, format!("check constraint '{}' is violated", self.name))
    }
}

impl Table {
    /// The positions of these columns; `None` if one does not exist.
    pub fn positions(&self, names: &[String]) -> Option<Vec<u16>> {
        names.iter().map(|name| self.column_index(name)).collect()
    }

    /// Whether an index can find the rows that have given values in these columns.
    pub fn supports(&self, index: &Index, columns: &[u16]) -> bool {
        self.key_columns(index).starts_with(columns)
            && index.search_method().is_none()
            && index.parts.iter().take(columns.len()).all(|part| part.prefix.is_none())
    }

    /// The index that finds the child rows of a foreign key with these columns.
    pub fn child_index(&self, columns: &[u16]) -> Option<&Index> {
        self.indexes.iter().find(|index| index.is_public() && self.supports(index, columns))
    }

    /// The primary or unique key that has exactly these columns.
    pub fn parent_key(&self, columns: Vec<u16>) -> Option<ParentKey> {
        let is_match = |index: &&Index| {
            index.is_unique() && index.is_public() && index.columns == columns && !index.has_prefix()
        };
        let index = match self.primary_key == columns {
            true => None,
            false => Some(self.indexes.iter().find(is_match)?.clone()),
        };
        Some(ParentKey { table: self.id, columns, index })
    }
}

/// A foreign key whose names are resolved.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Relation {
    /// Its definition.
    pub key: ForeignKey,
    /// The child table.
    pub child: TableId,
    /// That table's name.
    pub child_name: String,
    /// The child's columns.
    pub columns: Vec<u16>,
    /// The child's index that begins with them.
    pub index: Option<IndexId>,
    /// `None` if the parent table or its key does not exist. Then no child row has a parent.
    pub parent: Option<ParentKey>,
}

/// The key that a foreign key references.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ParentKey {
    /// The parent table.
    pub table: TableId,
    /// The key's columns.
    pub columns: Vec<u16>,
    /// The unique index; `None` for the primary key.
    pub index: Option<Index>,
}

impl Relation {
    /// Resolves a foreign key of `child`; `None` if that lacks one of its columns.
    pub fn resolve(key: &ForeignKey, child: &Table, parent: Option<&Table>) -> Option<Relation> {
        let columns = child.positions(&key.columns)?;
        let parent = parent.and_then(|parent| {
            let referenced = parent.positions(&key.parent_columns)?;
            let is_comparable =
                |(own, other): (&u16, &u16)| child.column(*own).is_comparable_to(parent.column(*other));
            columns.iter().zip(&referenced).all(is_comparable).then(|| parent.parent_key(referenced))?
        });
        let index = child.child_index(&columns).map(|index| index.id);
        Some(Relation {
            key: key.clone(),
            child: child.id,
            child_name: child.name.clone(),
            columns,
            index,
            parent,
        })
    }

    /// The action that is taken when a parent row is deleted, or else when its key changes.
    pub fn action(&self, is_delete: bool) -> ReferentialAction {
        match is_delete {
            _ if self.key.is_pending => ReferentialAction::Restrict,
            true => self.key.on_delete,
            // InnoDB does not cascade an update to the table in which it began.
            false if self.key.parent == self.child_name => ReferentialAction::Restrict,
            false => self.key.on_update,
        }
    }

    /// See [`ForeignKey::violation`].
    pub fn violation(&self, code: ErrorCode) -> Error {
        self.key.violation(&self.child_name, code)
    }
}

/// All constraints that concern a table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableConstraints {
    /// Those that it declares.
    pub declared: Constraints,
    /// The foreign keys of which it is the child.
    pub to_parents: Vec<Arc<Relation>>,
    /// The foreign keys of which it is the parent.
    pub from_children: Vec<Arc<Relation>>,
}

impl TableConstraints {
    /// Those of a table without constraints.
    pub const NONE: &TableConstraints = &TableConstraints {
        declared: Constraints { checks: Vec::new(), foreign_keys: Vec::new(), implicit_indexes: Vec::new() },
        to_parents: Vec::new(),
        from_children: Vec::new(),
    };

    /// Whether the table is the child or the parent of a foreign key.
    pub fn has_relations(&self) -> bool {
        !self.to_parents.is_empty() || self.is_referenced()
    }

    /// Whether the table is the parent of a foreign key.
    pub fn is_referenced(&self) -> bool {
        !self.from_children.is_empty()
    }

    /// Whether a foreign key references this column.
    pub fn is_referenced_column(&self, column: u16) -> bool {
        let mut keys = self.from_children.iter().flat_map(|relation| &relation.parent);
        keys.any(|key| key.columns.contains(&column))
    }

    /// Whether a constraint can make a write to the table fail.
    pub fn restrict_writes(&self) -> bool {
        self.has_relations()
            || self.declared.checks.iter().any(|check| check.state != CheckState::NotEnforced)
    }

    /// Whether a foreign key would be left without an index if `table` lost this one.
    pub fn depend_on(&self, table: &Table, index: &Index) -> bool {
        let mut rest = table.clone();
        rest.indexes.retain(|other| other.name != index.name);
        let mut keys = self.from_children.iter().flat_map(|relation| &relation.parent);
        keys.any(|key| rest.parent_key(key.columns.clone()).is_none())
            || self.to_parents.iter().any(|relation| rest.child_index(&relation.columns).is_none())
    }
}

/// The constraints of each table that has any, or is referenced by any.
pub fn resolve(catalog: &Catalog) -> BTreeMap<TableId, Arc<TableConstraints>> {
    let catalog = Definitions::from(catalog);
    catalog.tables().filter_map(|table| Some((table.id, catalog.resolved_constraints(table)?))).collect()
}

/// A row that a referential action has written.
///
/// A list of these follows the result of the operation that caused them, unless its statement commits. A client needs it to merge its
/// transaction's writes into scans. Each is a u32 table and a key with a u16 length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CascadedRow<'a> {
    /// The table.
    pub table: TableId,
    /// The key; `None` stands for rows of the table that did not fit the list.
    pub key: Option<&'a [u8]>,
}

impl<'a> CascadedRow<'a> {
    /// The length that stands for no key.
    const UNLISTED: u16 = u16::MAX;

    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.table.0);
        out.put_u16(self.key.map_or(Self::UNLISTED, |key| key.len() as u16));
        out.put(self.key.unwrap_or_default());
    }

    /// The encoded list that follows a result.
    pub fn list(result: &[u8]) -> &[u8] {
        let mut reader = Reader::new(result, "result");
        ResultRef::parse(&mut reader).map_or(&[], |_| reader.rest())
    }

    /// The rows that follow a result.
    pub fn all(result: &'a [u8]) -> impl Iterator<Item = CascadedRow<'a>> {
        let mut reader = Reader::new(CascadedRow::list(result), "cascaded rows");
        std::iter::from_fn(move || CascadedRow::parse(&mut reader).ok())
    }

    fn parse(reader: &mut Reader<'a>) -> Result<CascadedRow<'a>, Malformed> {
        let (table, length) = (TableId(reader.u32()?), reader.u16()?);
        let key = (length != Self::UNLISTED).then(|| reader.bytes(length.into())).transpose()?;
        Ok(CascadedRow { table, key })
    }
}
