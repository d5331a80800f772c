//! The rows that describe a stored view.

use twofold_proto::sql_view::SqlView;

use super::own_table_row;
use crate::{bind::TableName, value::Datum};

/// The client character set that is reported for every view. Definitions are stored in UTF-8, whatever their client sent.
pub const CLIENT_CHARSET: &str = "utf8mb4";

/// The view's row in `TABLES`.
pub fn table_row(name: &TableName) -> Vec<Datum> {
    let mut row = own_table_row(&name.database, &name.table);
    let comment = row.len() - 1;
    (row[3], row[comment]) = ("VIEW".into(), "VIEW".into());
    row
}

/// The view's row in `VIEWS`.
pub fn view_row(name: &TableName, view: &SqlView, is_updatable: bool) -> Vec<Datum> {
    let updatable = if is_updatable { "YES" } else { "NO" };
    let definer = format!("{}@{}", view.definer_user, view.definer_host);
    let security = if view.invoker { "INVOKER" } else { "DEFINER" };
    [
        "def",
        &name.database,
        &name.table,
        &view.query,
        "NONE",
        updatable,
        &definer,
        security,
        CLIENT_CHARSET,
        &view.collation,
    ]
    .map(Datum::from)
    .into()
}
