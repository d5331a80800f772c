//! Renders a change of the catalog as the statements that make the same change in MySQL.

use std::collections::{BTreeMap, BTreeSet};

use twofold_expr::{types::SqlType, value::Datum};
use twofold_proto::{
    catalog_delta::TableEntry, ids::TableId, schema::Column, sql_view::SqlView, stored_program::StoredProgram,
};
use twofold_sql::{
    bind::{TableName, show_create_with_constraints, shown_columns},
    information::{programs, views},
    parse::text::quoted,
};

use super::Statement;
use crate::table::qualified;

const SEPARATOR: &str = ",\n  ";
/// Its views read tables that only Twofold has.
const REDIS_DATABASE: &str = "redis";

/// What has become of a table that users see.
#[derive(Debug)]
pub enum TableChange {
    /// It is new, and empty so far.
    Created(TableEntry),
    /// It is gone.
    Dropped(TableEntry),
    /// It has lost all rows.
    Truncated(TableEntry),
    /// It keeps its rows.
    Altered {
        /// The former definition.
        old: Box<TableEntry>,
        /// The present one.
        new: Box<TableEntry>,
        /// For each column of `new` that `old` had, its position there.
        sources: BTreeMap<u16, u16>,
    },
}

/// The views and stored programs of a catalog.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// The views.
    pub views: Vec<SqlView>,
    /// The programs. Triggers are in the order in which they fire.
    pub programs: Vec<StoredProgram>,
}

/// The parts of SHOW CREATE TABLE, without the clauses that only Twofold has.
struct Shown<'a> {
    name: TableName,
    columns: Vec<(u16, &'a Column, String)>,
    keys: Vec<String>,
    constraints: Vec<String>,
    options: String,
}

impl Shown<'_> {
    fn of(entry: &TableEntry) -> Shown<'_> {
        let text = show_create_with_constraints("", &entry.table, None, &entry.constraints);
        let (body, options) =
            text.split_once("(\n  ").and_then(|(_, rest)| rest.rsplit_once("\n) ")).unwrap_or_default();
        let mut lines = body.split(SEPARATOR).map(String::from);
        let columns = shown_columns(&entry.table)
            .zip(lines.by_ref())
            .map(|((at, column), line)| (at as u16, column, line));
        let columns = columns.collect();
        let (constraints, keys): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("CONSTRAINT"));
        let options = options
            .split("\n/*!")
            .next()
            .and_then(|rest| rest.split("\nPARTITION BY").next())
            .unwrap_or_default();
        Shown {
            name: TableName::from_catalog(&entry.table.name),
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
        let text = format!("ALTER TABLE {} {}", qualified(&self.name), clauses.join(", "));
        (!clauses.is_empty()).then(|| Statement::new(&self.name.database, text))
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
                if old_line != line || before.collator() != column.collator() || !kept.is_sorted() =>
            {
                clauses.push(format!("CHANGE COLUMN {} {line} {place}", quoted(&before.name)));
            }
            Some(_) => {}
            None => match with_initial_time(column, line) {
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
    clauses.extend(missing(&new.keys, &old.keys).map(|key| format!("ADD {key}")));
    if old.options != new.options {
        clauses.push(format!(
            "{}{}",
            new.options,
            if new.options.contains("COMMENT=") { "" } else { " COMMENT=''" }
        ));
    }
    [clauses, later].iter().filter_map(|clauses| new.alteration(clauses)).collect()
}

/// The line of a new column whose default is the current time, with the time that existing rows have got instead.
fn with_initial_time(column: &Column, line: &str) -> Option<String> {
    let initial = column.initial.as_ref().filter(|_| column.attributes().default_now)?;

    let time = Datum::from_column(initial.borrowed(), column.column_type, SqlType::of_column(column));
    let (name, rest) = first_name(line);
    let (before, after) = rest.split_once("DEFAULT CURRENT_TIMESTAMP")?;
    let after = after.trim_start_matches(|character: char| character != ' ');
    Some(format!("{name}{before}DEFAULT '{}'{after}", time.text()))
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

/// The statements for changes of tables. `is_known` is whether replicas have a database already.
pub fn of_tables(changes: &[TableChange], is_known: &dyn Fn(&str) -> bool) -> Vec<Statement> {
    let (mut first, mut middle, mut last) = (Vec::new(), Vec::new(), Vec::new());
    let (mut renames, mut databases) = (Vec::new(), BTreeSet::new());
    let on = |verb: &str, entry: &TableEntry| {
        let name = TableName::from_catalog(&entry.table.name);
        Statement::new(&name.database, format!("{verb} {}", qualified(&name)))
    };
    for change in changes {
        match change {
            TableChange::Dropped(entry) => first.push(on("DROP TABLE IF EXISTS", entry)),
            TableChange::Truncated(entry) => middle.push(on("TRUNCATE TABLE", entry)),
            TableChange::Created(entry) => {
                let shown = Shown::of(entry);
                middle.push(shown.creation());
                databases.insert(shown.name.database);
            }
            TableChange::Altered { old, new, sources } => {
                let (id, old, new) = (new.table.id, Shown::of(old), Shown::of(new));
                // A rename also changes generated names of constraints, so those are dropped before it.
                let drop = |line: &String| match first_name(line) {
                    (name, rest) if rest.starts_with(" FOREIGN") => format!("DROP FOREIGN KEY {name}"),
                    (name, _) => format!("DROP CONSTRAINT {name}"),
                };
                first.extend(
                    old.alteration(
                        &missing(&old.constraints, &new.constraints).map(drop).collect::<Vec<_>>(),
                    ),
                );
                middle.extend(alterations(&old, &new, sources));
                let added = missing(&new.constraints, &old.constraints).map(|line| format!("ADD {line}"));
                last.extend(new.alteration(&added.collect::<Vec<_>>()));
                if old.name != new.name {
                    databases.insert(new.name.database.clone());
                    renames.push((id, old.name, new.name));
                }
            }
        }
    }
    let renames: Vec<_> = renames.iter().map(|(id, old, new)| (*id, old, new)).collect();
    let databases = databases.iter().filter(|name| !is_known(name)).map(|name| create_database(name, None));
    databases.chain(first).chain(renaming(&renames)).chain(middle).chain(last).collect()
}

fn create_database(name: &str, collation: Option<&str>) -> Statement {
    let options = collation.map(|collation| format!(" COLLATE {collation}")).unwrap_or_default();
    Statement::new(name, format!("CREATE DATABASE IF NOT EXISTS {}{options}", quoted(name)))
}

/// The statement for a change of a database, given its collation before and after, if it exists.
pub fn of_database(name: &str, before: Option<&str>, after: Option<&str>) -> Option<Statement> {
    match (before, after) {
        _ if before == after => None,
        (None, _) => Some(create_database(name, after)),
        (_, Some(collation)) => {
            Some(Statement::new(name, format!("ALTER DATABASE {} COLLATE {collation}", quoted(name))))
        }
        (_, None) => Some(Statement::new(name, format!("DROP DATABASE IF EXISTS {}", quoted(name)))),
    }
}

impl Objects {
    fn triggers<'a>(&'a self, table: &'a str) -> impl Iterator<Item = &'a StoredProgram> {
        self.programs
            .iter()
            .filter(move |program| program.activation.as_ref().is_some_and(|on| on.table == table))
    }

    /// Its programs that `other` lacks. All triggers of a table count together, because their order matters.
    fn programs_missing_in<'a>(
        &'a self,
        other: &'a Objects,
        recreated: &'a [&str],
    ) -> impl Iterator<Item = &'a StoredProgram> {
        self.programs.iter().filter(|program| match &program.activation {
            Some(on) => {
                recreated.contains(&&*on.table) || !self.triggers(&on.table).eq(other.triggers(&on.table))
            }
            None => !other.programs.contains(program),
        })
    }

    fn shown_views(&self) -> impl Iterator<Item = (TableName, &SqlView)> {
        let named = self.views.iter().map(|view| (TableName::from_catalog(&view.name), view));
        named.filter(|(name, _)| name.database != REDIS_DATABASE)
    }

    /// The statements that precede those for tables, and those that follow them. `recreated` names the tables that are new.
    pub fn changes(&self, new: &Objects, recreated: &[&str]) -> (Vec<Statement>, Vec<Statement>) {
        let drop = |kind: &str, name: TableName| {
            Statement::new(&name.database, format!("DROP {kind} IF EXISTS {}", qualified(&name)))
        };
        let programs = self.programs_missing_in(new, recreated).map(|program| {
            let event = twofold_sql::event::name_of(&program.name);
            let (kind, name) = event.map_or((program.kind.keyword(), &*program.name), |name| ("EVENT", name));
            drop(kind, TableName { database: program.database.clone(), table: name.to_owned() })
        });
        let views = self.shown_views().filter(|(_, old)| new.views.iter().all(|view| view.name != old.name));
        let dropped = programs.chain(views.map(|(name, _)| drop("VIEW", name))).collect();

        let programs = new.programs_missing_in(self, recreated).map(|program| Statement {
            sql_mode: program.sql_mode.clone(),
            collation: program.collation.clone(),
            ..Statement::new(&program.database, programs::create_statement(program))
        });
        let views = new.shown_views().filter(|(_, view)| !self.views.contains(view)).map(|(name, view)| {
            let text = views::create_statement(view, qualified(&name), &view.query).replacen(
                "CREATE",
                "CREATE OR REPLACE",
                1,
            );
            Statement { collation: view.collation.clone(), ..Statement::new(&name.database, text) }
        });
        (dropped, programs.chain(views).collect())
    }
}
