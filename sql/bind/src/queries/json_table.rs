//! JSON_TABLE in FROM.

use std::sync::Arc;

use twofold_expr::{
    collation::Derivation,
    error::{SqlError, codes},
    expression::{
        Context,
        json::{JsonColumn, JsonTable, ValueColumn},
    },
    types::SqlType,
    value::Datum,
};
use twofold_sql_accounts::name::quoted;
use twofold_sql_syntax::ast::{self, Fallback, Literal};

use crate::{
    Binder,
    definitions::{charset::CharsetClauses, view_text::ViewText},
    expressions::{json, names::Names},
    syntax_error,
    tree::{Made, What},
};

impl Binder<'_> {
    /// JSON_TABLE as the first source of a query, where its document can read only the enclosing queries.
    pub(crate) fn json_table(
        &self,
        json: &ast::JsonTable,
        names: &Names<'_>,
    ) -> Result<(String, Made), SqlError> {
        let Some(alias) = &json.alias else {
            return Err(SqlError::new(
                codes::TABLE_FUNCTION_ALIAS,
                "Every table function must have an alias",
            ));
        };
        let names = Names { clause: "a table function argument", ..*names };
        let document = json::document(self.expr(&json.document, &names)?, 0, "json_table");
        let mut reads_answer = false;
        document.each_column(&mut |_| reads_answer = true);
        crate::refuse([(reads_answer, "a correlated subquery as the document of JSON_TABLE")])?;
        let table = table(&json.rows)?;
        // This checks the paths and the defaults.
        table.rows(&Datum::Null, &Context::default())?;
        let mut made =
            Made { columns: table.result_columns(), what: What::Json(Box::new(document), Arc::new(table)) };
        self.count_nodes(made.columns.len())?;
        made.name_columns(alias)?;
        Ok((alias.name.clone(), made))
    }
}

/// The collations of the columns.
pub(super) fn collations(rows: &ast::JsonRows) -> Result<Vec<Derivation>, SqlError> {
    let mut all = Vec::new();
    for column in &rows.columns {
        match column {
            ast::JsonColumn::Nested(nested) => all.extend(collations(nested)?),
            ast::JsonColumn::Value(column) if column.charset.is_some() || column.collation.is_some() => {
                let collation =
                    CharsetClauses { charset: column.charset.clone(), collation: column.collation.clone() }
                        .resolve()?;
                let collation =
                    collation.filter(|own| twofold_expr::collation::charset(*own).name == "utf8mb4");
                let other = || SqlError::not_supported("a character set other than utf8mb4 in JSON_TABLE");
                all.push(Derivation::Implicit(collation.ok_or_else(other)?));
            }
            _ => all.push(Derivation::LITERAL),
        }
    }
    Ok(all)
}

fn string(literal: &Literal) -> Result<String, SqlError> {
    let other = || syntax_error(format_args!("Expected: a string in JSON_TABLE, found: {literal}"));
    literal.text().map(str::to_owned).ok_or_else(other)
}

fn table(rows: &ast::JsonRows) -> Result<JsonTable, SqlError> {
    Ok(JsonTable {
        path: string(&rows.path)?,
        columns: rows.columns.iter().map(column).collect::<Result<_, _>>()?,
    })
}

fn column(column: &ast::JsonColumn) -> Result<JsonColumn, SqlError> {
    let fallback = |clause: &Option<Fallback<Literal>>| match clause {
        None | Some(Fallback::Null) => Ok(Some("null".to_owned())),
        Some(Fallback::Default(literal)) => string(literal).map(Some),
        Some(Fallback::Error) => Ok(None),
    };
    Ok(match column {
        ast::JsonColumn::Ordinal(name) => JsonColumn::Ordinal(name.clone()),
        ast::JsonColumn::Nested(nested) => JsonColumn::Nested(table(nested)?),
        ast::JsonColumn::Value(column) => {
            let sql_type = column.type_name.column_type(&column.name)?;
            crate::refuse([(
                matches!(sql_type, SqlType::Enum(_) | SqlType::Bit(_)),
                "ENUM, SET and BIT columns in JSON_TABLE",
            )])?;
            JsonColumn::Value(ValueColumn {
                name: column.name.clone(),
                sql_type,
                path: string(&column.path)?,
                tests_existence: column.tests_existence,
                on_empty: fallback(&column.fallbacks[0])?,
                on_error: fallback(&column.fallbacks[1])?,
            })
        }
    })
}

/// A path and its columns in the canonical text of a view.
pub(crate) fn rows_text(rows: &ast::JsonRows, view: ViewText<'_>) -> Result<String, SqlError> {
    let texts = rows.columns.iter().map(|column| match column {
        ast::JsonColumn::Ordinal(name) => Ok(format!("{} for ordinality", quoted(name))),
        ast::JsonColumn::Nested(nested) => Ok(format!("nested path {}", rows_text(nested, view)?)),
        ast::JsonColumn::Value(column) => column_text(column, view),
    });
    Ok(format!("{} columns ({})", rows.path, texts.collect::<Result<Vec<_>, SqlError>>()?.join(", ")))
}

fn column_text(column: &ast::JsonValueColumn, view: ViewText<'_>) -> Result<String, SqlError> {
    let sql_type = column.type_name.column_type(&column.name)?;
    let mut text = format!("{} {sql_type}", quoted(&column.name));
    let has_clauses = column.charset.is_some() || column.collation.is_some();
    if has_clauses || sql_type.is_text() && sql_type != SqlType::Json && view.has_default_collation {
        text += " character set utf8mb4";
    }
    if let Some(collation) = &column.collation {
        text += &format!(" collate {collation}");
    }
    text += &format!("{} path {}", if column.tests_existence { " exists" } else { "" }, column.path);
    for (fallback, event) in column.fallbacks.iter().zip(["empty", "error"]) {
        text += &match fallback {
            None => continue,
            Some(Fallback::Null) => format!(" null on {event}"),
            Some(Fallback::Error) => format!(" error on {event}"),
            Some(Fallback::Default(value)) => format!(" default {value} on {event}"),
        };
    }
    Ok(text)
}
