//! Temporary tables and CREATE TABLE … SELECT, which both start as [hidden tables](super::hidden).

use std::{collections::BTreeMap, sync::Arc};

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level},
};
use twofold_proto::{
    Durability,
    catalog::redefine::Redefinition,
    error::{Error, ErrorCode},
};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_bind::{Define, Fill, HiddenCreation, table_exists};
use twofold_sql_syntax::parse_in;
use twofold_sql_wire::result::Done;

use super::hidden::HiddenTable;
use crate::{
    Outcome, Output, Runner, Stop,
    context::SessionContext,
    ddl::{SchemaChange, SchemaChanges},
};

/// The most temporary tables of one session.
const TEMPORARY_MAX: usize = 1024;

/// A session's temporary tables. Dropping this drops them.
#[derive(Default)]
pub(crate) struct TemporaryTables {
    by_name: BTreeMap<TableName, HiddenTable>,
    /// Tables that were dropped in the open transaction. Removing one would roll back a transaction that has written to it.
    dropped: Vec<HiddenTable>,
}

/// Replaces a hidden table's name in an error message.
pub(crate) fn unhide(error: &mut SqlError, hidden: &TableName, name: &TableName) {
    // Otherwise table 1 would also match table 10.
    let mut rest =
        error.text.match_indices(&hidden.table).map(|(at, _)| &error.text[at + hidden.table.len()..]);
    if !rest.any(|rest| rest.starts_with(|next: char| next.is_ascii_digit())) {
        error.text = error.text.replace(&hidden.table, &name.table);
    }
}

impl SchemaChanges {
    /// Changes the temporary tables, and tells the binder.
    fn with_temporary<T>(
        &mut self,
        cx: &mut SessionContext,
        change: impl FnOnce(&mut TemporaryTables) -> T,
    ) -> T {
        let result = change(&mut self.temporary);
        let names =
            self.temporary.by_name.iter().map(|(name, hidden)| (name.catalog(), hidden.name.catalog()));
        let names: BTreeMap<String, String> = names.collect();
        let names = (!names.is_empty()).then(|| Arc::new(names));
        if cx.session.temporary_tables != names {
            cx.session.temporary_tables = names;
            cx.note_change();
        }
        result
    }

    /// Drops the session's temporary tables, before its variables are reset.
    pub(crate) fn drop_all_temporary(&mut self) {
        self.temporary = TemporaryTables::default();
    }

    /// Drops the temporary table of this name, if there is one.
    pub(crate) fn drop_temporary(&mut self, cx: &mut SessionContext, name: &TableName) {
        self.with_temporary(cx, |tables| tables.dropped.extend(tables.by_name.remove(name)));
    }

    /// Gives a temporary table a name that no other has.
    pub(crate) fn rename_temporary(&mut self, cx: &mut SessionContext, from: &TableName, to: &TableName) {
        self.with_temporary(cx, |tables| {
            let renamed = tables.by_name.remove(from).map(|hidden| (to.clone(), hidden));
            tables.by_name.extend(renamed);
        });
    }
}

impl Runner {
    /// After every statement: removes the tables that no transaction needs, and puts the others' names into its error.
    pub(crate) fn settle_temporary(&mut self, result: &mut Result<Outcome, Stop>) {
        if !self.transaction.is_open() {
            self.schema_changes.temporary.dropped.clear();
        }
        if let Err(Stop::Failed(error)) = result {
            self.schema_changes
                .temporary
                .by_name
                .iter()
                .for_each(|(name, hidden)| unhide(error, &hidden.name, name));
        }
    }
}

impl SchemaChange<'_> {
    /// CREATE TEMPORARY TABLE, CREATE TABLE … SELECT, or both at once.
    pub(crate) async fn create_via_hidden(
        &mut self,
        creation: &HiddenCreation,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Done, Stop> {
        let HiddenCreation { name, is_temporary, if_not_exists, .. } = creation;
        let tables = self.handle().tables();
        let exists = match is_temporary {
            true => self.schema_changes.temporary.by_name.contains_key(name),
            false => tables.table(&name.catalog()).is_ok() || tables.view(&name.catalog()).is_some(),
        };
        let result = match exists {
            true => Err(table_exists(name).into()),
            false => self.create_and_publish(creation, context, output).await,
        };
        match result {
            Err(Stop::Failed(error)) if *if_not_exists && error.code == codes::TABLE_EXISTS => {
                context.warnings.borrow_mut().push(Level::Note, error);
                Ok(Done::default())
            }
            other => other,
        }
    }

    async fn create_and_publish(
        &mut self,
        HiddenCreation { name, define, is_temporary, fill, .. }: &HiddenCreation,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Done, Stop> {
        if *is_temporary
            && self.schema_changes.temporary.by_name.len() + self.schema_changes.temporary.dropped.len()
                >= TEMPORARY_MAX
        {
            let text = format!(
                "A session can have at most {TEMPORARY_MAX} temporary tables, including those dropped in its transaction"
            );
            return Err(SqlError::new(codes::UNKNOWN_ERROR, text).into());
        }
        let hidden = self.reserve_hidden(&name.database, !is_temporary).await?;
        let mut define = define.clone();
        if let Define::CreateTable { table, .. } = &mut define {
            table.name = hidden.name.catalog();
        }
        self.define(&define, context).await?;
        let mut filled = Ok(Done::default());
        if let Some(fill) = fill {
            let durability = self.session.durability;
            // A system restart keeps the catalog, so the rows must be on disk before the table gets its name.
            if !is_temporary {
                self.session.durability = Some(Durability::Disk);
            }
            filled = self.fill(&hidden.name, fill, context, output).await;
            self.session.durability = durability;
        }
        match &mut filled {
            Ok(_) if *is_temporary => {
                drop(self.runner.schema_changes.with_temporary(&mut self.runner.cx, |tables| {
                    tables.by_name.insert(name.clone(), hidden)
                }))
            }
            Ok(_) => {
                let rename = Redefinition::rename(&*hidden.schema()?, name.catalog());
                self.rename(&[rename], &[]).await?;
            }
            Err(stop) => {
                if let Stop::Failed(error) = stop {
                    unhide(error, &hidden.name, name);
                }
                self.schema_changes.temporary.dropped.push(hidden);
            }
        }
        filled
    }

    /// Inserts the rows of a query. Without an open transaction, it commits them even if autocommit is off.
    async fn fill(
        &mut self,
        table: &TableName,
        fill: &Fill,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Done, Stop> {
        let columns = fill.columns.iter().map(|column| quoted(column)).collect::<Vec<_>>().join(",");
        let (database, table) = (quoted(&table.database), quoted(&table.table));
        let text = format!("{} INTO {database}.{table} ({columns}) {}", fill.verb, fill.query);
        let mut parsed = parse_in(&text, self.session.sql_mode)?;
        parsed.locals.clone_from(&fill.locals);
        let current = std::mem::replace(&mut self.session.database, fill.database.clone());
        let bound = self.bind(&parsed, context.parameters).await;
        self.session.database = current;
        let (insert, _) = bound?;
        let entered = self.enter_statement();
        let inserted = self.run_query(&insert, None, context, output).await;
        let result = self.leave(entered, inserted).await;
        // The table is discarded whatever becomes of this commit. Only a stored function can have written another one.
        if matches!(&result, Err(Stop::Failed(error)) if error.code == codes::COMMIT_PENDING)
            && insert.program_tables.is_none()
        {
            self.presence.check()?;
            let text = "the table was not created, because its rows were not committed in time";
            return Err(Error::new(ErrorCode::Timeout, text).into());
        }
        Ok(match result? {
            Outcome::Done(done) => done,
            Outcome::Rows => Done::default(),
        })
    }
}
