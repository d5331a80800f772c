//! Renders a change of the catalog as the statements that make the same change in MySQL.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    catalog::{
        CatalogTable,
        constraint::split_name,
        way_back::{WayBack, WayBacks},
    },
    ids::TableId,
    message::Catalog,
};
use twofold_sql_accounts::name::{TableName, quoted};

use super::{
    Audience, Statement, mariadb,
    objects::Objects,
    partitions::{self, Replicated},
    replica_table::ReplicaTable,
    rows::has_generated_key,
};
use crate::table::qualified;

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

/// The statement with these clauses.
pub fn alter_table(name: &TableName, clauses: &str) -> Statement {
    Statement::new(&name.database, format!("ALTER TABLE {} {clauses}", qualified(name)))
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
                let table = ReplicaTable::of(entry, replica.is_mariadb());
                middle.push(table.creation());
                let (_, clause) = partitions::clauses(None, partitions_of(entry, parents), true);
                partition.extend(partitioning(entry, clause, replica));
                databases.insert(table.name.database);
            }
            // The catalog refuses the opposite rename.
            TableChange::Altered { old, new, .. } if !has(new) => first.push(on("DROP TABLE IF EXISTS", old)),
            TableChange::Altered { old, new, sources } => {
                let (former, present) = (partitions_of(old, &before.parents), partitions_of(new, parents));
                let entry = new;
                let [mut old, mut new] = [old, new].map(|it| ReplicaTable::of(it, replica.is_mariadb()));
                // To add a CHECK again, the old server would copy the table and compute its stored columns again.
                if matches!(replica, Replica::Old(..)) && entry.has_stored_generated() {
                    old.omit_renamed_checks(&mut new);
                }
                let (early, late) = partitions::clauses(former, present, old.has_layout_of(&new));
                unpartition.extend(early.iter().map(|clause| alter_table(&old.name, clause)));
                partition.extend(partitioning(entry, late, replica));
                // A rename also changes generated names of constraints, so those are dropped before it.
                first.extend(old.constraint_drops(&new));
                middle.extend(new.alterations(&old, sources));
                last.extend(new.constraint_additions(&old));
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
    Statement::on_database(name, format!("CREATE DATABASE IF NOT EXISTS {}{options}", quoted(name)))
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
            Statement::on_database(name, format!("ALTER DATABASE {} COLLATE {collation}", quoted(name)))
        }
        (_, None) => Statement::on_database(name, format!("DROP DATABASE IF EXISTS {}", quoted(name))),
    };
    for_all(way_backs, |_| vec![statement.clone()])
}
