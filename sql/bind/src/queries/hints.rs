//! USE, FORCE and IGNORE INDEX.

use twofold_expr::error::{SqlError, codes};
use twofold_sql_syntax::ast::{self, HintKind};

use crate::{IndexHints, tree::Source};

/// The hints of the table reference from which `source` was bound.
pub(crate) fn index_hints(factor: &ast::Table, source: &Source) -> Result<IndexHints, SqlError> {
    let ast::Table::Named(ast::NamedTable { hints, .. }) = factor else { return Ok(IndexHints::default()) };
    let indexes = source.table().map_or(&[][..], |table| &table.schema.indexes);
    let is_keyless = source.table().is_some_and(|table| table.schema.is_keyless());
    let position = |name: &String| {
        let found = indexes.iter().position(|index| {
            source.table().is_some_and(|table| table.schema.is_usable(index))
                && !(is_keyless && index.columns.is_empty())
                && index.name.eq_ignore_ascii_case(name)
        });
        found.ok_or_else(|| {
            let text = format!("Key '{}' doesn't exist in table '{}'", name, source.alias);
            SqlError::new(codes::NO_SUCH_KEY, text)
        })
    };
    let (mut used, mut ignored) = (Vec::new(), Vec::new());
    for hint in hints {
        if hint.indexes.is_empty() && hint.kind != HintKind::Use {
            let text =
                format!("You have an error in your SQL syntax: {} INDEX needs an index", hint.kind.keyword());
            return Err(SqlError::new(codes::SYNTAX, text));
        }
        let positions = hint.indexes.iter().map(position).collect::<Result<Vec<_>, _>>()?;
        match hint.kind {
            _ if hint.purpose.is_some() => {}
            HintKind::Ignore => ignored.extend(positions),
            _ => used.extend(positions),
        }
    }
    let has = |wanted| hints.iter().any(|hint| hint.kind == wanted);
    let (uses, force) = (has(HintKind::Use), has(HintKind::Force));
    if uses && force {
        return Err(SqlError::new(codes::WRONG_USAGE, "Incorrect usage of USE INDEX and FORCE INDEX"));
    }
    let restricts = hints.iter().any(|hint| hint.kind != HintKind::Ignore && hint.purpose.is_none());
    let force = force && restricts;
    let is_ignored = |index: &usize| ignored.contains(index) || restricts && !used.contains(index);
    Ok(IndexHints { ignored: (0..indexes.len()).filter(is_ignored).collect(), force })
}
