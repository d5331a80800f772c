//! Locking clauses and LOCK TABLES.

use twofold_expr::error::{SqlError, codes};
use twofold_sql_accounts::{name::TableName, privilege::Privilege};
use twofold_sql_syntax::{ast, flush::Flush};

use crate::{
    Binder, Lock, Transaction,
    tree::{BoundTable, Given, Made, Rows, Select, Source, What},
};

/// A table of LOCK TABLES.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableLock {
    /// A base table.
    pub name: TableName,
    /// WRITE, as opposed to READ.
    pub is_write: bool,
}

impl Binder<'_> {
    /// Applies FOR UPDATE or FOR SHARE to a query.
    pub(super) fn locking_clause(
        &self,
        clause: &ast::LockClause,
        select: &mut Select,
    ) -> Result<(), SqlError> {
        let (lock, when_locked) =
            (if clause.is_exclusive { Lock::Exclusive } else { Lock::Shared }, clause.when_locked);
        let check =
            |source: &Source| if lock == Lock::Exclusive { self.require_locking(source) } else { Ok(()) };
        let Some(name) = &clause.of else {
            select.locked_sources().iter().try_for_each(check)?;
            select.add_lock(lock, when_locked);
            return Ok(());
        };
        let parts = name.parts();
        let Some(source) = select.from.sources.iter_mut().find(|source| source.is_meant(&parts)) else {
            let text = format!("Unresolved table name `{}` in locking clause.", parts.join("`.`"));
            return Err(SqlError::new(codes::UNRESOLVED_TABLE_LOCK, text));
        };
        if source.lock != Lock::None {
            let text = format!("Table `{}` appears in multiple locking clauses.", source.alias);
            return Err(SqlError::new(codes::DUPLICATE_TABLE_LOCK, text));
        }
        check(source)?;
        source.add_lock(lock, when_locked);
        Ok(())
    }

    pub(crate) fn flush(&self, flush: &Flush) -> Result<Transaction, SqlError> {
        self.session.require(Privilege::Reload)?;
        let lock = |name: &ast::Name| {
            let name = self.table_name(name)?;
            self.session.require_on_database(Privilege::LockTables, &name.database)?;
            self.require(Privilege::Select, &name)?;
            Ok(TableLock { name: self.table_of(name, None)?.name, is_write: false })
        };
        Ok(match &flush.tables[..] {
            _ if !flush.locks => Transaction::Flush { resets_status: flush.resets_status },
            [] => Transaction::LockAllTables,
            names => Transaction::LockBaseTables(names.iter().map(lock).collect::<Result<_, SqlError>>()?),
        })
    }

    /// LOCK TABLES. A view stands for all tables that it reads.
    pub(crate) fn lock_tables(&self, tables: &[(ast::Name, bool)]) -> Result<Transaction, SqlError> {
        let mut locks = Vec::new();
        for &(ref table, is_write) in tables {
            let name = self.table_name(table)?;
            if !self.has_temporary(&name) {
                self.session.require_on_database(Privilege::LockTables, &name.database)?;
            }
            self.require(Privilege::Select, &name)?;

            let Some(view) = self.expand_view(&name)? else {
                locks.push(TableLock { name: self.table_of(name, None)?.name, is_write });
                continue;
            };
            view.each_table(&mut |table| locks.push(TableLock { name: table.name.clone(), is_write }));
        }
        Ok(if locks.is_empty() { Transaction::LockTables } else { Transaction::LockBaseTables(locks) })
    }
}

impl Made {
    /// Visits the tables that it reads, including those of its subqueries.
    fn each_table(&self, visit: &mut dyn FnMut(&BoundTable)) {
        match &self.what {
            What::Parts(parts) => parts.iter().for_each(|part| part.select.each_table(visit)),
            What::Recursive(recursive) => {
                let anchor = recursive.anchor.iter().map(|part| &part.select);
                anchor.chain(&recursive.steps).for_each(|select| select.each_table(visit));
            }
            What::Redis(source) => source.databases.iter().for_each(|database| visit(&database.heads)),
            What::System(_) | What::Previous(_) | What::Json(..) | What::Supplied => {}
        }
    }
}

impl Select {
    fn each_table(&self, visit: &mut dyn FnMut(&BoundTable)) {
        for source in &self.from.sources {
            match &source.rows {
                Rows::Table(table) => visit(table),
                Rows::Made(made) => made.each_table(visit),
            }
        }
        for given in &self.given {
            if let Given::Subquery(subquery) = given {
                subquery.select.each_table(visit);
            }
        }
        for apply in self.applied.iter().chain(self.group.iter().flat_map(|group| &group.applied)) {
            apply.subquery.select.each_table(visit);
        }
    }
}
