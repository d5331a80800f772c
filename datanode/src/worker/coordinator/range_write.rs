//! Sends a range write to the workers, and adds up their results. See `docs/internals/range-writes.md`.
//!
//! The workers report the partitions in which they have run operations. From then on the statement is like any other.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, TransactionId},
    limits::TRANSACTION_BYTES_MAX,
    link::links::LinkId,
    operation::{
        OperationRef,
        metadata_lock::{Binding, Intent},
        range_write::{RangeResult, RangeWrite, Rest, is_anchor},
    },
    placement::KeyHash,
    wire::{Malformed, Writer},
};

use super::{Coordinated, CoordinatorState, Statement, answers::answer_open, by_worker::ByWorker};
use crate::worker::context::{Context, ROW_WORK};

/// A request is declined if its keys or its cursors exceed this size.
const LISTED_BYTES_MAX: usize = TRANSACTION_BYTES_MAX / 4;

/// A range write at its TC.
#[derive(Debug)]
pub(super) struct Collected {
    result: RangeResult,
    /// The size of its keys and cursors.
    bytes: usize,
    is_resumable: bool,
    /// Whether the workers are running their steps. Follow-ups come afterwards.
    is_collecting: bool,
}

impl Collected {
    /// Answers a request that has been undone. Its client needs the keys to release them.
    pub fn decline(self, cx: &mut Context, client: LinkId, request: u32) {
        let mut result = Vec::new();
        RangeResult { is_declined: true, rest: Rest::default(), ..self.result }.encode(&mut result);
        answer_open(cx, client, request, result);
    }

    /// Why a request that all workers have answered cannot succeed. One that commits is refused with this error.
    fn objection(&self, commits: bool) -> Option<Error> {
        let (code, text) = match &self.result {
            RangeResult { is_declined: true, .. } => {
                (ErrorCode::ConditionFalse, "a worker declined the range write")
            }
            RangeResult { rest, .. } if !self.is_resumable && !rest.cursors.is_empty() => {
                (ErrorCode::TooLarge, "the range write needs several requests")
            }
            // This spares the replication of an empty write set.
            RangeResult { found: 0, .. } if commits => {
                (ErrorCode::NoSuchRow, "the range has no matching row")
            }
            _ => return None,
        };
        Some(Error::new(code, text))
    }
}

impl Coordinated {
    /// Takes a worker's result, if the statement is waiting for steps. The error ends the transaction.
    pub(super) fn collect(&mut self, cx: &Context, sender: Endpoint, result: &[u8]) -> Result<(), Error> {
        let Some(statement) = &mut self.statement else { return Ok(()) };
        let Some(collected) = statement.range_write.as_mut().filter(|collected| collected.is_collecting)
        else {
            return Ok(());
        };
        let (step, all) = (RangeResult::parse(result)?, &mut collected.result);
        (all.found, all.changed) = (all.found + step.found, all.changed + step.changed);
        collected.bytes += result.len() - step.partitions.len();
        all.is_declined |= step.is_declined || collected.bytes > LISTED_BYTES_MAX;
        if collected.bytes <= LISTED_BYTES_MAX {
            all.rest.cursors.extend(step.rest.cursors);
            all.keys.extend(step.keys.into_iter().filter(|_| !statement.commit));
        }
        if all.partitions.is_empty() && !statement.commit {
            all.partitions.extend(step.partitions.first());
        }
        self.work += u64::from(step.changed) * ROW_WORK;
        self.count_added(cx, sender, step.partitions)
    }
}

impl CoordinatorState {
    /// Sends the steps of a request.
    pub(super) fn begin_range_write(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
        operation: &OperationRef<'_>,
    ) -> Result<(), Malformed> {
        let mut request = RangeWrite::of(operation)?;
        let commits = statement.commit;
        if commits != is_anchor(operation) || commits && (request.is_resumable || !statement.begins) {
            return Err(Malformed("TransactionReq: a range write can commit only a transaction of its own"));
        }
        let (view, map) = (cx.membership.view().number, cx.membership.map());
        let own = operation.hash.partition(cx.config.partitions);
        let rest = std::mem::replace(&mut request.rest, Rest { view, cursors: Vec::new() });
        if rest.cursors.iter().any(|(partition, _)| partition.0 >= cx.config.partitions)
            || !rest.cursors.is_empty() && !request.is_resumable
        {
            return Err(Malformed("range write: invalid cursor"));
        }
        let mut is_declined = !rest.cursors.is_empty() && rest.view != view;
        let mut cursors = rest.cursors;
        if cursors.is_empty() {
            let others = if request.is_everywhere { cx.membership.spread() } else { &[] };
            cursors.extend([own].iter().chain(others).map(|&partition| (partition, Vec::new())));
        }
        let (binding, mut parts) = (Binding::split(operation.body).0, ByWorker::default());
        for (partition, entry) in cursors {
            let Some(primary) = map.primary(partition) else {
                is_declined = true;
                break;
            };
            parts.get_or_insert_with(primary, || {
                request.rest.cursors = vec![(partition, entry)];
                let step = request.operation(
                    operation,
                    KeyHash::in_partition(partition),
                    commits && partition == own,
                );
                let mut bytes = Vec::new();
                bytes.put_u16(0);
                match binding {
                    Some(binding) => binding.encode(&step, &mut bytes),
                    None => step.encode(&mut bytes),
                }
                (1, bytes)
            });
        }
        let coordinated = self.coordinated.get_mut(&id).expect("it has a request");
        coordinated.everywhere |=
            request.is_everywhere && binding.is_some_and(|binding| binding.intent == Intent::Ranges);
        if is_declined {
            parts.clear();
        } else if let Some(primary) = map.primary(own).filter(|_| commits) {
            coordinated.count_operation(own, primary);
            coordinated.reply.partition = Some(own);
        }
        let result =
            RangeResult { is_declined, rest: Rest { view, cursors: Vec::new() }, ..RangeResult::default() };
        let is_resumable = request.is_resumable;
        statement.range_write =
            Some(Box::new(Collected { result, bytes: 0, is_resumable, is_collecting: true }));
        statement.entries.binding = binding.filter(|_| cx.tables.has_foreign_keys());
        let options = statement.options;
        self.dispatch(cx, id, statement, parts, (0, options));
        Ok(())
    }

    /// Ends the steps of a range write. Returns the statement unless that has failed it.
    pub(super) fn end_range_steps(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
    ) -> Option<Box<Statement>> {
        let Some(collected) = statement.range_write.as_mut().filter(|collected| collected.is_collecting)
        else {
            return Some(statement);
        };
        collected.is_collecting = false;
        if let Some(error) = collected.objection(statement.commit) {
            self.fail_statement(cx, id, statement, Some(0), error);
            return None;
        }
        let mut result = Vec::new();
        collected.result.encode(&mut result);
        statement.results = vec![Some(result)];
        Some(statement)
    }
}
