//! Renders a change of the catalog as the statements that make the same change in MySQL.

use std::collections::{BTreeMap, BTreeSet};

use twofold_expr::{collator, types::SqlType, value::Datum};
use twofold_proto::{
    catalog::{CatalogTable, ColumnDef, DeclaredType, DefaultCollation},
    collation::Repertoire,
    constraint::split_name,
    ids::TableId,
    message::Catalog,
    value::Value,
    way_back::{WayBack, WayBacks},
};
use twofold_sql::{
    bind::{TableName, create_statement},
    parse::text::quoted,
};

use super::{
    Audience, Statement, mariadb,
    objects::Objects,
    partitions::{self, Replicated},
    rows::has_generated_key,
    words::{find, pieces, replace},
};
use crate::table::{literal, qualified};

const SEPARATOR: &str = ",\n  ";

/// The server for which statements are written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Replica<'a> {
    /// MySQL, with all databases.
    Ordinary,
    /// One of the old servers.
    Old(&'a WayBack, &'a WayBacks),
}

impl Replica<'_> {
    pub fn has(self, database: &str) -> bool {
        match self {
            Replica::Ordinary => true,
            Replica::Old(own, all) => all.carrier(database) == Some(own),
        }
    }

    fn is_mariadb(self) -> bool {
        matches!(self, Replica::Old(own, _) if own.is_mariadb)
    }

    fn adapted(self, mut statements: Vec<Statement>) -> Vec<Statement> {
        statements.retain(|statement| self.has(&statement.database));
        if self.is_mariadb() { statements.into_iter().map(mariadb::statement).collect() } else { statements }
    }
}

/// Renders one change for all kinds of readers. They share its statements unless an old server needs others.
fn for_all(
    way_backs: &WayBacks,
    render: impl Fn(Replica<'_>) -> Vec<Statement>,
) -> Vec<(Audience, Statement)> {
    let ordinary = render(Replica::Ordinary);
    let (mut own, mut is_shared) = (Vec::new(), true);
    for replica in way_backs.0.iter().map(|way_back| Replica::Old(way_back, way_backs)) {
        let statements = replica.adapted(render(replica));
        is_shared &= ordinary.iter().filter(|statement| replica.has(&statement.database)).eq(&statements);
        own.extend(statements.into_iter().map(|statement| (Audience::WayBack, statement)));
    }
    let audience = if is_shared { Audience::All } else { Audience::Others };
    ordinary
        .into_iter()
        .map(|statement| (audience, statement))
        .chain(own.into_iter().filter(|_| !is_shared))
        .collect()
}

/// The names of the tables that foreign keys reference.
pub fn parents(catalog: &Catalog) -> BTreeSet<String> {
    let shown = catalog
        .constraints
        .iter()
        .filter(|(id, _)| catalog.table_by_id(**id).is_some_and(|table| !table.purpose().is_hidden()));
    shown.flat_map(|(_, constraints)| &constraints.foreign_keys).map(|key| key.parent.clone()).collect()
}

/// Whether a table is the child or one of these parents of a foreign key.
pub fn has_foreign_keys(entry: &CatalogTable, parents: &BTreeSet<String>) -> bool {
    !entry.constraints.foreign_keys.is_empty() || parents.contains(&entry.name)
}

/// What the statements for a change must know about the catalog before it.
#[derive(Debug)]
pub struct Before {
    objects: Objects,
    databases: BTreeSet<String>,
    /// See [`parents`].
    pub parents: BTreeSet<String>,
}

impl Before {
    /// Takes that from a catalog.
    pub fn new(catalog: &Catalog) -> Before {
        let databases = catalog.tables.iter().map(|table| split_name(&table.name).0);
        // It exists here without having been created.
        let databases = databases.filter(|name| *name != "twofold").map(String::from).collect();
        Before { objects: Objects::of(catalog), databases, parents: parents(catalog) }
    }

    /// The statements that lead to a catalog: those that precede the rows of its new tables, and those that follow them.
    pub fn statements(&self, changes: &[TableChange], catalog: &Catalog) -> [Vec<(Audience, Statement)>; 2] {
        let created = changes.iter().filter_map(|change| match change {
            TableChange::Created(entry) => Some(&*entry.name),
            _ => None,
        });
        let (created, way_backs, parents): (Vec<_>, _, _) =
            (created.collect(), WayBacks::of(catalog), parents(catalog));
        let first = for_all(&way_backs, |replica| {
            let [dropped, _] = self.objects.changes(catalog, &created, replica);
            [dropped, of_tables(changes, self, &parents, replica)].concat()
        });
        let last = for_all(&way_backs, |replica| {
            let [_, created] = self.objects.changes(catalog, &created, replica);
            created
        });
        [first, last]
    }
}

/// What has become of a table that users see.
#[derive(Debug)]
pub enum TableChange {
    /// It is new, and empty so far.
    Created(CatalogTable),
    /// It is gone.
    Dropped(CatalogTable),
    /// It has lost all rows.
    Truncated(CatalogTable),
    /// It keeps its rows.
    Altered {
        /// The former definition.
        old: Box<CatalogTable>,
        /// The present one.
        new: Box<CatalogTable>,
        /// For each column of `new` that `old` had, its position there.
        sources: BTreeMap<u16, u16>,
    },
}

/// The parts of SHOW CREATE TABLE, without the clauses that only Twofold has.
struct Shown<'a> {
    name: TableName,
    columns: Vec<(u16, &'a ColumnDef, String)>,
    keys: Vec<String>,
    constraints: Vec<String>,
    options: String,
}

impl<'a> Shown<'a> {
    fn of(entry: &'a CatalogTable, replica: Replica<'_>) -> Shown<'a> {
        let text = create_statement("", entry, None, &entry.constraints);
        let (body, options) =
            text.split_once("(\n  ").and_then(|(_, rest)| rest.rsplit_once("\n) ")).unwrap_or_default();
        let mut lines = body.split(SEPARATOR).map(String::from);
        let columns = entry
            .shown_columns()
            .zip(lines.by_ref())
            .map(|((at, column), line)| (at as u16, column, portable(column, line)));
        let mut columns: Vec<_> = columns.collect();
        let (mut constraints, mut keys): (Vec<_>, Vec<_>) =
            lines.partition(|line| line.starts_with("CONSTRAINT"));
        if replica.is_mariadb() {
            let repertoire = match &entry.default_collation {
                Some(DefaultCollation::Named(name)) if let Ok(collator) = collator::by_name(name) => {
                    collator.repertoire()
                }
                _ => Repertoire::Unicode,
            };
            let lines: Vec<String> = columns.iter().map(|(.., line)| line.clone()).collect();
            for (at, _, line) in &mut columns {
                let is_stored = find(line, " STORED").is_some()
                    || keys.iter().any(|key| key.contains(first_name(line).0));
                let is_plain =
                    entry.declared_key().contains(at) || is_stored && mariadb::depends_on_mode(line, &lines);
                *line = mariadb::column(line, is_plain, repertoire);
            }
            keys = keys.iter().filter_map(|line| mariadb::key(line)).collect();
            constraints =
                constraints.iter().filter_map(|line| mariadb::constraint(line, repertoire)).collect();
        }
        keys.retain(|line| !line.starts_with("VECTOR"));
        let options = options
            .split("\n/*!")
            .next()
            .and_then(|rest| rest.split("\nPARTITION BY").next())
            .unwrap_or_default();
        Shown {
            name: TableName::from_catalog(&entry.name),
            columns,
            keys,
            constraints,
            options: options.find("DEFAULT CHARSET").map_or("", |at| &options[at..]).into(),
        }
    }

    fn creation(&self) -> Statement {
        let columns = self.columns.iter().map(|(.., line)| line);
        let lines: Vec<&str> =
            columns.chain(&self.keys).chain(&self.constraints).map(String::as_str).collect();
        let text = format!(
            "CREATE TABLE {} (\n  {}\n) {}",
            qualified(&self.name),
            lines.join(SEPARATOR),
            self.options
        );
        Statement::new(&self.name.database, text)
    }

    fn alteration(&self, clauses: &[String]) -> Option<Statement> {
        (!clauses.is_empty()).then(|| alter_table(&self.name, &clauses.join(", ")))
    }

    /// Removes from both the CHECK constraints that differ only in the table's name within their own. MySQL renames those with
    /// the table, and MariaDB keeps their names.
    fn omit_renamed_checks(&mut self, new: &mut Shown<'_>) {
        let prefix = |name: &TableName| format!("CONSTRAINT `{}_chk_", name.table.replace('`', "``"));
        let (old_prefix, new_prefix) = (prefix(&self.name), prefix(&new.name));
        self.constraints.retain(|line| {
            let renamed = line.strip_prefix(&old_prefix).map(|rest| format!("{new_prefix}{rest}"));
            let found = new.constraints.iter().position(|other| Some(other) == renamed.as_ref());
            found.map(|at| new.constraints.remove(at)).is_none()
        });
    }

    fn has_layout_of(&self, other: &Shown<'_>) -> bool {
        self.keys == other.keys
            && self.columns.iter().map(|(.., line)| line).eq(other.columns.iter().map(|(.., line)| line))
    }
}

/// The statement with these clauses.
pub fn alter_table(name: &TableName, clauses: &str) -> Statement {
    Statement::new(&name.database, format!("ALTER TABLE {} {clauses}", qualified(name)))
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

/// The line of SHOW CREATE TABLE rounds a FLOAT default, which existing rows get, and can have a type that MySQL 8 lacks.
fn portable(column: &ColumnDef, line: String) -> String {
    match (&column.default, column.vector_dimensions()) {
        (_, Some(dimensions)) => replace(
            &line,
            &format!(" vector({dimensions})"),
            &format!(" varbinary({})", 4 * dimensions as u64),
        ),
        (Some(Value::Float(value)), _) if matches!(column.declared_type, DeclaredType::Float(None, flags) if !flags.zerofill) =>
        {
            let shortest = (*value as f32).to_string();
            if line.contains(&format!("'{shortest}'")) {
                line
            } else {
                with_default(&line, &format!("{value:e}"))
            }
        }
        _ => line,
    }
}

/// The first quoted name in a line, and the rest of the line.
fn first_name(line: &str) -> (&str, &str) {
    let rest = &line[line.find('`').unwrap_or(0)..];
    let ends = rest.match_indices('`').map(|(at, _)| at + 1).skip(1).step_by(2);
    rest.split_at({ ends }.find(|&end| !rest[end..].starts_with('`')).unwrap_or(rest.len()))
}

/// Whether the first key begins with the columns of the second.
fn covers(key: &str, other: &str) -> bool {
    let columns = |line: &str| line.split_once(" (`").map(|(_, rest)| rest.trim_end_matches(')').to_owned());
    columns(key).zip(columns(other)).is_some_and(|(all, first)| all.starts_with(&first))
}

fn missing<'a>(lines: &'a [String], others: &'a [String]) -> impl Iterator<Item = &'a String> {
    lines.iter().filter(|line| !others.contains(line))
}

/// The statements that change the columns, keys and options of a table that has its new name.
fn alterations(old: &Shown<'_>, new: &Shown<'_>, sources: &BTreeMap<u16, u16>) -> Vec<Statement> {
    let source = |at: u16| old.columns.iter().find(|(old, ..)| Some(old) == sources.get(&at));
    let kept: Vec<u16> = new.columns.iter().filter_map(|(at, ..)| Some(source(*at)?.0)).collect();
    let drop_key = |key: &String| match key.starts_with("PRIMARY") {
        true => "DROP PRIMARY KEY".to_owned(),
        false => format!("DROP KEY {}", first_name(key).0),
    };
    let mut clauses: Vec<String> = missing(&old.keys, &new.keys).map(drop_key).collect();
    let dropped = old.columns.iter().filter(|(at, ..)| !kept.contains(at));
    clauses.extend(dropped.map(|(_, column, _)| format!("DROP COLUMN {}", quoted(&column.name))));
    let (mut later, mut place) = (Vec::new(), "FIRST".to_owned());
    for (at, column, line) in &new.columns {
        match source(*at) {
            Some((_, before, old_line))
                if old_line != line || before.collator != column.collator || !kept.is_sorted() =>
            {
                clauses.push(format!("CHANGE COLUMN {} {line} {place}", quoted(&before.name)));
            }
            Some(_) => {}
            None => match with_initial_value(column, line) {
                Some(fixed) => {
                    clauses.push(format!("ADD COLUMN {fixed} {place}"));
                    later.push(format!("MODIFY COLUMN {line}"));
                }
                None => clauses.push(format!("ADD COLUMN {line} {place}")),
            },
        }
        place = format!("AFTER {}", quoted(&column.name));
    }
    // MySQL would drop an index that it created for a foreign key, and then fail at our DROP KEY. A rename prevents that.
    let is_covered = |key: &&String| missing(&new.keys, &old.keys).any(|added| covers(added, key));
    let covered =
        old.keys.iter().filter(|key| key.starts_with("KEY") && new.keys.contains(key)).filter(is_covered);
    clauses.extend(covered.map(|key| format!("RENAME KEY {0} TO {0}", first_name(key).0)));
    // InnoDB builds only one FULLTEXT index in a statement.
    let (searched, plain): (Vec<_>, Vec<_>) = missing(&new.keys, &old.keys)
        .map(|key| format!("ADD {key}"))
        .partition(|clause| clause.starts_with("ADD FULLTEXT"));
    clauses.extend(plain.into_iter().chain(searched.first().cloned()));
    if old.options != new.options {
        clauses.push(format!(
            "{}{}",
            new.options,
            if new.options.contains("COMMENT=") { "" } else { " COMMENT=''" }
        ));
    }
    let statements = [&clauses[..], &later].into_iter().chain(searched.chunks(1).skip(1));
    statements.filter_map(|clauses| new.alteration(clauses)).collect()
}

/// A new foreign key would replace an index that the replica has created for an earlier one, under its own name. A rename prevents that.
fn kept_key_names(old: &Shown<'_>, new: &Shown<'_>) -> Vec<String> {
    let added = missing(&new.constraints, &old.constraints)
        .filter_map(|line| Some(&line[..find(line, " REFERENCES ")?]));
    let added: Vec<&str> = added.collect();
    let keys = new
        .keys
        .iter()
        .filter(|key| key.starts_with("KEY") && added.iter().any(|columns| covers(columns, key)));
    keys.map(|key| format!("RENAME KEY {0} TO {0}", first_name(key).0)).collect()
}

/// The line of a new column with the value that existing rows have got as its default, if a replica would give them another.
fn with_initial_value(column: &ColumnDef, line: &str) -> Option<String> {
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

/// One statement for all renames, which passes through temporary names if tables exchange theirs.
fn renaming(pairs: &[(TableId, &TableName, &TableName)]) -> Option<Statement> {
    let is_cyclic = pairs.iter().any(|(_, _, new)| pairs.iter().any(|(_, old, _)| old == new));
    let step = |old: &TableName, new: &TableName| format!("{} TO {}", qualified(old), qualified(new));
    let spare =
        |id: TableId, old: &TableName| TableName { table: format!("twofold_rename_{id}"), ..old.clone() };
    let steps: Vec<String> = match is_cyclic {
        true => {
            let away = pairs.iter().map(|&(id, old, _)| step(old, &spare(id, old)));
            away.chain(pairs.iter().map(|&(id, old, new)| step(&spare(id, old), new))).collect()
        }
        false => pairs.iter().map(|(_, old, new)| step(old, new)).collect(),
    };
    Some(Statement::new(&pairs.first()?.1.database, format!("RENAME TABLE {}", steps.join(", "))))
}

/// The statements for a clause that changes a table's partitions. MySQL refuses to partition a table with a generated invisible key.
fn partitioning(entry: &CatalogTable, clause: Option<String>, replica: Replica<'_>) -> Vec<Statement> {
    let (Some(clause), name) = (clause, TableName::from_catalog(&entry.name)) else {
        return Vec::new();
    };
    let clauses: &[&str] = match has_generated_key(entry) && !replica.is_mariadb() {
        true => &["ALTER my_row_id SET VISIBLE", &clause, "ALTER my_row_id SET INVISIBLE"],
        false => &[&clause],
    };
    clauses.iter().map(|clause| alter_table(&name, clause)).collect()
}

/// The statements for changes of tables. `parents` are those after the changes.
fn of_tables(
    changes: &[TableChange],
    before: &Before,
    parents: &BTreeSet<String>,
    replica: Replica<'_>,
) -> Vec<Statement> {
    let (mut unpartition, mut partition) = (Vec::new(), Vec::new());
    let (mut first, mut middle, mut last) = (Vec::new(), Vec::new(), Vec::new());
    let (mut renames, mut databases) = (Vec::new(), BTreeSet::new());
    let on = |verb: &str, entry: &CatalogTable| {
        let name = TableName::from_catalog(&entry.name);
        Statement::new(&name.database, format!("{verb} {}", qualified(&name)))
    };
    let partitions_of =
        |entry: &CatalogTable, parents| Replicated::of(entry, has_foreign_keys(entry, parents));
    let has = |entry: &CatalogTable| replica.has(split_name(&entry.name).0);
    for change in changes {
        match change {
            TableChange::Dropped(entry) => first.push(on("DROP TABLE IF EXISTS", entry)),
            TableChange::Truncated(entry) => middle.push(on("TRUNCATE TABLE", entry)),
            TableChange::Created(entry) => {
                let shown = Shown::of(entry, replica);
                middle.push(shown.creation());
                let (_, clause) = partitions::clauses(None, partitions_of(entry, parents), true);
                partition.extend(partitioning(entry, clause, replica));
                databases.insert(shown.name.database);
            }
            // The catalog refuses the opposite rename.
            TableChange::Altered { old, new, .. } if !has(new) => first.push(on("DROP TABLE IF EXISTS", old)),
            TableChange::Altered { old, new, sources } => {
                let (former, present) = (partitions_of(old, &before.parents), partitions_of(new, parents));
                let (entry, mut old, mut new) = (new, Shown::of(old, replica), Shown::of(new, replica));
                // To add a CHECK again, the old server would copy the table and compute these columns again.
                let is_stored = |column: &ColumnDef| column.generated.as_ref().is_some_and(|it| it.is_stored);
                if matches!(replica, Replica::Old(..)) && entry.columns.iter().any(is_stored) {
                    old.omit_renamed_checks(&mut new);
                }
                let (early, late) = partitions::clauses(former, present, old.has_layout_of(&new));
                unpartition.extend(early.iter().map(|clause| alter_table(&old.name, clause)));
                partition.extend(partitioning(entry, late, replica));
                // A rename also changes generated names of constraints, so those are dropped before it.
                let drop = |line: &String| match first_name(line) {
                    (name, rest) if rest.starts_with(" FOREIGN") => format!("DROP FOREIGN KEY {name}"),
                    // There it can be part of a column's definition, and goes only with that.
                    (name, _) if replica.is_mariadb() => format!("DROP CONSTRAINT IF EXISTS {name}"),
                    (name, _) => format!("DROP CONSTRAINT {name}"),
                };
                first.extend(
                    old.alteration(
                        &missing(&old.constraints, &new.constraints).map(drop).collect::<Vec<_>>(),
                    ),
                );
                middle.extend(alterations(&old, &new, sources));
                last.extend(new.alteration(&kept_key_names(&old, &new)));
                let added = missing(&new.constraints, &old.constraints).map(|line| format!("ADD {line}"));
                last.extend(new.alteration(&added.collect::<Vec<_>>()));
                if old.name != new.name {
                    databases.insert(new.name.database.clone());
                    renames.push((entry.id, old.name, new.name));
                }
            }
        }
    }
    let renames: Vec<_> = renames.iter().map(|(id, old, new)| (*id, old, new)).collect();
    let databases = databases.difference(&before.databases).map(|name| create_database(name, None)).collect();
    [databases, unpartition, first, Vec::from_iter(renaming(&renames)), middle, last, partition].concat()
}

fn create_database(name: &str, collation: Option<&str>) -> Statement {
    let options = collation.map(|collation| format!(" COLLATE {collation}")).unwrap_or_default();
    Statement::new(name, format!("CREATE DATABASE IF NOT EXISTS {}{options}", quoted(name)))
}

/// The statements for a change of a database, given its collation before and after, if it exists.
pub fn of_database(
    name: &str,
    before: Option<&str>,
    after: Option<&str>,
    way_backs: &WayBacks,
) -> Vec<(Audience, Statement)> {
    let statement = match (before, after) {
        _ if before == after => return Vec::new(),
        (None, _) => create_database(name, after),
        (_, Some(collation)) => {
            Statement::new(name, format!("ALTER DATABASE {} COLLATE {collation}", quoted(name)))
        }
        (_, None) => Statement::new(name, format!("DROP DATABASE IF EXISTS {}", quoted(name))),
    };
    for_all(way_backs, |_| vec![statement.clone()])
}
