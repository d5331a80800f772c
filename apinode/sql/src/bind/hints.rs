//! USE, FORCE and IGNORE INDEX.

use sqlparser::ast::{self, TableIndexHintForClause, TableIndexHintType};

use super::{IndexHints, Source, refuse};
use crate::error::{SqlError, codes};

/// The hints of the table reference from which `source` was bound.
pub(super) fn index_hints(factor: &ast::TableFactor, source: &Source) -> Result<IndexHints, SqlError> {
    let ast::TableFactor::Table { index_hints: hints, .. } = factor else { return Ok(IndexHints::default()) };
    let indexes = source.table().map_or(&[][..], |table| &table.schema.indexes);
    let is_keyless = source.table().is_some_and(|table| super::is_keyless(&table.schema));
    let position = |name: &ast::Ident| {
        let found = indexes.iter().position(|index| {
            index.is_public()
                && !(is_keyless && index.columns.is_empty())
                && index.name.eq_ignore_ascii_case(&name.value)
        });
        found.ok_or_else(|| {
            let text = format!("Key '{}' doesn't exist in table '{}'", name.value, source.alias);
            SqlError::new(codes::NO_SUCH_KEY, text)
        })
    };
    let (mut used, mut ignored) = (Vec::new(), Vec::new());
    for hint in hints {
        if hint.index_names.is_empty() && hint.hint_type != TableIndexHintType::Use {
            let text =
                format!("You have an error in your SQL syntax: {} INDEX needs an index", hint.hint_type);
            return Err(SqlError::new(codes::SYNTAX, text));
        }
        let is_for_order = !matches!(hint.for_clause, None | Some(TableIndexHintForClause::Join));
        refuse([(is_for_order, "index hints FOR ORDER BY and FOR GROUP BY")])?;
        let list = if hint.hint_type == TableIndexHintType::Ignore { &mut ignored } else { &mut used };
        for name in &hint.index_names {
            list.push(position(name)?);
        }
    }
    let has = |wanted| hints.iter().any(|hint| hint.hint_type == wanted);
    let (uses, force) = (has(TableIndexHintType::Use), has(TableIndexHintType::Force));
    if uses && force {
        return Err(SqlError::new(codes::WRONG_USAGE, "Incorrect usage of USE INDEX and FORCE INDEX"));
    }
    let is_ignored = |index: &usize| ignored.contains(index) || (uses || force) && !used.contains(index);
    Ok(IndexHints { ignored: (0..indexes.len()).filter(is_ignored).collect(), force })
}
