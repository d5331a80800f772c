//! `information_schema`: what the catalog has, as rows.

mod constraints;
mod keywords;
pub(crate) mod layout;
mod partitions;
pub mod performance;
pub mod privileges;
pub mod programs;
pub mod views;

use std::{collections::BTreeMap, iter, sync::Arc};

use twofold_expr::{
    collation,
    declared::Declared,
    expression::{Context, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::{Column, Index, Table, schema::Schema},
    ids::TableId,
    row::collation::Collation,
};
use twofold_sql_accounts::name::{OWN_DATABASE, TableName};

use self::{
    layout::{ALL, GRANT_TABLES},
    performance::Performance,
};
use super::system::table::SystemTable;
use crate::{PRIMARY, default_collation_name, described_columns, escaped_expression, shown_comment};

/// The database's name.
pub const DATABASE: &str = crate::session::INFORMATION_SCHEMA;
/// The storage engine that tables report. Applications test for this name before they use transactions, foreign keys and
/// descending indexes.
pub const ENGINE: &str = crate::session::ENGINE;

/// The catalog as it is now.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// Names of databases, and by what text of their tables compares where nothing is said.
    pub databases: Vec<(String, Collation)>,
    /// Tables.
    pub tables: Vec<(TableName, Arc<Schema>)>,
}

/// A table of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum View {
    /// Databases.
    Schemata,
    /// Tables.
    Tables,
    /// Columns of tables.
    Columns,
    /// Columns of keys.
    Statistics,
    /// Columns of keys that are constraints.
    KeyColumnUsage,
    /// Keys that are constraints.
    TableConstraints,
    /// Storage engines.
    Engines,
    /// Character sets.
    CharacterSets,
    /// Collations.
    Collations,
    /// Foreign keys.
    ReferentialConstraints,
    /// CHECK constraints.
    CheckConstraints,
    /// Stored views. Their rows come from [`views`].
    Views,
    /// Triggers. Their rows come from [`programs`], as do those of routines and parameters.
    Triggers,
    /// Procedures and functions.
    Routines,
    /// Events: there are none.
    Events,
    /// Partitions that a table was declared with: none are.
    Partitions,
    /// Files of tablespaces: there are none.
    Files,
    /// Roles: there are none.
    ApplicableRoles,
    /// The character set of each collation.
    CollationCharacterSets,
    /// `mysql.columns_priv`, which is empty.
    ColumnsPriv,
    /// `mysql.tables_priv`. The rows come from [`privileges`].
    TablesPriv,
    /// `mysql.role_edges`. The rows come from the accounts.
    RoleEdges,
    /// `mysql.default_roles`. Likewise.
    DefaultRoles,
    /// Privileges on columns: there are none.
    ColumnPrivileges,
    /// Histograms: there are none.
    ColumnStatistics,
    /// Active roles: there are none.
    EnabledRoles,
    /// Reserved words.
    Keywords,
    /// Parameters of routines.
    Parameters,
    /// Plugins: there are none.
    Plugins,
    /// Connections to this API node. The server supplies the rows.
    Processlist,
    /// Privileges on databases. The rows come from [`privileges`].
    SchemaPrivileges,
    /// Privileges on tables. The rows come from [`privileges`].
    TablePrivileges,
    /// Global privileges. The rows come from [`privileges`].
    UserPrivileges,
    /// Routines that views call. They are not tracked.
    ViewRoutineUsage,
    /// A table of `performance_schema`. The server supplies the rows.
    Performance(Performance),
}

impl View {
    /// By its name.
    pub fn from_name(name: &str) -> Option<View> {
        ALL.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name)).map(|(_, view, _)| *view)
    }

    /// The computed table of this name in the database `mysql`.
    pub(crate) fn grant_table(name: &str) -> Option<View> {
        GRANT_TABLES.iter().find(|(known, ..)| *known == name).map(|(_, view, _)| *view)
    }

    /// All names, ascending.
    pub fn names() -> Vec<&'static str> {
        ALL.iter().map(|(name, ..)| *name).collect()
    }

    /// Whether it never has a row.
    pub fn is_empty(self) -> bool {
        use View::*;
        matches!(self, ColumnStatistics | Files | Plugins | ViewRoutineUsage)
    }

    /// Names and types of its columns.
    pub fn columns(self) -> Vec<(String, SqlType)> {
        if let View::Performance(table) = self {
            return table.columns();
        }
        let entries = ALL
            .iter()
            .chain(&GRANT_TABLES)
            .filter(|(_, view, _)| *view == self)
            .flat_map(|(.., columns)| columns.split(' '));
        entries.map(layout::column).map(|(name, sql_type)| (name.to_owned(), sql_type)).collect()
    }

    /// Whether a table can have rows in this view that pass `filter`, as far as its name decides that.
    pub fn wanted_names<'f>(
        self,
        filter: Option<&'f Expr>,
        context: &'f Context<'_>,
    ) -> impl Fn(&TableName) -> bool + 'f {
        let columns = self.columns();
        let places =
            ["TABLE_SCHEMA", "TABLE_NAME"].map(|wanted| columns.iter().position(|(name, _)| name == wanted));
        let reads_only_names = |condition: &&Expr| {
            let mut only = !condition.is_constant();
            condition.each_column(&mut |column| only &= places.contains(&Some(column)));
            only
        };
        let conditions: Vec<&Expr> =
            filter.into_iter().flat_map(Expr::conjuncts).filter(reads_only_names).collect();
        move |name| {
            let mut row = vec![Datum::Null; columns.len()];
            for (place, value) in places.into_iter().zip([&name.database, &name.table]) {
                if let Some(place) = place {
                    row[place] = value.as_str().into();
                }
            }
            // An error is reported when the whole filter is applied.
            conditions.iter().all(|condition| condition.holds(&row, context).unwrap_or(true))
        }
    }

    /// The rows that describe the tables of `information_schema` itself and the system tables.
    pub fn own_column_rows(is_wanted: impl Fn(&TableName) -> bool) -> Vec<Vec<Datum>> {
        let name = |database: &str, table: &str| TableName { database: database.into(), table: table.into() };
        let tables = [DATABASE, OWN_DATABASE].into_iter().flat_map(|database| {
            SystemTable::listed(database).into_iter().map(move |(own, table)| (name(database, own), table))
        });
        let wanted = tables.filter(|(name, _)| is_wanted(name));
        wanted.flat_map(|(name, table)| computed_column_rows(&name, &table.columns())).collect()
    }

    /// Its rows, without AUTO_INCREMENT counters.
    pub fn rows(self, catalog: &Catalog) -> Vec<Vec<Datum>> {
        self.rows_with_counters(catalog, &BTreeMap::new())
    }

    /// Its rows, given the next AUTO_INCREMENT value of each table that has one.
    pub fn rows_with_counters(self, catalog: &Catalog, counters: &BTreeMap<TableId, u64>) -> Vec<Vec<Datum>> {
        let of_tables = |rows: fn(&TableName, &Schema) -> Vec<Vec<Datum>>| {
            catalog.tables.iter().flat_map(|(name, schema)| rows(name, schema)).collect()
        };
        match self {
            View::Schemata => catalog.databases.iter().map(|(name, own)| schemata_row(name, *own)).collect(),
            View::Tables => {
                let listed = |database| {
                    SystemTable::listed(database)
                        .into_iter()
                        .map(move |(name, _)| own_table_row(database, name))
                };
                let is_told = catalog.databases.iter().any(|(name, _)| name == OWN_DATABASE);
                let (own, system) = (listed(DATABASE), listed(OWN_DATABASE).filter(|_| is_told));
                own.chain(system)
                    .chain(
                        catalog
                            .tables
                            .iter()
                            .map(|(name, schema)| table_row(name, schema, counters.get(&schema.id).copied())),
                    )
                    .collect()
            }
            View::Columns => of_tables(column_rows),
            View::Statistics => of_tables(statistics_rows),
            View::KeyColumnUsage => [of_tables(usage_rows), of_tables(constraints::usage_rows)].concat(),
            View::TableConstraints => {
                [of_tables(constraint_rows), of_tables(constraints::table_rows)].concat()
            }
            View::ReferentialConstraints => of_tables(constraints::referential_rows),
            View::CheckConstraints => of_tables(constraints::check_rows),
            View::Engines => {
                let rows = [
                    ["twofold", "YES", "Rows in memory, replicated and partitioned", "YES", "NO", "YES"],
                    [ENGINE, "DEFAULT", "Another name of twofold", "YES", "NO", "YES"],
                ];
                rows.map(|row| row.map(Datum::from).to_vec()).to_vec()
            }
            View::CharacterSets => {
                let row = |name: &str, collation: &str, what: &str, most: u64| {
                    vec![name.into(), collation.into(), what.into(), Datum::UInt(most)]
                };
                let text = |charset: collation::ColumnCharset, what| {
                    row(charset.name, collation::name(charset.default), what, charset.char_bytes.into())
                };
                vec![
                    text(collation::ASCII, "US ASCII"),
                    row("binary", "binary", "Binary pseudo charset", 1),
                    text(collation::LATIN1, "cp1252 West European"),
                    text(collation::UTF8MB3, "UTF-8 Unicode"),
                    text(collation::UTF8MB4, "UTF-8 Unicode"),
                ]
            }
            View::Collations => {
                let row = |known: &collation::Named| {
                    vec![
                        known.name.into(),
                        known.charset.into(),
                        Datum::UInt(known.id.into()),
                        if known.is_default { "Yes" } else { "" }.into(),
                        "Yes".into(),
                        Datum::UInt(collation::sort_length(known)),
                        if known.pads { "PAD SPACE" } else { "NO PAD" }.into(),
                    ]
                };
                collation::all().map(row).collect()
            }
            View::CollationCharacterSets => {
                collation::all().map(|known| vec![known.name.into(), known.charset.into()]).collect()
            }
            View::Keywords => keywords::rows(),
            View::Partitions => {
                catalog.tables.iter().flat_map(|(name, schema)| partitions::rows(name, schema)).collect()
            }
            // Those that are empty, or whose rows do not come from the catalog.
            _ => Vec::new(),
        }
    }
}

fn number(value: Option<u64>) -> Datum {
    value.map_or(Datum::Null, Datum::UInt)
}

/// A row of `SCHEMATA`.
pub fn schemata_row(name: &str, collation: Collation) -> Vec<Datum> {
    ["def", name, collation::charset(collation).name, collation::name(collation)]
        .map(Datum::from)
        .into_iter()
        .chain([Datum::Null, "NO".into()])
        .collect()
}

fn own_table_row(database: &str, name: &str) -> Vec<Datum> {
    let mut row: Vec<Datum> = ["def", database, name, "SYSTEM VIEW"].map(Datum::from).to_vec();
    row.extend(iter::repeat_n(Datum::Null, 16));
    row.push("".into());
    row
}

fn table_row(name: &TableName, schema: &Schema, counter: Option<u64>) -> Vec<Datum> {
    let begin = ["def", &name.database, &name.table, "BASE TABLE", ENGINE].map(Datum::from);
    let mut row: Vec<Datum> = begin.to_vec();
    // MySQL reports the version of a file format that it no longer has.
    row.push(Datum::Int(10));
    row.push("Dynamic".into());
    // `sizes::add_sizes` sets these.
    row.extend(iter::repeat_n(Datum::Null, 6));
    row.push(number(counter));
    row.extend(iter::repeat_n(Datum::Null, 3));
    let collation = default_collation_name(schema.table());
    let options = [
        schema.is_on_disk().then(|| "storage=DISK".to_owned()),
        schema.durability.map(|durability| format!("durability={}", durability.keyword())),
        schema.partitioning.is_some().then(|| "partitioned".to_owned()),
    ];
    let options = options.into_iter().flatten().collect::<Vec<_>>().join(" ");
    row.extend([collation.into(), Datum::Null, Datum::Text(options), shown_comment(schema.table()).into()]);
    row
}

/// The columns of a table, as the view `COLUMNS` has them.
pub fn column_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    defined_column_rows(
        name,
        crate::row_expiry::described(schema.table(), false).as_ref().unwrap_or(schema.table()),
    )
}

/// Like [`column_rows`], for a definition that need not be that of a valid table.
pub fn defined_column_rows(name: &TableName, table: &Table) -> Vec<Vec<Datum>> {
    let described =
        described_columns(table).into_iter().zip(table.shown_columns().map(|(_, column)| column)).enumerate();
    let row = |(place, (described, column)): (usize, (Vec<Datum>, &Column))| {
        let declared = Declared::of(column);
        let sql_type = declared.sql_type;
        let generation = declared.is_generated().then(|| escaped_expression(column));
        let data_type = twofold_expr::declared::effective_type(column).keyword();
        let text = sql_type.is_text() && sql_type != SqlType::Json;
        let charset = collation::charset(column.collation);
        let chars =
            (text || sql_type.is_binary() && column.geometry_type().is_none()).then(|| match sql_type {
                SqlType::Text(bytes) | SqlType::Blob(bytes) => u64::from(bytes),
                SqlType::Char(many) | SqlType::Varchar(many) | SqlType::Enum(many) => many.into(),
                SqlType::Binary(many) | SqlType::Varbinary(many) => many.into(),
                _ => 0,
            });
        let octets = match sql_type {
            SqlType::Char(chars) | SqlType::Varchar(chars) | SqlType::Enum(chars) => {
                Some(u64::from(chars) * u64::from(charset.char_bytes))
            }
            _ => chars,
        };
        let (precision, scale) = match sql_type {
            SqlType::Decimal { precision, scale } => (Some(precision.into()), Some(scale.into())),
            SqlType::Float | SqlType::Double if let Some((precision, scale)) = declared.format.digits => {
                (Some(precision.into()), Some(scale.into()))
            }
            SqlType::Bit(bits) => (Some(bits.into()), None),
            SqlType::Float => (Some(12), None),
            SqlType::Double => (Some(22), None),
            SqlType::Year => (None, None),
            // MySQL reports one digit too few for the unsigned type.
            SqlType::Integer { bytes: 3, .. } => (Some(7), Some(0)),
            other => (other.integer_range().map(|(_, most)| u64::from(most.ilog10()) + 1), Some(0)),
        };
        let time = matches!(sql_type, SqlType::DateTime(_) | SqlType::Timestamp(_) | SqlType::Time(_));
        let [_, column_type, nullable, key, default, extra] = &described[..] else { return Vec::new() };
        vec![
            "def".into(),
            name.database.as_str().into(),
            name.table.as_str().into(),
            column.name.as_str().into(),
            Datum::UInt(place as u64 + 1),
            default.clone(),
            nullable.clone(),
            Datum::Text(data_type.into()),
            chars.map_or(Datum::Null, |chars| Datum::Int(chars as i64)),
            octets.map_or(Datum::Null, |octets| Datum::Int(octets as i64)),
            number(precision),
            number(scale.filter(|_| precision.is_some())),
            number(time.then(|| sql_type.decimals().into())),
            if text { charset.name.into() } else { Datum::Null },
            if text { collation::name(column.collation).into() } else { Datum::Null },
            column_type.clone(),
            key.clone(),
            extra.clone(),
            "select,insert,update,references".into(),
            column.comment.as_str().into(),
            Datum::Text(generation.unwrap_or_default()),
            number(column.srid.map(u64::from)),
        ]
    };
    described.map(row).collect()
}

/// Like [`column_rows`], for a table whose rows are computed.
pub fn computed_column_rows(name: &TableName, columns: &[(String, SqlType)]) -> Vec<Vec<Datum>> {
    let column = |(name, sql_type): &(String, SqlType)| {
        let collation = if sql_type.is_text() { collation::DEFAULT } else { Collation::Binary };
        Column { collation, nullable: true, ..sql_type.column(name) }
    };
    let mut rows = defined_column_rows(
        name,
        &Table::new(name.catalog(), columns.iter().map(column).collect(), Vec::new()),
    );
    rows.iter_mut().for_each(|row| row[privileges::COLUMN_PRIVILEGES] = "select".into());
    rows
}

/// A key of a table, as the views show it.
pub struct ShownKey<'s> {
    name: &'s str,
    /// The positions of its columns.
    pub columns: &'s [u16],
    is_unique: bool,
    kind: &'static str,
    /// A primary key may have none.
    index: Option<&'s Index>,
}

/// The keys of a table, as `information_schema` lists them.
pub fn keys(schema: &Schema) -> Vec<ShownKey<'_>> {
    let ordered = schema.indexes.iter().any(|index| index.columns.is_empty());
    let primary = ShownKey {
        name: PRIMARY,
        columns: schema.declared_key(),
        is_unique: true,
        kind: if ordered { "BTREE" } else { "HASH" },
        index: schema.primary_index(),
    };
    let others = schema.shown_indexes().map(|index| ShownKey {
        name: &index.name,
        columns: &index.columns,
        is_unique: index.is_unique(),
        kind: "BTREE",
        index: Some(index),
    });
    iter::once(primary).filter(|key| !key.columns.is_empty()).chain(others).collect()
}

/// The columns of a table's keys, as the view `STATISTICS` has them.
pub fn statistics_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let rows =
        keys(schema).into_iter().flat_map(|ShownKey { name: key, columns, is_unique, kind, index }| {
            columns.iter().enumerate().map(move |(place, &column)| {
                let column = schema.column(column);
                let part = index.map(|index| index.part(place)).unwrap_or_default();
                let is_expression = column.key_expression().is_some();
                let search = crate::search_kind(index.and_then(Index::search_method));
                let method = index.and_then(|index| index.method.name());
                vec![
                    "def".into(),
                    name.database.as_str().into(),
                    name.table.as_str().into(),
                    (!is_unique).into(),
                    name.database.as_str().into(),
                    key.into(),
                    Datum::UInt(place as u64 + 1),
                    if is_expression { Datum::Null } else { column.name.as_str().into() },
                    match search {
                        Some("FULLTEXT") => Datum::Null,
                        _ => if part.descending { "D" } else { "A" }.into(),
                    },
                    Datum::Null,
                    part.prefix.map_or(Datum::Null, |length| Datum::Int(length.into())),
                    Datum::Null,
                    if column.nullable { "YES" } else { "" }.into(),
                    search.or(method).unwrap_or(kind).into(),
                    "".into(),
                    index.map_or("", |index| &index.comment).into(),
                    if index.is_some_and(|index| index.is_invisible) { "NO" } else { "YES" }.into(),
                    if is_expression { Datum::Text(escaped_expression(column)) } else { Datum::Null },
                ]
            })
        });
    rows.collect()
}

fn usage_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let rows = keys(schema).into_iter().filter(|key| key.is_unique).flat_map(
        |ShownKey { name: key, columns, .. }| {
            let is_shown = move |(_, at): &(usize, &u16)| schema.column(**at).key_expression().is_none();
            columns.iter().enumerate().filter(is_shown).map(move |(place, &column)| {
                let (database, table) = (name.database.as_str(), name.table.as_str());
                let column = schema.columns[usize::from(column)].name.as_str();
                let mut row =
                    ["def", database, key, "def", database, table, column].map(Datum::from).to_vec();
                row.push(Datum::UInt(place as u64 + 1));
                row.extend(iter::repeat_n(Datum::Null, 4));
                row
            })
        },
    );
    rows.collect()
}

fn constraint_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let (database, table) = (name.database.as_str(), name.table.as_str());
    let rows = keys(schema).into_iter().filter(|key| key.is_unique).map(|ShownKey { name: key, .. }| {
        let kind = if key == PRIMARY { "PRIMARY KEY" } else { "UNIQUE" };
        ["def", database, key, database, table, kind, "YES"].map(Datum::from).to_vec()
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::table;

    #[test]
    fn rows_have_the_columns() {
        let name = TableName { database: "d".into(), table: "t".into() };
        let catalog =
            Catalog { databases: vec![("d".into(), Collation::AiCi)], tables: vec![(name, table())] };
        for (name, view, _) in ALL {
            let width = view.columns().len();
            assert!(view.rows(&catalog).iter().all(|row| row.len() == width), "{name}");
            assert_eq!(View::from_name(&name.to_lowercase()), Some(view));
        }
        let text = |view: View, column: &str| {
            let place = view.columns().iter().position(|(name, _)| name == column).unwrap();
            let rows = view.rows(&catalog);
            rows.iter().map(|row| row[place].render(SqlType::Varchar(64))).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(text(View::Columns, "COLUMN_NAME"), "a b c p f at n");
        assert_eq!(text(View::Columns, "DATA_TYPE"), "int varchar bigint decimal double datetime mediumint");
        assert_eq!(text(View::Columns, "CHARACTER_OCTET_LENGTH"), "NULL 40 NULL NULL NULL NULL NULL");
        assert_eq!(text(View::KeyColumnUsage, "COLUMN_NAME"), "a b");
        assert_eq!(text(View::Statistics, "INDEX_NAME"), "PRIMARY PRIMARY");
    }
}
