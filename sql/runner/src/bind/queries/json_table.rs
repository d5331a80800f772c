//! JSON_TABLE in FROM.

use std::sync::Arc;

use sqlparser::ast::{self, JsonTableColumn, JsonTableColumnErrorHandling, TableFactor};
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

use crate::{
    bind::{
        Binder,
        definitions::{charset::CharsetClauses, check_text, view_text::ViewText},
        expressions::{data_type::column_type, json, names::Names},
        syntax_error,
        tree::{Made, What},
    },
    parse::{query_of_table, text::quoted},
};

impl Binder<'_> {
    /// JSON_TABLE as the first source of a query, where its document can read only the enclosing queries.
    pub(in crate::bind) fn json_table(
        &self,
        factor: &TableFactor,
        names: &Names<'_>,
    ) -> Result<(String, Made), SqlError> {
        let TableFactor::JsonTable { json_expr, json_path, columns, alias: Some(alias) } = factor else {
            return Err(SqlError::new(
                codes::TABLE_FUNCTION_ALIAS,
                "Every table function must have an alias",
            ));
        };
        let names = Names { clause: "a table function argument", ..*names };
        let document = json::document(self.expr(json_expr, &names)?, 0, "json_table");
        let mut reads_answer = false;
        document.each_column(&mut |_| reads_answer = true);
        crate::bind::refuse([(reads_answer, "a correlated subquery as the document of JSON_TABLE")])?;
        let table = table(json_path, columns)?;
        // This checks the paths and the defaults.
        table.rows(&Datum::Null, &Context::default())?;
        let mut made =
            Made { columns: table.result_columns(), what: What::Json(Box::new(document), Arc::new(table)) };
        self.count_nodes(made.columns.len())?;
        made.name_columns(alias)?;
        Ok((alias.name.value.clone(), made))
    }

    /// How the values of each column compare.
    pub(super) fn json_collations(&self, columns: &[JsonTableColumn]) -> Result<Vec<Derivation>, SqlError> {
        let (declared, mut all) = (&self.parsed.mysql.json_charsets, Vec::new());
        for column in columns {
            match column {
                JsonTableColumn::Nested(nested) => all.extend(self.json_collations(&nested.columns)?),
                JsonTableColumn::Named(named)
                    if let Some((_, names)) =
                        declared.iter().find(|(at, _)| *at == named.name.span.start) =>
                {
                    let [charset, collation] = names
                        .each_ref()
                        .map(|name| Some(name.as_ref()?.0.first()?.as_ident()?.value.clone()));
                    let collation = CharsetClauses { charset, collation }.resolve()?;
                    let collation =
                        collation.filter(|own| twofold_expr::collation::charset(*own).name == "utf8mb4");
                    let other =
                        || SqlError::not_supported("a character set other than utf8mb4 in JSON_TABLE");
                    all.push(Derivation::Implicit(collation.ok_or_else(other)?));
                }
                _ => all.push(Derivation::LITERAL),
            }
        }
        Ok(all)
    }
}

/// JSON_TABLE after other sources, whose columns it can read: `LATERAL (SELECT * FROM JSON_TABLE(…) alias) alias`.
pub(in crate::bind) fn lateral(factor: &TableFactor, alias: &ast::TableAlias) -> TableFactor {
    let (subquery, alias) = (query_of_table(factor.clone()), Some(alias.clone()));
    TableFactor::Derived { lateral: true, subquery, alias, sample: None }
}

fn string(literal: &ast::ValueWithSpan) -> Result<String, SqlError> {
    literal
        .clone()
        .into_string()
        .ok_or_else(|| syntax_error(format_args!("Expected: a string in JSON_TABLE, found: {literal}")))
}

fn table(path: &ast::ValueWithSpan, columns: &[JsonTableColumn]) -> Result<JsonTable, SqlError> {
    Ok(JsonTable { path: string(path)?, columns: columns.iter().map(column).collect::<Result<_, _>>()? })
}

fn column(column: &JsonTableColumn) -> Result<JsonColumn, SqlError> {
    let fallback = |clause: &Option<JsonTableColumnErrorHandling>| match clause {
        None | Some(JsonTableColumnErrorHandling::Null) => Ok(Some("null".to_owned())),
        Some(JsonTableColumnErrorHandling::Default(literal)) => string(literal).map(Some),
        Some(JsonTableColumnErrorHandling::Error) => Ok(None),
    };
    Ok(match column {
        JsonTableColumn::ForOrdinality(name) => JsonColumn::Ordinal(name.value.clone()),
        JsonTableColumn::Nested(nested) => JsonColumn::Nested(table(&nested.path, &nested.columns)?),
        JsonTableColumn::Named(named) => {
            let sql_type = column_type(&named.name.value, &named.r#type)?;
            crate::bind::refuse([(
                matches!(sql_type, SqlType::Enum(_) | SqlType::Bit(_)),
                "ENUM, SET and BIT columns in JSON_TABLE",
            )])?;
            JsonColumn::Value(ValueColumn {
                name: named.name.value.clone(),
                sql_type,
                path: string(&named.path)?,
                tests_existence: named.exists,
                on_empty: fallback(&named.on_empty)?,
                on_error: fallback(&named.on_error)?,
            })
        }
    })
}

/// A path and its columns in the canonical text of a view.
pub(in crate::bind) fn columns_text(
    path: &ast::ValueWithSpan,
    columns: &[JsonTableColumn],
    view: ViewText<'_>,
) -> Result<String, SqlError> {
    let texts = columns.iter().map(|column| match column {
        JsonTableColumn::ForOrdinality(name) => Ok(format!("{} for ordinality", quoted(&name.value))),
        JsonTableColumn::Nested(nested) => {
            Ok(format!("nested path {}", columns_text(&nested.path, &nested.columns, view)?))
        }
        JsonTableColumn::Named(named) => column_text(named, view),
    });
    let texts = texts.collect::<Result<Vec<_>, SqlError>>()?;
    Ok(format!("{} columns ({})", check_text::string(&string(path)?), texts.join(", ")))
}

fn column_text(column: &ast::JsonTableNamedColumn, view: ViewText<'_>) -> Result<String, SqlError> {
    let literal = |text| string(text).map(|text| check_text::string(&text));
    let sql_type = column_type(&column.name.value, &column.r#type)?;
    let mut text = format!("{} {sql_type}", quoted(&column.name.value));
    let clauses = view.parsed.mysql.json_charsets.iter().find(|(at, _)| *at == column.name.span.start);
    if clauses.is_some() || sql_type.is_text() && sql_type != SqlType::Json && view.has_default_collation {
        text += " character set utf8mb4";
    }
    if let Some((_, [_, Some(collation)])) = clauses {
        text += &format!(" collate {collation}");
    }
    text += &format!("{} path {}", if column.exists { " exists" } else { "" }, literal(&column.path)?);
    for (handling, event) in [(&column.on_empty, "empty"), (&column.on_error, "error")] {
        text += &match handling {
            None => continue,
            Some(JsonTableColumnErrorHandling::Null) => format!(" null on {event}"),
            Some(JsonTableColumnErrorHandling::Error) => format!(" error on {event}"),
            Some(JsonTableColumnErrorHandling::Default(value)) => {
                format!(" default {} on {event}", literal(value)?)
            }
        };
    }
    Ok(text)
}
