//! USE, FORCE and IGNORE INDEX.

use sqlparser::ast::{self, TableIndexHintForClause, TableIndexHintType};
use twofold_expr::error::{SqlError, codes};

use crate::bind::{IndexHints, tree::Source};

/// The hints of the table reference from which `source` was bound.
pub(in crate::bind) fn index_hints(
    factor: &ast::TableFactor,
    source: &Source,
) -> Result<IndexHints, SqlError> {
    let ast::TableFactor::Table { index_hints: hints, .. } = factor else { return Ok(IndexHints::default()) };
    let indexes = source.table().map_or(&[][..], |table| &table.schema.indexes);
    let is_keyless = source.table().is_some_and(|table| table.schema.def().is_keyless());
    let position = |name: &ast::Ident| {
        let found = indexes.iter().position(|index| {
            source.table().is_some_and(|table| table.schema.is_usable(index))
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
        let positions = hint.index_names.iter().map(position).collect::<Result<Vec<_>, _>>()?;
        match hint.hint_type {
            _ if !is_for_rows(hint) => {}
            TableIndexHintType::Ignore => ignored.extend(positions),
            _ => used.extend(positions),
        }
    }
    let has = |wanted| hints.iter().any(|hint| hint.hint_type == wanted);
    let (uses, force) = (has(TableIndexHintType::Use), has(TableIndexHintType::Force));
    if uses && force {
        return Err(SqlError::new(codes::WRONG_USAGE, "Incorrect usage of USE INDEX and FORCE INDEX"));
    }
    let restricts =
        hints.iter().any(|hint| hint.hint_type != TableIndexHintType::Ignore && is_for_rows(hint));
    let force = force && restricts;
    let is_ignored = |index: &usize| ignored.contains(index) || restricts && !used.contains(index);
    Ok(IndexHints { ignored: (0..indexes.len()).filter(is_ignored).collect(), force })
}

/// Whether a hint is about finding rows. One FOR ORDER BY or FOR GROUP BY is only checked: the planner chooses an index for order by
/// its cost.
fn is_for_rows(hint: &ast::TableIndexHints) -> bool {
    matches!(hint.for_clause, None | Some(TableIndexHintForClause::Join))
}
