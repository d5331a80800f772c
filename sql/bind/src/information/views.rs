//! The rows that describe a stored view.

use twofold_expr::value::Datum;
use twofold_proto::catalog::sql_view::SqlView;
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_syntax::view::CheckOption;

use super::own_table_row;

/// The client character set that is reported for every view. Definitions are stored in UTF-8, whatever their client sent.
pub const CLIENT_CHARSET: &str = "utf8mb4";

/// The view's CREATE statement, with this quoted name and this form of its query.
pub fn create_statement(view: &SqlView, mut shown: String, query: &str) -> String {
    if view.lists_columns {
        let columns: Vec<String> = view.columns.iter().map(|column| quoted(column)).collect();
        shown += &format!(" ({})", columns.join(","));
    }
    let (algorithm, user, host) = (&view.algorithm, quoted(&view.definer_user), quoted(&view.definer_host));
    let security = if view.invoker { "INVOKER" } else { "DEFINER" };
    format!(
        "CREATE ALGORITHM={algorithm} DEFINER={user}@{host} SQL SECURITY {security} VIEW {shown} AS {query}"
    )
}

/// The view's row in `TABLES`.
pub fn table_row(name: &TableName) -> Vec<Datum> {
    let mut row = own_table_row(&name.database, &name.table);
    let comment = row.len() - 1;
    (row[3], row[comment]) = ("VIEW".into(), "VIEW".into());
    row
}

/// Removes the query from the text of a view, for a user who may not see it.
pub fn hide_query(view: &mut SqlView) {
    view.query = CheckOption::split(&view.query).1.map_or("", CheckOption::clause).to_owned();
}

/// The view's row in `VIEWS`.
pub fn view_row(name: &TableName, view: &SqlView, is_updatable: bool) -> Vec<Datum> {
    let updatable = if is_updatable { "YES" } else { "NO" };
    let definer = format!("{}@{}", view.definer_user, view.definer_host);
    let security = if view.invoker { "INVOKER" } else { "DEFINER" };
    let (query, check_option) = match CheckOption::split(&view.query) {
        (query, None) => (query, "NONE"),
        (query, Some(CheckOption::Local)) => (query, "LOCAL"),
        (query, Some(CheckOption::Cascaded)) => (query, "CASCADED"),
    };
    [
        "def",
        &name.database,
        &name.table,
        query,
        check_option,
        updatable,
        &definer,
        security,
        CLIENT_CHARSET,
        &view.collation,
    ]
    .map(Datum::from)
    .into()
}
