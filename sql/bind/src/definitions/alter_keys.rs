//! Applies the index clauses of ALTER TABLE, and makes the remaining indexes follow their columns.

use std::collections::BTreeMap;

use twofold_expr::error::{SqlError, codes};
use twofold_proto::catalog::{Index, IndexRole, PartOptions, Table};
use twofold_sql_syntax::alter::Clause;

use super::{
    alter_columns::DraftColumns,
    column_def::Columns,
    index::cannot_drop,
    key::{Indexed, Key, checked_prefix},
};
use crate::{PRIMARY, expressions::names::same_name, tree::BoundTable};

/// A secondary index of the old table that stays.
struct Kept<'c> {
    index: &'c Index,
    new_name: Option<&'c String>,
}

impl Kept<'_> {
    fn name(&self) -> &String {
        self.new_name.unwrap_or(&self.index.name)
    }
}

/// The keys of the old table that stay.
pub(super) struct DraftKeys<'c> {
    old: &'c BoundTable,
    keeps_primary_key: bool,
    kept: Vec<Kept<'c>>,
}

impl<'c> DraftKeys<'c> {
    /// Applies DROP INDEX for the names in `dropped`, and the clauses that change an index.
    pub fn new(
        old: &'c BoundTable,
        dropped: &[&str],
        clauses: &'c [Clause],
    ) -> Result<DraftKeys<'c>, SqlError> {
        let secondary =
            old.schema.indexes.iter().filter(|index| !index.columns.is_empty() && !index.state.is_going());
        let kept = secondary
            // The statement abandons the replacement of a vector index, which is then started again.
            .filter(|index| index.role == IndexRole::Declared)
            .map(|index| Kept { index, new_name: None })
            .collect();
        let mut keys = DraftKeys { old, keeps_primary_key: !old.schema.declared_key().is_empty(), kept };
        for name in dropped {
            if !(same_name(name, PRIMARY) && std::mem::take(&mut keys.keeps_primary_key)) {
                keys.kept.remove(keys.untouched(name).map_err(|_| cannot_drop(name))?);
            }
        }
        for clause in clauses {
            match clause {
                Clause::RenameIndex(old, new) => {
                    if let Some(name) = [old, new].into_iter().find(|name| same_name(name, PRIMARY)) {
                        return Err(SqlError::new(
                            codes::WRONG_KEY_NAME,
                            format!("Incorrect index name '{name}'"),
                        ));
                    }
                    let at = keys.untouched(old)?;
                    keys.kept[at].new_name = Some(new);
                }
                Clause::IndexVisibility(name, _) if name.eq_ignore_ascii_case(crate::PRIMARY) => {}
                Clause::IndexVisibility(name, _) => _ = keys.untouched(name)?,
                _ => {}
            }
        }
        Ok(keys)
    }

    /// The position of the old index with this name, unless a clause has dropped or renamed it.
    fn untouched(&self, name: &str) -> Result<usize, SqlError> {
        let found =
            self.kept.iter().position(|key| key.new_name.is_none() && same_name(&key.index.name, name));
        let text = || format!("Key '{name}' doesn't exist in table '{}'", self.old.name.table);
        found.ok_or_else(|| SqlError::new(codes::NO_SUCH_KEY, text()))
    }

    /// Whether an index that stays covers this column of the old table.
    pub fn covers(&self, column: u16) -> bool {
        self.kept.iter().any(|kept| kept.index.columns.contains(&column))
    }

    /// Declares the keys for the new columns, ahead of those that the statement declares. A key loses the columns that are dropped,
    /// and goes with the last one.
    pub fn bind(&mut self, drafts: &DraftColumns<'_>, columns: &mut Columns) -> Result<(), SqlError> {
        let old = self.old.schema.table();
        let follow = |index: Option<&Index>, origins: &[u16]| {
            let part = |(position, &origin): (usize, &u16)| {
                let part = index.map(|index| index.part(position)).unwrap_or_default();
                if let Some(text) = old.column(origin).key_expression() {
                    return Some((Indexed::Expression(text.to_owned()), part));
                }
                let column = &columns.list[drafts.successor(origin).or(drafts.namesake(origin))?];
                // A prefix is dropped if the column has become shorter, or is no longer a string.
                let prefix = part.prefix.filter(|_| checked_prefix(column, part.prefix).is_ok());
                Some((Indexed::Column(column.name.clone()), PartOptions { prefix, ..part }))
            };
            let parts: Vec<_> = origins.iter().enumerate().filter_map(part).collect();
            let is_unchanged =
                !origins.iter().any(|&origin| drafts.redefines(origin) || drafts.namesake(origin).is_some());
            let options = index.map(|it| (it.method.clone(), it.is_invisible, it.comment.clone()));
            let (method, is_invisible, comment) = options.unwrap_or_default();
            (!parts.is_empty()).then_some(Key {
                name: None,
                parts,
                method,
                is_invisible,
                comment,
                unique: true,
                is_unchanged,
            })
        };
        let primary_key = follow(old.primary_index(), old.declared_key()).filter(|_| self.keeps_primary_key);
        let mut indexes = Vec::new();
        self.kept.retain(|kept| {
            let Some(key) = follow(Some(kept.index), &kept.index.columns) else { return false };
            indexes.push(Key { name: Some(kept.name().clone()), unique: kept.index.is_unique(), ..key });
            // An index on a replaced column is built again.
            kept.index.columns.iter().all(|&origin| drafts.namesake(origin).is_none())
        });
        columns.indexes.splice(..0, indexes);
        primary_key.map_or(Ok(()), |key| columns.set_key(key))
    }

    /// Completes the new table, and returns the new names of the secondary indexes that stay, by their old names.
    pub fn finish(&self, new: &mut Table) -> BTreeMap<String, String> {
        // In a table of another frontend, the index on the primary key is optional and can have any name.
        let own =
            self.old.schema.indexes.iter().filter(|index| index.columns.is_empty() && index.is_public());
        if self.keeps_primary_key && own.clone().all(|index| index.name != PRIMARY) {
            new.indexes.splice(..1, own.map(|index| Index::new(&*index.name, Vec::new())));
        }
        let prefixes = self.old.schema.indexes.iter().filter(|index| {
            let is_needed = || {
                new.primary_index().is_some_and(|own| {
                    own.role == IndexRole::KeyPrefixes
                        && own.columns.iter().any(|at| index.columns.contains(at))
                })
            };
            self.keeps_primary_key && index.role == IndexRole::KeyPrefixes && is_needed()
        });
        let unchanged = prefixes.map(|index| (index.name.clone(), index.name.clone()));
        self.kept.iter().map(|kept| (kept.index.name.clone(), kept.name().clone())).chain(unchanged).collect()
    }
}
