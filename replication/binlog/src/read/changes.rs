//! Merges the row changes of many transactions into few statements.
//!
//! Only the net change of each row is applied, with foreign keys unchecked: deletions first, so that a unique value can move
//! between rows. The log lacks the effects of cascades, so a change that starts one runs by itself, with foreign keys checked,
//! after the earlier changes of all tables that it can reach.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    rc::Rc,
};

use twofold_cluster_client::tables::Tables;
use twofold_expr::types::SqlType;
use twofold_sql_accounts::name::{TableName, quoted};

use super::rows::{Change, NULL, Row};
use crate::{
    Invalid,
    table::{STATEMENT_BYTES, STATEMENT_ROWS, Table},
};

/// A statement that applies changes.
#[derive(Clone, PartialEq, Debug)]
pub struct Write {
    /// Its text.
    pub sql: String,
    /// The value of `foreign_key_checks` that it needs.
    pub checks_foreign_keys: bool,
    /// The rows that it affects, unless the table differs from the source's.
    pub affected: RangeInclusive<u64>,
    /// The table.
    pub table: TableName,
}

/// A table, and its part in cascades.
#[derive(Debug)]
pub(super) struct Target {
    pub table: Table,
    /// Whether deleting a row can change other rows.
    cascades_deletes: bool,
    /// The columns whose change can.
    cascading_columns: BTreeSet<usize>,
    /// The tables that a cascade from it can change or check, including itself.
    reach: BTreeSet<TableName>,
    /// Whether a cascade can lead back to it, so that the order of its deletions matters.
    is_cyclic: bool,
}

impl Target {
    pub fn find(tables: &Tables, name: &TableName) -> Result<Target, Invalid> {
        let missing =
            |_| Invalid(format!("`{name}` does not exist here; create it after SET twofold_replica = ON"));
        let schema = tables.table(&name.catalog()).map_err(missing)?;
        let (table, children) = (Table::new(schema.table()), &schema.constraints().from_children);
        let cascading = children.iter().filter(|relation| relation.key.on_update.writes());
        let stored: BTreeSet<u16> = cascading
            .filter_map(|relation| relation.parent.as_ref())
            .flat_map(|key| key.columns.clone())
            .collect();
        let (mut descendants, mut reach, mut next) =
            (BTreeSet::new(), BTreeSet::from([name.clone()]), vec![schema]);
        while let Some(schema) = next.pop() {
            let constraints = schema.constraints();
            reach.extend(
                constraints.to_parents.iter().map(|relation| TableName::from_catalog(&relation.key.parent)),
            );
            for child in constraints.from_children.iter().map(|relation| &relation.child_name) {
                if descendants.insert(TableName::from_catalog(child)) {
                    next.extend(tables.table(child));
                }
            }
        }
        Ok(Target {
            cascades_deletes: children.iter().any(|relation| relation.key.on_delete.writes()),
            cascading_columns: (0..table.columns.len())
                .filter(|&at| stored.contains(&table.columns[at].stored))
                .collect(),
            is_cyclic: descendants.contains(name),
            reach: reach.into_iter().chain(descendants).collect(),
            table,
        })
    }

    fn cascades(&self, change: &Change) -> bool {
        match change {
            (Some(before), Some(after)) => differs(before, after, &self.cascading_columns),
            (before, _) => before.is_some() && self.cascades_deletes,
        }
    }
}

fn differs(before: &Row, after: &Row, columns: &BTreeSet<usize>) -> bool {
    columns.iter().any(|&at| before.literal(at) != after.literal(at))
}

fn key_of(table: &Table, row: &Row) -> String {
    let mut key = String::new();
    row.put(table.key.iter().copied(), &mut key);
    key
}

/// The changes of one table that have no statement yet.
struct Pending {
    target: Rc<Target>,
    /// By the literals of the key.
    keyed: BTreeMap<String, Change>,
    /// For a table without a key: by how much the number of equal rows changes.
    keyless: BTreeMap<Row, i64>,
}

impl Pending {
    fn add(&mut self, (before, after): Change) {
        let table = &self.target.table;
        if table.key.is_empty() {
            for (row, count) in before.map(|row| (row, -1)).into_iter().chain(after.map(|row| (row, 1))) {
                *self.keyless.entry(row).or_default() += count;
            }
            return;
        }
        if let Some(before) = before {
            self.keyed.entry(key_of(table, &before)).or_insert((Some(before), None)).1 = None;
        }
        if let Some(after) = after {
            let change = self.keyed.entry(key_of(table, &after)).or_default();
            change.1 = Some(after);
        }
    }

    fn write(self, out: &mut Vec<Write>) {
        let table = &self.target.table;
        let (mut deleted, mut replaced, mut inserted) = (Vec::new(), Vec::new(), Vec::new());
        for change in self.keyed.values() {
            match change {
                (Some(before), Some(after)) if !differs(before, after, &table.unique) => {
                    replaced.extend((before != after).then_some(after));
                }
                (before, after) => {
                    deleted.extend(before);
                    inserted.extend(after);
                }
            }
        }
        let mut writer = Writer { table, checks_foreign_keys: false, out };
        writer.delete(&deleted);
        for (row, &count) in &self.keyless {
            match count {
                ..0 => writer.delete_equal(row, count.unsigned_abs()),
                _ => inserted.extend((0..count).map(|_| row)),
            }
        }
        writer.replace(&replaced);
        writer.insert(&inserted);
    }
}

/// The changes that have not been applied.
#[derive(Default)]
pub(super) struct Changes {
    ready: Vec<Write>,
    /// These follow `ready`.
    pending: BTreeMap<TableName, Pending>,
    bytes: usize,
}

impl Changes {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the changes of one event.
    pub fn add(&mut self, target: &Rc<Target>, changes: Vec<Change>, checks_foreign_keys: bool) {
        let table = &target.table;
        self.bytes += changes
            .iter()
            .flat_map(|(before, after)| [before, after])
            .flatten()
            .map(Row::bytes)
            .sum::<usize>();
        let mut deleted = Vec::new();
        for change in changes {
            if !checks_foreign_keys || !target.cascades(&change) {
                let new =
                    || Pending { target: target.clone(), keyed: BTreeMap::new(), keyless: BTreeMap::new() };
                match self.pending.get_mut(&table.name) {
                    Some(pending) => pending.add(change),
                    None => self.pending.entry(table.name.clone()).or_insert_with(new).add(change),
                }
                continue;
            }
            for pending in target.reach.iter().filter_map(|name| self.pending.remove(name)) {
                pending.write(&mut self.ready);
            }
            let mut writer = Writer { table, checks_foreign_keys, out: &mut self.ready };
            match change {
                (Some(before), Some(after)) => writer.update(&before, &after),
                (Some(before), None) if target.is_cyclic || table.key.is_empty() => {
                    writer.delete_equal(&before, 1)
                }
                (before, _) => deleted.extend(before),
            }
        }
        Writer { table, checks_foreign_keys, out: &mut self.ready }
            .delete(&deleted.iter().collect::<Vec<_>>());
    }

    pub fn take(&mut self) -> Vec<Write> {
        let Changes { mut ready, pending, .. } = std::mem::take(self);
        pending.into_values().for_each(|pending| pending.write(&mut ready));
        ready
    }
}

struct Writer<'a> {
    table: &'a Table,
    checks_foreign_keys: bool,
    out: &'a mut Vec<Write>,
}

impl Writer<'_> {
    fn push(&mut self, sql: String, affected: RangeInclusive<u64>) {
        let table = self.table.name.clone();
        self.out.push(Write { sql, checks_foreign_keys: self.checks_foreign_keys, affected, table });
    }

    /// Lists these columns of the rows between `start` and `end`. Each row affects `each` rows.
    fn list(&mut self, [start, end]: [&str; 2], rows: &[&Row], columns: &[usize], each: RangeInclusive<u64>) {
        let mut rows = rows.iter().peekable();
        while rows.peek().is_some() {
            let (mut sql, mut count) = (start.to_owned(), 0);
            while sql.len() < STATEMENT_BYTES
                && count < STATEMENT_ROWS
                && let Some(row) = rows.next()
            {
                sql.push_str(if count > 0 { "," } else { "" });
                row.put(columns.iter().copied(), &mut sql);
                count += 1;
            }
            self.push(sql + end, count * each.start()..=count * each.end());
        }
    }

    fn put(&mut self, verb: &str, rows: &[&Row], each: RangeInclusive<u64>) {
        if !rows.is_empty() {
            let columns: Vec<usize> = self.table.writable().map(|(at, _)| at).collect();
            self.list([&self.table.insertion(verb), ""], rows, &columns, each);
        }
    }

    fn insert(&mut self, rows: &[&Row]) {
        self.put("INSERT", rows, 1..=1);
    }

    /// A row counts twice if it replaces a different one. Numbers and documents can be equal although their literals differ.
    fn replace(&mut self, rows: &[&Row]) {
        let is_ambiguous = |sql_type| matches!(sql_type, SqlType::Json | SqlType::Float | SqlType::Double);
        let least = if self.table.columns.iter().any(|column| is_ambiguous(column.sql_type)) { 1 } else { 2 };
        self.put("REPLACE", rows, least..=2);
    }

    fn delete(&mut self, rows: &[&Row]) {
        if !rows.is_empty() {
            let table = self.table;
            let names: Vec<String> = table.key.iter().map(|&at| quoted(&table.columns[at].name)).collect();
            self.list(
                [&format!("DELETE FROM {table} WHERE ({}) IN (", names.join(",")), ")"],
                rows,
                &table.key,
                1..=1,
            );
        }
    }

    fn delete_equal(&mut self, row: &Row, count: u64) {
        self.push(
            format!("DELETE FROM {} WHERE {} LIMIT {count}", self.table, self.condition(row)),
            count..=count,
        );
    }

    fn update(&mut self, before: &Row, after: &Row) {
        let assignment = |(at, column): (usize, &crate::table::Column)| {
            format!("{} = {}", quoted(&column.name), after.literal(at))
        };
        let assignments = self.table.writable().map(assignment).collect::<Vec<_>>().join(", ");
        self.push(
            format!("UPDATE {} SET {assignments} WHERE {} LIMIT 1", self.table, self.condition(before)),
            1..=1,
        );
    }

    /// Selects a row by its key, or else the rows that have exactly its values.
    fn condition(&self, row: &Row) -> String {
        let table = self.table;
        let equality = |at: usize| {
            let (name, value) = (quoted(&table.columns[at].name), row.literal(at));
            match table.columns[at].sql_type {
                _ if value == NULL => format!("{name} IS NULL"),
                // The value is text, so it has strings where the column can have dates.
                SqlType::Json => format!("CAST(CAST({name} AS CHAR) AS JSON) = CAST({value} AS JSON)"),
                SqlType::Char(_) | SqlType::Varchar(_) | SqlType::Text(_) if table.key.is_empty() => format!(
                    "{name} = {value} AND CAST(CONVERT({name} USING utf8mb4) AS BINARY) = CAST({value} AS BINARY)"
                ),
                _ => format!("{name} = {value}"),
            }
        };
        let columns = if table.key.is_empty() {
            table.writable().map(|(at, _)| at).collect()
        } else {
            table.key.clone()
        };
        columns.into_iter().map(equality).collect::<Vec<_>>().join(" AND ")
    }
}
