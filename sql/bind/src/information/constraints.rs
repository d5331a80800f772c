//! The rows of `information_schema` for foreign keys and CHECK constraints.

use twofold_expr::value::Datum;
use twofold_proto::catalog::{constraint::CheckState, schema::Schema};
use twofold_sql_accounts::name::TableName;

use crate::{PRIMARY, table::published};

/// For `TABLE_CONSTRAINTS`.
pub(super) fn table_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let shown = published(&schema.constraints().declared);
    let row = |constraint: &str, kind: &str, is_enforced: bool| {
        let enforced = if is_enforced { "YES" } else { "NO" };
        ["def", &name.database, constraint, &name.database, &name.table, kind, enforced]
            .map(Datum::from)
            .to_vec()
    };
    let keys = shown.foreign_keys.iter().map(|key| row(&key.name, "FOREIGN KEY", true));
    let checks =
        shown.checks.iter().map(|check| row(&check.name, "CHECK", check.state == CheckState::Enforced));
    keys.chain(checks).collect()
}

/// For `KEY_COLUMN_USAGE`.
pub(super) fn usage_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let mut rows = Vec::new();
    for key in published(&schema.constraints().declared).foreign_keys {
        let parent = TableName::from_catalog(&key.parent);
        for ((column, referenced), position) in key.columns.iter().zip(&key.parent_columns).zip(1..) {
            let own = ["def", &name.database, &key.name, "def", &name.database, &name.table, column];
            let mut row = own.map(Datum::from).to_vec();
            row.extend([Datum::UInt(position), Datum::UInt(position)]);
            row.extend([&*parent.database, &parent.table, referenced].map(Datum::from));
            rows.push(row);
        }
    }
    rows
}

/// For `REFERENTIAL_CONSTRAINTS`.
pub(super) fn referential_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let mut rows = Vec::new();
    for relation in schema.constraints().to_parents.iter().filter(|relation| !relation.key.is_pending) {
        let (key, parent) = (&relation.key, TableName::from_catalog(&relation.key.parent));
        let index =
            relation.parent.as_ref().map(|key| key.index.as_ref().map_or(PRIMARY, |index| &index.name));
        let mut row = ["def", &name.database, &key.name, "def", &parent.database].map(Datum::from).to_vec();
        row.push(index.map_or(Datum::Null, Datum::from));
        row.extend(
            ["NONE", key.on_update.name(), key.on_delete.name(), &name.table, &parent.table].map(Datum::from),
        );
        rows.push(row);
    }
    rows
}

/// For `CHECK_CONSTRAINTS`. MySQL escapes the clause a second time there.
pub(super) fn check_rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let checks = published(&schema.constraints().declared).checks.into_iter();
    let rows = checks.map(|check| {
        let clause = check.text.replace('\\', "\\\\").replace('\'', "\\'");
        ["def", &name.database, &check.name, &clause].map(Datum::from).to_vec()
    });
    rows.collect()
}
