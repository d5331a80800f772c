//! The names and definitions of tables.

use axum::response::Response;
use serde_json::json;
use twofold_apinode_common::auth::access::{Permitted, permit};
use twofold_expr::declared::type_text;

use super::{call::Call, operation::catalog_name, output, problem::Problem};
use crate::service::results::definition;

pub(super) async fn list(call: Call) -> Result<Response, Problem> {
    call.parameters(&[])?;
    let (tables, identity) = (call.service().handle.tables().newest(), call.user.current_identity()?);
    let names: Vec<&str> = tables.names().filter(|name| permit(&identity, name).is_ok()).collect();
    Ok(output::json(format!("{}\n", json!({ "tables": names }))))
}

pub(super) async fn describe(call: Call) -> Result<Response, Problem> {
    call.parameters(&[])?;
    let (tables, identity) = (call.service().handle.tables().newest(), call.user.current_identity()?);
    let schema = Permitted { tables: &tables, identity: &identity }.table(catalog_name(&call.subject()?))?;
    let table = definition(schema.table());
    let columns = schema
        .columns
        .iter()
        .map(|column| json!({ "name": column.name, "type": type_text(column), "nullable": column.nullable }));
    let indexes = table
        .indexes
        .iter()
        .map(|index| json!({ "name": index.name, "columns": index.columns, "unique": index.unique }));
    let description = json!({
        "name": table.name,
        "columns": columns.collect::<Vec<_>>(),
        "primary_key": table.primary_key,
        "indexes": indexes.collect::<Vec<_>>(),
    });
    Ok(output::json(format!("{description}\n")))
}
