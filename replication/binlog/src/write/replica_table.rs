//! A table's definition as a replica has it, and the statements that lead from one such definition to another.

use std::collections::BTreeMap;

use twofold_expr::{collation, types::SqlType, value::Datum};
use twofold_proto::{
    catalog::{CatalogTable, Column, DeclaredType, DefaultCollation, constraint::Constraints},
    row::{collation::Repertoire, value::Value},
    search::Method,
};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_bind::table_text::{ColumnText, Constraint, ConstraintText, KeyText, TableText};

use super::{
    Statement,
    definitions::alter_table,
    mariadb,
    words::{find, pieces, replace},
};
use crate::table::{literal, qualified};

/// The parts of SHOW CREATE TABLE, without what the replica lacks. Parts are equal if their texts are.
pub(super) struct ReplicaTable<'a> {
    pub name: TableName,
    entry: &'a CatalogTable,
    parts: TableText<'a>,
    is_mariadb: bool,
}

impl<'a> ReplicaTable<'a> {
    pub fn of(entry: &'a CatalogTable, is_mariadb: bool) -> ReplicaTable<'a> {
        let mut parts = TableText::new(entry, &entry.constraints);
        for column in &mut parts.columns {
            column.text = portable(column);
        }
        if is_mariadb {
            mariadb::adapt_table(entry, &mut parts, repertoire(entry));
        }
        parts.keys.retain(|key| !matches!(key.search_method(), Some(Method::Vector { .. })));
        ReplicaTable { name: TableName::from_catalog(&entry.name), entry, parts, is_mariadb }
    }

    pub fn creation(&self) -> Statement {
        let (name, body, options) = (qualified(&self.name), self.parts.body(), &self.parts.options);
        Statement::new(&self.name.database, format!("CREATE TABLE {name} (\n{body}\n) {options}"))
    }

    fn alteration(&self, clauses: &[String]) -> Option<Statement> {
        (!clauses.is_empty()).then(|| alter_table(&self.name, &clauses.join(", ")))
    }

    /// Removes from both the CHECK constraints that differ only in the table's name within their own. MySQL renames those with
    /// the table, and MariaDB keeps their names.
    pub fn omit_renamed_checks(&mut self, new: &mut ReplicaTable<'_>) {
        self.parts.constraints.retain(|constraint| {
            let Constraint::Check(check) = &constraint.def else { return true };
            let mut renamed = Constraints { checks: vec![check.clone()], ..Constraints::default() };
            renamed.rename_table(&self.entry.name, &new.entry.name);
            let renamed = &renamed.checks[0];
            let found = new.parts.constraints.iter().position(|other| match &other.def {
                Constraint::Check(other) => {
                    (&other.name, &other.text, other.state) == (&renamed.name, &check.text, check.state)
                }
                Constraint::ForeignKey(_) => false,
            });
            found.map(|at| new.parts.constraints.remove(at)).is_none()
        });
    }

    /// Whether both have the same columns and keys.
    pub fn has_layout_of(&self, other: &ReplicaTable<'_>) -> bool {
        fn texts<'p>(parts: &'p TableText<'_>) -> impl Iterator<Item = &'p String> {
            let columns = parts.columns.iter().map(|column| &column.text);
            columns.chain(parts.keys.iter().map(|key| &key.text))
        }
        texts(&self.parts).eq(texts(&other.parts))
    }

    fn has_key(&self, key: &KeyText<'_>) -> bool {
        self.parts.keys.iter().any(|own| own.text == key.text)
    }

    fn keys_missing_in(&self, other: &ReplicaTable<'_>) -> impl Iterator<Item = &KeyText<'a>> {
        self.parts.keys.iter().filter(|key| !other.has_key(key))
    }

    fn constraints_missing_in(&self, other: &ReplicaTable<'_>) -> impl Iterator<Item = &ConstraintText> {
        let others = &other.parts.constraints;
        self.parts.constraints.iter().filter(|own| others.iter().all(|other| other.text != own.text))
    }

    /// The statement that drops the constraints that `new` lacks.
    pub fn constraint_drops(&self, new: &ReplicaTable<'_>) -> Option<Statement> {
        let drop = |constraint: &ConstraintText| match &constraint.def {
            Constraint::ForeignKey(key) => format!("DROP FOREIGN KEY {}", quoted(&key.name)),
            // There it can be part of a column's definition, and goes only with that.
            Constraint::Check(check) if self.is_mariadb => {
                format!("DROP CONSTRAINT IF EXISTS {}", quoted(&check.name))
            }
            Constraint::Check(check) => format!("DROP CONSTRAINT {}", quoted(&check.name)),
        };
        self.alteration(&self.constraints_missing_in(new).map(drop).collect::<Vec<_>>())
    }

    /// The statements that add the constraints that `old` lacks.
    pub fn constraint_additions(&self, old: &ReplicaTable<'_>) -> Vec<Statement> {
        let added: Vec<&ConstraintText> = self.constraints_missing_in(old).collect();
        let foreign_keys = added.iter().filter_map(|constraint| match &constraint.def {
            Constraint::ForeignKey(key) => Some(key.columns.iter().map(String::as_str).collect()),
            Constraint::Check(_) => None,
        });
        let renames = kept_names(&self.parts.keys, &foreign_keys.collect::<Vec<_>>());
        let additions = added.iter().map(|constraint| format!("ADD {}", constraint.text)).collect();
        [renames, additions].iter().filter_map(|clauses| self.alteration(clauses)).collect()
    }

    /// The statements that change the columns, keys and options of `old`, which already has its new name. For each column that it
    /// keeps, `sources` has the old position.
    pub fn alterations(&self, old: &ReplicaTable<'_>, sources: &BTreeMap<u16, u16>) -> Vec<Statement> {
        let drop_key = |key: &KeyText<'_>| match key.index {
            None => "DROP PRIMARY KEY".to_owned(),
            Some(index) => format!("DROP KEY {}", quoted(&index.name)),
        };
        let mut clauses: Vec<String> = old.keys_missing_in(self).map(drop_key).collect();
        let [changes, later] = self.column_clauses(old, sources);
        clauses.extend(changes);
        let added: Vec<_> = self.keys_missing_in(old).map(column_names).collect();
        clauses.extend(kept_names(old.parts.keys.iter().filter(|key| self.has_key(key)), &added));
        // InnoDB builds only one FULLTEXT index in a statement.
        let mut full_text = Vec::new();
        for key in self.keys_missing_in(old) {
            let is_full_text = matches!(key.search_method(), Some(Method::Words(_)));
            let list = if is_full_text { &mut full_text } else { &mut clauses };
            list.push(format!("ADD {}", key.text));
        }
        clauses.extend(full_text.first().cloned());
        let TableText { options, has_comment, .. } = &self.parts;
        if old.parts.options != *options {
            clauses.push(format!("{options}{}", if *has_comment { "" } else { " COMMENT=''" }));
        }
        let statements = [&clauses[..], &later].into_iter().chain(full_text.chunks(1).skip(1));
        statements.filter_map(|clauses| self.alteration(clauses)).collect()
    }

    /// The clauses that drop, change and add columns, and those of a second statement that gives new columns their real defaults.
    fn column_clauses(&self, old: &ReplicaTable<'_>, sources: &BTreeMap<u16, u16>) -> [Vec<String>; 2] {
        let source = |column: &ColumnText<'_>| {
            let position = *sources.get(&column.position)?;
            old.parts.columns.iter().find(|old| old.position == position)
        };
        let kept: Vec<u16> = self.parts.columns.iter().filter_map(source).map(|old| old.position).collect();
        let dropped = old.parts.columns.iter().filter(|old| !kept.contains(&old.position));
        let mut clauses: Vec<String> =
            dropped.map(|old| format!("DROP COLUMN {}", quoted(&old.def.name))).collect();
        let (mut later, mut place) = (Vec::new(), "FIRST".to_owned());
        for column @ ColumnText { def, text, .. } in &self.parts.columns {
            match source(column) {
                Some(old) if old.text != *text || old.def.collation != def.collation || !kept.is_sorted() => {
                    clauses.push(format!("CHANGE COLUMN {} {text} {place}", quoted(&old.def.name)));
                }
                Some(_) => {}
                None => match with_initial_value(def, text) {
                    Some(fixed) => {
                        clauses.push(format!("ADD COLUMN {fixed} {place}"));
                        later.push(format!("MODIFY COLUMN {text}"));
                    }
                    None => clauses.push(format!("ADD COLUMN {text} {place}")),
                },
            }
            place = format!("AFTER {}", quoted(&def.name));
        }
        [clauses, later]
    }
}

/// The characters of a table's default character set.
fn repertoire(table: &CatalogTable) -> Repertoire {
    match &table.default_collation {
        Some(DefaultCollation::Named(name)) if let Ok(collation) = collation::by_name(name) => {
            collation.repertoire()
        }
        _ => Repertoire::Unicode,
    }
}

fn column_names<'t>(key: &KeyText<'t>) -> Vec<&'t str> {
    key.columns.iter().map(|column| &*column.name).collect()
}

/// The clauses that let keys survive new keys or foreign keys on the `added` lists of columns.
///
/// A replica drops an index that it created for a foreign key as soon as another begins with the same columns, and would then fail at
/// our DROP KEY. Renaming the index to its own name prevents that.
fn kept_names<'k>(keys: impl IntoIterator<Item = &'k KeyText<'k>>, added: &[Vec<&str>]) -> Vec<String> {
    let is_covered = |key: &&KeyText<'_>| added.iter().any(|columns| columns.starts_with(&column_names(key)));
    let indexes = keys.into_iter().filter(is_covered).filter_map(KeyText::plain_index);
    indexes.map(|index| format!("RENAME KEY {0} TO {0}", quoted(&index.name))).collect()
}

/// The line of a column with another default, in place of a literal or the current time.
fn with_default(line: &str, default: &str) -> String {
    const KEYWORD: &str = " DEFAULT ";
    let (start, end) = match find(line, KEYWORD) {
        Some(at) => {
            let value = pieces(&line[at + KEYWORD.len()..]).take_while(|piece| *piece != " ");
            (at, at + KEYWORD.len() + value.map(str::len).sum::<usize>())
        }
        None => (line.len(), line.len()),
    };
    format!("{}{KEYWORD}{default}{}", &line[..start], &line[end..])
}

/// SHOW CREATE TABLE rounds a FLOAT default, which existing rows get, and can print a type that MySQL 8 lacks.
fn portable(ColumnText { def, text, .. }: &ColumnText<'_>) -> String {
    match (&def.declared_type, &def.default) {
        (DeclaredType::Vector(dimensions), _) => {
            let bytes = 4 * u64::from(*dimensions);
            replace(text, &format!(" vector({dimensions})"), &format!(" varbinary({bytes})"))
        }
        (DeclaredType::Float(None, flags), Some(Value::Float(value)))
            if !flags.zerofill && find(text, &format!(" DEFAULT '{}'", *value as f32)).is_none() =>
        {
            with_default(text, &format!("{value:e}"))
        }
        _ => text.clone(),
    }
}

/// The line of a new column with the value that existing rows have got as its default, if a replica would give them another.
fn with_initial_value(column: &Column, line: &str) -> Option<String> {
    let (initial, sql_type) = (column.initial.as_ref()?, SqlType::of(column));
    let text = Datum::from_column(initial.borrowed(), column.column_type, sql_type).text();
    match sql_type {
        SqlType::Json if column.default.is_none() => {
            Some(with_default(line, &format!("({})", literal(&text))))
        }
        // A MariaDB replica without `explicit_defaults_for_timestamp` would take the current time.
        SqlType::Timestamp(_) if column.default.is_none() => Some(with_default(line, &literal(&text))),
        _ if column.default_now => Some(with_default(line, &literal(&text))),
        _ => None,
    }
}
