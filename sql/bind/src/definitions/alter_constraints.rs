//! Applies the constraint clauses of ALTER TABLE, and makes the remaining constraints follow the table's columns and indexes.

use twofold_expr::error::{SqlError, codes};
use twofold_proto::catalog::{
    Table,
    constraint::{CheckState, Constraints, ForeignKey, Relation, Revision, rename_columns},
    schema::Schema,
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::alter::{Clause, ConstraintKind};

use super::{
    alter_columns::DraftColumns,
    alter_method::keeps_meaning,
    constraint::{Declaration, Scope, check_of_column, column_declarations, index_needed, read_columns},
    index::cannot_drop,
};
use crate::table::published;
use crate::{Binder, PRIMARY, TableAlteration, expressions::names::same_name};

/// The constraints of the old table that stay.
pub(super) struct DraftConstraints<'c> {
    old: &'c Schema,
    pub kept: Constraints,
    /// The primary key and unique indexes that DROP CONSTRAINT names.
    pub dropped_indexes: Vec<&'c str>,
}

/// What a clause names.
enum Found {
    ForeignKey(usize),
    Check(usize),
    Index,
}

impl<'c> DraftConstraints<'c> {
    /// Applies the clauses that drop a constraint or change its enforcement.
    pub fn new(old: &'c Schema, clauses: &'c [Clause]) -> Result<DraftConstraints<'c>, SqlError> {
        let mut draft =
            DraftConstraints { old, kept: old.constraints().declared.clone(), dropped_indexes: Vec::new() };
        for clause in clauses {
            match clause {
                Clause::DropConstraint(kind, name) => match draft.find(*kind, name)? {
                    Found::ForeignKey(at) => _ = draft.kept.foreign_keys.remove(at),
                    Found::Check(at) => _ = draft.kept.checks.remove(at),
                    Found::Index => draft.dropped_indexes.push(name),
                },
                Clause::Enforce(kind, name, is_enforced) => {
                    let Found::Check(at) = draft.find(*kind, name)? else {
                        let text = format!(
                            "Altering constraint enforcement is not supported for the constraint '{name}'. Enforcement \
                             state alter is not supported for the PRIMARY, UNIQUE and FOREIGN KEY type constraints."
                        );
                        return Err(SqlError::new(codes::ALWAYS_ENFORCED, text));
                    };
                    draft.kept.checks[at].state =
                        if *is_enforced { CheckState::Enforced } else { CheckState::NotEnforced };
                }
                _ => {}
            }
        }
        draft.kept = published(&draft.kept);
        Ok(draft)
    }

    fn find(&self, kind: ConstraintKind, name: &str) -> Result<Found, SqlError> {
        let key =
            self.kept.foreign_keys.iter().position(|key| same_name(&key.name, name)).map(Found::ForeignKey);
        let check = self.kept.checks.iter().position(|check| same_name(&check.name, name)).map(Found::Check);
        let index = self.old.index_named(name).map(|at| &self.old.indexes[at]);
        let index = index.filter(|index| index.is_unique() || index.columns.is_empty()).map(|_| Found::Index);
        let (code, text) = match (kind, key, check, index) {
            (ConstraintKind::ForeignKey, key, ..) => return key.ok_or_else(|| cannot_drop(name)),
            (ConstraintKind::Check, _, Some(found), _)
            | (ConstraintKind::Any, Some(found), None, None)
            | (ConstraintKind::Any, None, Some(found), None)
            | (ConstraintKind::Any, None, None, Some(found)) => return Ok(found),
            (ConstraintKind::Check, ..) => {
                (codes::NO_SUCH_CHECK, format!("Check constraint '{name}' is not found in the table."))
            }
            (_, None, None, None) => {
                (codes::NO_SUCH_CONSTRAINT, format!("Constraint '{name}' does not exist."))
            }
            _ => (
                codes::AMBIGUOUS_CONSTRAINT,
                format!(
                    "Table has multiple constraints with the name '{name}'. Please use constraint specific 'DROP' clause."
                ),
            ),
        };
        Err(SqlError::new(code, text))
    }

    /// Fails if a constraint needs a column that is dropped or renamed. As in MySQL, a CHECK constraint that reads only a dropped
    /// column is dropped with it.
    pub fn check_columns(&mut self, columns: &DraftColumns<'_>) -> Result<(), SqlError> {
        for (at, column) in (0..).zip(&self.old.columns).filter(|(at, _)| !columns.keeps_name(*at)) {
            let name = &column.name;
            if columns.successor(at).is_none() {
                let has = |columns: &[String]| columns.iter().any(|column| same_name(column, name));
                let needed = |key: &ForeignKey| {
                    format!("Cannot drop column '{name}': needed in a foreign key constraint '{}'", key.name)
                };
                if let Some(key) = self.kept.foreign_keys.iter().find(|key| has(&key.columns)) {
                    return Err(SqlError::new(codes::COLUMN_NEEDED_BY_FOREIGN_KEY, needed(key)));
                }
                if let Some(relation) =
                    children(self.old, &self.kept).find(|child| has(&child.key.parent_columns))
                {
                    let child = TableName::from_catalog(&relation.child_name).table;
                    let text = format!("{} of table '{child}'", needed(&relation.key));
                    return Err(SqlError::new(codes::COLUMN_IS_REFERENCED, text));
                }
                self.kept.checks.retain(|check| read_columns(check) != [at]);
            }
            if let Some(check) = check_of_column(&self.kept, at) {
                let text = format!(
                    "Check constraint '{}' uses column '{name}', hence column cannot be dropped or renamed.",
                    check.name
                );
                return Err(SqlError::new(codes::COLUMN_NEEDED_BY_CHECK, text));
            }
        }
        Ok(())
    }
}

/// The foreign keys that reference a table, except those of its own that are not `kept`.
fn children<'s>(table: &'s Schema, kept: &'s Constraints) -> impl Iterator<Item = &'s Relation> {
    let relations = table.constraints().from_children.iter().map(|relation| &**relation);
    relations.filter(|relation| relation.child != table.id || kept.foreign_keys.contains(&relation.key))
}

impl Binder<'_> {
    /// The constraints that the clauses declare.
    pub(super) fn added_constraints(&self, clauses: &[Clause]) -> Result<Vec<Declaration>, SqlError> {
        let mut declarations = Vec::new();
        for clause in clauses {
            match clause {
                Clause::Add(constraint) => declarations.extend(self.declaration(constraint)?),
                Clause::AddColumn(column, _) | Clause::ChangeColumn(_, column, _) => {
                    declarations.extend(column_declarations(column));
                }
                _ => {}
            }
        }
        Ok(declarations)
    }
}

/// What an ALTER TABLE does to constraints.
#[derive(Clone, PartialEq, Debug)]
pub struct ConstraintPlan {
    /// The change of the catalog.
    pub revision: Revision,
    /// Whether a foreign key is added, or a CHECK constraint begins to be enforced.
    pub adds: bool,
    /// The constraints of the copy in a rebuild, which validate its rows as they arrive. The foreign keys that stay are left out,
    /// because the old table still enforces them.
    pub of_copy: Constraints,
}

impl TableAlteration {
    /// Whether it adds a constraint, or begins to enforce one.
    pub fn may_validate_rows(&self) -> bool {
        let before = &self.old.constraints().declared.checks;
        let mut enforced = self.constraints.checks.iter().filter(|check| check.state == CheckState::Enforced);
        self.adds_constraints()
            || enforced
                .any(|check| before.iter().any(|old| old.name == check.name && old.state != check.state))
    }

    /// Completes the constraints once the columns have their final collations, and adds the indexes that they need to the new table.
    ///
    /// # Errors
    /// If a new constraint is invalid, or the new table does not fit one that stays.
    pub fn plan_constraints(&mut self, scope: Scope<'_>) -> Result<ConstraintPlan, SqlError> {
        let old = self.old.clone();
        let names = self.new.columns.iter().zip(&self.origins).filter_map(|(new, origin)| {
            Some((old.columns[usize::from((*origin)?)].name.clone(), new.name.clone()))
        });
        let renamed_columns: Vec<(String, String)> = names.filter(|(old, new)| old != new).collect();
        let mut new = self.constraints.clone();
        for key in &mut new.foreign_keys {
            rename_columns(&mut key.columns, &renamed_columns);
            if key.parent == old.name {
                rename_columns(&mut key.parent_columns, &renamed_columns);
            }
        }
        let kept_keys = new.foreign_keys.len();
        let kept_name = |name: &String| self.kept_indexes.get(name).cloned();
        new.implicit_indexes = new.implicit_indexes.iter().filter_map(kept_name).collect();

        // The catalog renames the table in all constraints, so they are bound under its old name.
        let mut table = Table { name: old.name.clone(), ..self.new.clone() };
        scope.rebind(&table, &mut new)?;
        scope.add(&mut table, &mut new, &self.declarations)?;
        self.check_indexes(&table, &renamed_columns)?;
        scope.verify(&table, &new, &renamed_columns)?;
        if scope.session.checks_foreign_keys() {
            self.check_key_values()?;
        }
        self.new = Table { name: self.new.name.clone(), ..table };

        let before = published(&old.constraints().declared);
        let was_enforced = |name: &String| {
            let has = |all: &Constraints| {
                all.checks.iter().any(|check| check.name == *name && check.state == CheckState::Enforced)
            };
            has(&before) && has(&self.constraints)
        };
        let added_keys = &new.foreign_keys[kept_keys..];
        let adds = !added_keys.is_empty()
            || new
                .checks
                .iter()
                .any(|check| check.state == CheckState::Enforced && !was_enforced(&check.name));
        // Validation can fail, and then only a rebuild could take the other changes back.
        self.forces_rebuild |=
            adds && !self.only_adds_keys && self.in_place().is_none_or(|new| new != *old.table());
        let mut of_copy = Constraints { checks: new.checks.clone(), ..Constraints::default() };
        for key in added_keys.iter().filter(|_| scope.session.checks_foreign_keys()) {
            of_copy.foreign_keys.push(self.pending_in_copy(key)?);
        }
        let revision = Revision { old: old.constraints().declared.clone(), new, renamed_columns };
        Ok(ConstraintPlan { revision, adds, of_copy })
    }

    /// A new foreign key as the copy has it. One that references its own table finds the parents in the old table.
    fn pending_in_copy(&self, key: &ForeignKey) -> Result<ForeignKey, SqlError> {
        let pending = ForeignKey { is_pending: true, ..key.clone() };
        let is_resolved = |relation: Relation| relation.parent.is_some();
        if key.parent == self.old.name
            && !Relation::resolve(key, &self.new, Some(self.old.table())).is_some_and(is_resolved)
        {
            return Err(SqlError::not_supported(
                "a foreign key to a key that the same statement adds or changes",
            ));
        }
        Ok(pending)
    }

    /// Fails if a foreign key that stays loses its last index, in the child or in the parent.
    fn check_indexes(&self, table: &Table, renamed: &[(String, String)]) -> Result<(), SqlError> {
        let find = |names: &[String]| {
            let mut names = names.to_vec();
            rename_columns(&mut names, renamed);
            table.positions(&names)
        };
        for Relation { key, index, .. } in self.kept_relations() {
            if find(&key.columns).and_then(|columns| table.child_index(&columns)).is_none() {
                return Err(index_needed(
                    index.and_then(|id| self.old.index(id)).map_or(PRIMARY, |index| &index.name),
                ));
            }
        }
        for Relation { key, parent, .. } in children(&self.old, &self.constraints) {
            if find(&key.parent_columns).and_then(|columns| table.parent_key(columns)).is_none() {
                let index = parent.as_ref().and_then(|parent| parent.index.as_ref());
                return Err(index_needed(index.map_or(PRIMARY, |index| &index.name)));
            }
        }
        Ok(())
    }

    fn kept_relations(&self) -> impl Iterator<Item = &Relation> {
        let relations = self.old.constraints().to_parents.iter().map(|relation| &**relation);
        relations.filter(|relation| self.constraints.foreign_keys.contains(&relation.key))
    }

    /// Fails if the values of a column on either side of a foreign key could change.
    fn check_key_values(&self) -> Result<(), SqlError> {
        let refusal = |columns: &[u16], key: &ForeignKey| {
            let changed = self.new.columns.iter().zip(&self.origins).find_map(|(new, origin)| {
                let old = self.old.column(origin.filter(|origin| columns.contains(origin))?);
                (!keeps_meaning(old, new) || old.collation != new.collation).then_some(&old.name)
            })?;
            Some(format!("Cannot change column '{changed}': used in a foreign key constraint '{}'", key.name))
        };
        if let Some(text) =
            self.kept_relations().find_map(|relation| refusal(&relation.columns, &relation.key))
        {
            return Err(SqlError::new(codes::FOREIGN_KEY_COLUMN_CHANGED, text));
        }
        for Relation { key, parent, child_name, .. } in children(&self.old, &self.constraints) {
            if let Some(text) = parent.as_ref().and_then(|parent| refusal(&parent.columns, key)) {
                let text = format!("{text} of table '{}'", TableName::from_catalog(child_name));
                return Err(SqlError::new(codes::REFERENCED_COLUMN_CHANGED, text));
            }
        }
        Ok(())
    }
}
