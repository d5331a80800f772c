//! RENAME TABLE.

use std::collections::BTreeMap;

use twofold_expr::error::{SqlError, codes};
use twofold_proto::catalog::{
    redefine::{Redefinition, ViewRename},
    sql_view::SqlView,
};
use twofold_sql_accounts::{name::TableName, privilege::Privilege};
use twofold_sql_syntax::ast;

use crate::{Binder, Define};

/// Error 1050.
pub fn table_exists(name: &TableName) -> SqlError {
    SqlError::new(codes::TABLE_EXISTS, format!("Table '{}' already exists", name.table))
}

impl Binder<'_> {
    /// Whether the catalog has a table or a view of this name. Temporary tables do not count.
    pub(crate) fn is_taken(&self, name: &TableName) -> bool {
        (self.tables)(&name.catalog()).is_some() || self.catalog_view(name).is_some()
    }

    /// Follows the pairs from left to right, and returns their net effect.
    pub(super) fn rename_tables(&self, pairs: &[(ast::Name, ast::Name)]) -> Result<Define, SqlError> {
        // For each name that a pair has touched: the original name of the object that has it now.
        let mut holders: BTreeMap<TableName, Option<TableName>> = BTreeMap::new();
        for (from, to) in pairs {
            let (from, to) = (self.changed(from)?, self.changed(to)?);
            self.session.require_on_table(Privilege::Alter | Privilege::Drop, &from)?;
            self.session.require_on_table(Privilege::Create | Privilege::Insert, &to)?;
            to.check_new()?;
            let holder = |name: &TableName| {
                holders.get(name).cloned().unwrap_or_else(|| self.is_taken(name).then(|| name.clone()))
            };
            let Some(original) = holder(&from) else {
                return Err(SqlError::new(codes::NO_SUCH_TABLE, format!("Table '{from}' doesn't exist")));
            };
            if holder(&to).is_some() {
                return Err(table_exists(&to));
            }
            if from.database != to.database && self.catalog_view(&original).is_some() {
                let text =
                    format!("Changing schema from '{}' to '{}' is not allowed.", from.database, to.database);
                return Err(SqlError::new(codes::VIEW_MOVED, text));
            }
            holders.extend([(from, None), (to, Some(original))]);
        }
        let (mut tables, mut views) = (Vec::new(), Vec::new());
        for (name, original) in holders {
            let Some(original) = original.filter(|original| *original != name) else { continue };
            tables.extend(
                (self.tables)(&original.catalog()).map(|old| Redefinition::rename(&old, name.catalog())),
            );
            let view = self.catalog_view(&original);
            views.extend(view.map(|old| ViewRename { old: SqlView::clone(&old), name: name.catalog() }));
        }
        Ok(Define::Rename { tables, views })
    }
}
