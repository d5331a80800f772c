//! Keeps a statement's reply back until no restart can undo it. See `docs/internals/durability.md`.
//!
//! A session's host defers the wait for the disks, so a statement waits once, however many requests and commits it has made.

use std::{cell::Cell, io};

use twofold_cluster_client::request::{Dependency, Request};
use twofold_expr::value::Datum;
use twofold_proto::error::{Error, ErrorClass};
use twofold_sql_bind::{Transaction, tree::Statement};
use twofold_sql_exec::statement::Compiled;

use super::{
    Host, Stop,
    handle::send_aside,
    output::{Gate, Output},
    run::{Outcome, Runner},
};
use crate::transaction::UsedTables;

pub(super) async fn await_safe(host: &dyn Host, dependency: Dependency) -> Result<(), Error> {
    dependency.outcome(send_aside(host, Request::AwaitSafe(dependency)).await)
}

/// Replaces the result of a statement, and its unsent rows, by the error of [`await_safe`].
#[cold]
pub(super) fn withdraw(result: Result<Outcome, Stop>, error: Error, output: &mut Output<'_>) -> Stop {
    output.rewind();
    match result {
        Err(gone @ Stop::Gone(_)) => gone,
        _ => error.into(),
    }
}

impl Runner {
    /// What the reply to a statement that has just ended must wait for. Within a transaction, only commits wait.
    #[inline]
    pub(super) fn awaited_after(
        &mut self,
        statement: &Statement,
        result: &Result<Outcome, Stop>,
    ) -> Option<Dependency> {
        let commits = matches!(statement, Statement::Transaction(Transaction::Commit { .. }));
        let in_transaction = self.transaction.is_alive() && !commits;
        let awaits =
            self.transaction.used_tables.awaits(self.session.durability, in_transaction, &*self.handle);
        if in_transaction && !self.handle.dependency().has_commit {
            return None;
        }
        let dependency = self.handle.take_dependency();
        if !in_transaction {
            self.transaction.used_tables = UsedTables::default();
        }
        let says_nothing = || match result {
            Ok(_) => matches!(statement, Statement::Transaction(Transaction::Rollback { .. })),
            Err(Stop::Failed(error)) => error
                .failure
                .as_ref()
                .is_some_and(|failure| failure.error.code.class() != ErrorClass::Permanent),
            Err(Stop::Gone(_)) => true,
        };
        (awaits && (dependency.has_commit || !says_nothing())).then_some(dependency)
    }

    /// What a reply must wait for, after a transaction that no statement has ended.
    pub(super) fn take_awaited(&mut self) -> Dependency {
        let awaits = std::mem::take(&mut self.transaction.used_tables).awaits(
            self.session.durability,
            false,
            &*self.handle,
        );
        Some(self.handle.take_dependency()).filter(|_| awaits).unwrap_or_default()
    }

    /// Waits for the commit that precedes a statement that could not be bound. The client is told that statement's error either way.
    pub(super) async fn await_implicit_commit(&mut self) {
        if self.transaction.used_tables.awaits(self.session.durability, true, &*self.handle) {
            _ = await_safe(&*self.handle, self.handle.take_dependency()).await;
        }
    }

    /// Like [`Runner::run`], and also keeps back the rows that are sent before the statement ends.
    pub(super) async fn run_gated(
        &mut self,
        statement: &Compiled,
        parameters: &[Datum],
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        let (host, failure) = (self.handle.host(), Cell::new(None));
        // The tables of a program are not known yet.
        let mut used =
            UsedTables { has_disk: statement.program_tables.is_some(), ..self.transaction.used_tables };
        statement.origin().into_iter().for_each(|origin| used.add(&origin.tables));
        let choice = self.session.durability;
        let in_transaction = self.transaction.is_open() || !self.session.autocommit;
        let check = async || {
            if !used.awaits(choice, in_transaction, &*host) {
                return Ok(());
            }
            // A writer can only report that its client is gone, so the cause is kept aside.
            await_safe(&*host, host.dependency()).await.map_err(|error| {
                failure.set(Some(error));
                io::ErrorKind::Interrupted.into()
            })
        };
        let mut gate = Gate { writer: &mut *output.writer, check };
        let mut gated =
            Output { writer: &mut gate, warnings: output.warnings, rows: output.rows, limit: output.limit };
        let result = self.run(statement, parameters, &mut gated).await;
        (output.warnings, output.rows, output.limit) = (gated.warnings, gated.rows, gated.limit);
        match failure.take() {
            Some(error) => Err(withdraw(Ok(Outcome::Rows), error, output)),
            None => result,
        }
    }
}
