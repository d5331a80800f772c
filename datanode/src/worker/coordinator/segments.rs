//! Runs the work that [foreign keys](super::foreign_keys) add to a statement.
//!
//! A statement's operations run in parallel, and that work follows them. But a referential action must not affect the rows of a later
//! operation, as it would if a statement deleted a parent and inserted it again with a child. So the statement is split into
//! *segments* around the operations that can remove a parent key, and each segment is finished before the next one starts.

use std::collections::VecDeque;

use twofold_proto::{
    error::Error,
    ids::{TableId, TransactionId},
    message::{ExecuteRef, Kind, WhenLocked},
    operation::{OperationKind, OperationRef, range_lock::LockedRange},
    time::Duration,
    wire::Reader,
};

use super::{CoordinatorState, Statement, foreign_keys::Failed};
use crate::worker::{
    context::{Context, ROW_WORK},
    upkeep::Tables,
};

/// How often the client of a long cascade is told to keep waiting.
const BUSY_EVERY: Duration = Duration::from_secs(1);

/// How an operation can share a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    /// It removes no parent key.
    Plain,
    /// It deletes a row of this parent table, and can run with other such deletes.
    Deletes(TableId),
    /// It can change a parent key, and runs alone.
    Updates,
    /// It deletes a parent row, which the next operation inserts under a new primary key. The two run alone.
    Moves,
}

fn role(operation: &OperationRef<'_>, tables: &Tables) -> Option<Role> {
    if operation.kind == OperationKind::LockRange {
        LockedRange::of(operation).ok()?;
    }
    let schema = tables.get(operation.table).filter(|schema| schema.constraints().is_referenced());
    let (Some(schema), Ok(body)) = (schema, operation.parse_body()) else { return Some(Role::Plain) };
    // A write can change the spelling of a primary key, but not its sort key.
    let can_change = |column: u16| {
        schema.constraints().is_referenced_column(column)
            && !(schema.primary_key.contains(&column) && schema.column(column).collation.is_binary())
    };
    Some(match (operation.kind, body.assignments) {
        (OperationKind::Delete, None) => Role::Deletes(operation.table),
        (OperationKind::Delete, Some(_)) => Role::Moves,
        (_, Some(assignments)) if assignments.iter().flatten().any(|set| can_change(set.column)) => {
            Role::Updates
        }
        (OperationKind::Write, None) if (0..schema.columns.len() as u16).any(can_change) => Role::Updates,
        _ => Role::Plain,
    })
}

/// The operations of a statement that has several segments.
#[derive(Debug)]
pub(super) struct Segments {
    pub operations: Vec<u8>,
    /// The position and the offset of the first operation of each segment that has not been sent, followed by those of the end.
    bounds: VecDeque<(u16, usize)>,
}

impl Segments {
    /// Splits a request; `None` if it is one segment, or malformed. One that commits can end with a partition.
    pub fn split(operations: &[u8], count: u16, commits: bool, tables: &Tables) -> Option<Box<Segments>> {
        let (mut reader, mut bounds, mut last) =
            (Reader::new(operations, "operations"), VecDeque::new(), None);
        for position in 0..count {
            let offset = operations.len() - reader.rest().len();
            let role = role(&OperationRef::parse(&mut reader).ok()?, tables)?;
            match last {
                Some(Role::Moves) => last = Some(Role::Updates),
                Some(Role::Plain | Role::Deletes(_)) if last == Some(role) => {}
                _ => {
                    bounds.extend(last.map(|_| (position, offset)));
                    last = Some(role);
                }
            }
        }
        if bounds.is_empty() || !(reader.is_empty() || commits && reader.rest().len() == size_of::<u16>()) {
            return None;
        }
        bounds.push_front((0, 0));
        bounds.push_back((count, operations.len()));
        Some(Box::new(Segments { operations: operations.to_vec(), bounds }))
    }

    /// The positions and the operations of the next segment.
    fn next(&mut self) -> Option<(u16, u16, Vec<u8>)> {
        let ((first, from), &(end, to)) = (self.bounds.pop_front()?, self.bounds.front()?);
        Some((first, end, self.operations[from..to].to_vec()))
    }
}

/// What a statement sends next for its foreign keys.
enum Next {
    Nothing,
    /// The changes of entries, which that work must wait for.
    Entries,
    /// So many operations.
    Round(u16, Vec<u8>),
}

impl CoordinatorState {
    fn next_foreign_key_round(
        &self,
        cx: &Context,
        statement: &mut Statement,
    ) -> Result<Next, (Option<u16>, Error)> {
        let of_operation = |(operation, error): Failed| (Some(operation), error);
        let (has_changes, entries) = (statement.entries.are_to_be_changed(), &mut statement.entries);
        let Some(work) = &mut entries.foreign_keys else { return Ok(Next::Nothing) };
        #[cfg(feature = "mutations")]
        {
            use crate::mutation::Mutation;
            work.skips_parent_locks = cx.mutation == Some(Mutation::SkipParentLock);
            work.searches_before_entries = cx.mutation == Some(Mutation::SearchBeforeEntryLock);
        }
        work.enqueue_reported(&cx.tables).map_err(of_operation)?;
        let removals = match has_changes {
            true if !work.can_join_entries() => return Ok(Next::Entries),
            true => entries.operations(&cx.tables, cx.membership.groups()).map_err(|error| (None, error))?,
            false => (0, Vec::new()),
        };
        // A worker that fails does not report the operations that it has added, so a failure must end the transaction.
        let may_delegate =
            statement.begins && statement.commit && statement.options.when_locked == WhenLocked::Wait;
        let work = entries.foreign_keys.as_mut().expect("it was just seen");
        let round =
            work.next_round(&cx.tables, cx.membership.spread(), entries.binding, may_delegate, removals);
        Ok(round
            .map_err(of_operation)?
            .map_or(Next::Nothing, |(count, operations)| Next::Round(count, operations)))
    }

    /// Acts on the results of a round of foreign key work. Returns the statement unless that has failed it.
    pub(super) fn end_foreign_key_round(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
    ) -> Option<Box<Statement>> {
        match statement.entries.foreign_keys.as_mut().map_or(Ok(()), |work| work.end_round(&cx.tables)) {
            Ok(()) => return Some(statement),
            Err((operation, error)) => self.fail_statement(cx, id, statement, Some(operation), error),
        }
        None
    }

    /// Sends the next round of foreign key work, or else the next segment. Returns the statement if it has neither.
    pub(super) fn continue_statement(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
    ) -> Option<Box<Statement>> {
        if !statement.is_stepwise() {
            return Some(statement);
        }
        statement.entries.end_round();
        let round = match self.next_foreign_key_round(cx, &mut statement) {
            Ok(Next::Nothing) => None,
            Ok(Next::Round(count, operations)) => Some((0, count, operations)),
            Ok(Next::Entries) => {
                self.change_entries(cx, id, statement);
                return None;
            }
            Err((operation, error)) => {
                self.fail_statement(cx, id, statement, operation, error);
                return None;
            }
        };
        let coordinated = self.coordinated.get_mut(&id).expect("it has a statement");
        coordinated.everywhere |=
            statement.entries.foreign_keys.as_ref().is_some_and(|work| work.has_searched);
        let Some((first, end, operations)) = round.or_else(|| statement.segments.as_mut()?.next()) else {
            if let Some(work) = statement.entries.foreign_keys.take().filter(|_| !statement.commit) {
                work.list_cascaded(&mut statement.results);
            }
            return Some(statement);
        };
        if cx.now.since(coordinated.last_used) >= BUSY_EVERY {
            coordinated.last_used = cx.now;
            let client = coordinated.client;
            cx.client_link(client).into_iter().for_each(|link| link.send(Kind::BusyOrd as u8, 0, |_| ()));
        }
        cx.pacing.charge(u64::from(end - first) * ROW_WORK);
        statement.first = first;
        self.send_operations(cx, id, statement, end, &operations).expect("they were encoded or checked here");
        None
    }

    /// Fails a statement that waits for no worker.
    pub(super) fn fail_statement(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
        operation: Option<u16>,
        error: Error,
    ) {
        // Its bytes are not counted while it is not in flight.
        statement.fail(ExecuteRef {
            transaction: id,
            statement: statement.number,
            operation,
            open: true,
            error,
        });
        cx.memory.hold_for_statement(statement.held());
        self.coordinated.get_mut(&id).expect("it has a statement").statement = Some(statement);
        self.statement_answered(cx, id);
    }
}
