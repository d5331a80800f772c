//! CREATE INDEX.

use sqlparser::ast::{self, AlterTableOperation};
use twofold_expr::error::{SqlError, codes};

use super::define::Define;
use crate::{
    bind::{Binder, identifier, refuse},
    parse::alter::{Algorithm, Clause, Lock},
    privilege::Privilege,
};

impl Binder<'_> {
    pub(super) fn create_index(&self, create: &ast::CreateIndex) -> Result<Define, SqlError> {
        let plain = ast::CreateIndex {
            using: create.using.clone(),
            unique: create.unique,
            index_options: create.index_options.clone(),
            alter_options: create.alter_options.clone(),
            include: vec![],
            with: vec![],
            nulls_distinct: None,
            predicate: None,
            concurrently: false,
            r#async: false,
            ..create.clone()
        };
        refuse([
            (create.if_not_exists, "IF NOT EXISTS for an index"),
            (plain != *create, "this form of CREATE INDEX"),
        ])?;
        let name = create.name.as_ref().map(identifier).transpose()?.map(ast::Ident::new);
        let (index_type, columns) = (create.using.clone(), create.columns.clone());
        let index_options = create.index_options.clone();
        let index = match create.unique {
            false => ast::IndexConstraint { display_as_key: false, name, index_type, columns, index_options }
                .into(),
            true => ast::TableConstraint::Unique(ast::UniqueConstraint {
                name: None,
                index_name: name,
                index_type_display: ast::KeyOrIndexDisplay::Index,
                index_type,
                columns,
                include: Vec::new(),
                index_options,
                characteristics: None,
                nulls_distinct: ast::NullsDistinctOption::None,
            }),
        };
        let mut clauses = vec![Clause::Add(Box::new(index))];
        for option in &create.alter_options {
            clauses.push(match option {
                AlterTableOperation::Algorithm { algorithm, .. } => {
                    Clause::Algorithm(Algorithm::from_name(&algorithm.to_string())?)
                }
                AlterTableOperation::Lock { lock, .. } => Clause::Lock(Lock::from_name(&lock.to_string())?),
                other => return Err(SqlError::not_supported(other)),
            });
        }
        self.alter_table(&create.table_name, &clauses, Privilege::Index)
    }
}

/// There is no such index.
pub fn cannot_drop(name: &str) -> SqlError {
    SqlError::new(codes::CANNOT_DROP_KEY, format!("Can't DROP '{name}'; check that column/key exists"))
}

/// There is such an index already.
pub fn duplicate_name(name: &str) -> SqlError {
    SqlError::new(codes::DUPLICATE_KEY_NAME, format!("Duplicate key name '{name}'"))
}
