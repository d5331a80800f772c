//! Changes the rows of a range without reading them. See `docs/internals/range-writes.md`.
//!
//! The workers find and write the rows if they can. Otherwise a locking scan returns keys and versions. Each write then locks its row
//! without waiting, and requires that version. If all writes of a batch succeed, nothing has happened to their rows since the scan,
//! which therefore need not be repeated. Otherwise the batch is undone, and the scan locks and returns its rows as usual. A list of
//! keys needs no scan: its writes require the statement's filter.

use twofold_cluster_client::request::End;
use twofold_expr::{error::SqlError, expression::tree::Expr};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{IndexId, PartitionId, Version},
    limits::ROW_BYTES_MAX,
    operation::{
        LockMode, Operation, OperationKind,
        filter::{Comparison, FilterBuilder},
        locking_scan::Contended,
        metadata_lock::Intent,
        range_write::{self, RangeResult},
    },
    placement::KeyHash,
    row::index::EntryRange,
};
use twofold_sql_plan::{
    Access, Wish,
    access_path::{Choice, choose},
    estimate::without_effects,
    filter::with_long_lists,
    operators::{Plan, Scan},
    sequence::references_itself,
    shape::PlainScan,
};

use crate::{
    Env, Halt, LockUse, Route,
    range_locks::{RANGES_MAX, RangeLocks},
    read::{Path, Reader},
    shortcuts::pushed_write::{PlainWrite, RowChanges, write_of},
    transaction::{LARGE_REQUEST_ROWS, REQUEST_BYTES, failed, head},
};

/// The most bytes of the ranges and the write that are sent to every worker.
const WORKER_REQUEST_BYTES: usize = 256 << 10;

/// A range with its partition, if it has only one.
type PlacedRange = (EntryRange, Option<PartitionId>);

/// How a statement's rows are written. Each method falls back on a later one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// The workers write all rows at once.
    OneRequest,
    /// They take as many requests as they need. Only for a statement that has its own transaction, because no keys are returned.
    Resumable,
    /// The scan returns keys.
    Keys,
}

/// Why the scan of a statement that has its own transaction has stopped with [`Halt::Enough`].
#[derive(Clone, Copy)]
pub(crate) enum Ending {
    Committed,
    /// The statement must be rolled back and run again, by this method or else by locking and reading its rows.
    Repeat(Option<Method>),
}

/// The progress of a statement whose scan may write.
pub(crate) struct RangeWrite<'e> {
    write: PlainWrite<'e>,
    method: Method,
    /// `None` for a DELETE.
    changes: Option<RowChanges>,
    /// Whether rows may be written before the scan has found all of them.
    is_streamed: bool,
    /// The rows that it has found and changed, until the statement takes them over.
    pub rows: (u64, u64),
    pub ending: Option<Ending>,
}

impl<'e> RangeWrite<'e> {
    /// `None` unless each row of the plan's only scan gets the same write.
    pub fn of(
        write: PlainWrite<'e>,
        method: Method,
        plan: &Plan,
        (now, is_streamed): (i64, bool),
        env: &Env<'_>,
    ) -> Option<Box<RangeWrite<'e>>> {
        let mut values = write.assignments.into_iter().flatten().flat_map(|(_, value)| value);
        if PlainScan::of(plan).is_none_or(|plain| plain.bounds.is_some())
            || values.any(Expr::is_volatile)
            || write.table.schema.parts().is_some()
            || env.backend.runs_programs()
        {
            return None;
        }
        let changes = write.changes(now, env)?;
        Some(Box::new(RangeWrite { write, method, changes, is_streamed, rows: (0, 0), ending: None }))
    }

    /// Whether the actions of foreign keys can depend on the order of its rows, or change rows of its own table.
    pub fn needs_order(&self) -> bool {
        let constraints = self.write.table.schema.constraints();
        let mut assigned = self.write.assignments.into_iter().flatten();
        assigned.any(|(column, _)| constraints.is_referenced_column(*column as u16))
            || references_itself(self.write.table)
    }

    /// The write of each row that passes these conditions.
    fn template(&self, conditions: FilterBuilder) -> Operation {
        let kind = if self.changes.is_some() { OperationKind::Update } else { OperationKind::Delete };
        let mut write = range_write::template(kind, &self.write.table.schema);
        write.conditions = conditions;
        self.changes.iter().for_each(|changes| changes.add_to(&mut write));
        write
    }
}

impl<'e> Env<'e> {
    /// Has the workers write the rows of a scan. Returns false if the scan must find them.
    pub(crate) async fn write_at_workers(
        &mut self,
        reader: &Reader<'e>,
        (index, ranges): (IndexId, &[PlacedRange]),
        contended: Contended,
    ) -> Result<bool, Halt> {
        if self.range_write.as_ref().is_none_or(|write| write.method == Method::Keys) {
            return Ok(false);
        }
        let is_whole_table = matches!(ranges, [(range, None)] if *range == EntryRange::default());
        let narrower = is_whole_table.then(|| self.many_ranges(reader.scan)).flatten();
        let narrower = narrower
            .and_then(|(index, ranges)| self.request_for(reader, index, &ranges, self.is_interactive));
        // The scan would lock the whole table too, but it would also read all rows.
        let locks_table = narrower.is_some() && self.is_interactive;
        let Some((mut request, hash)) = narrower.or_else(|| self.request_for(reader, index, ranges, false))
        else {
            return Ok(false);
        };
        if locks_table {
            RangeLocks::of(&Path::Table, reader.scan, self).take(reader.scan, self).await?;
        }
        request.sees_pending = contended == Contended::AllVersions;
        let (mark, mut rows) = (self.backend.next_request(), (0, 0));
        let commits = !self.is_interactive && !request.is_resumable;
        let route = Route::Transaction(if commits { End::Commit } else { End::Stay });
        let intent =
            if self.range_lock(reader.scan) == LockMode::None { Intent::Any } else { Intent::Ranges };
        let ending = loop {
            let operation = request.operation(&request.template().map_err(Error::from)?, hash, commits);
            if operation.body_bytes() > ROW_BYTES_MAX {
                break Some(Ending::Repeat(Some(Method::Keys)));
            }
            let result = match self
                .backend
                .execute_for(&[operation], route, LockUse { intent, ..LockUse::TRIAL })
                .await
            {
                Ok(results) => RangeResult::parse(results.get(0)?).map_err(Error::from)?,
                // A failure that names an operation has come before the commit.
                Err(failure) if commits && failure.operation.is_some() && failure.token.is_none() => {
                    break Some(match failure.error.code {
                        ErrorCode::NoSuchRow => Ending::Committed,
                        ErrorCode::TooLarge => Ending::Repeat(Some(Method::Resumable)),
                        _ => Ending::Repeat(Some(Method::Keys)),
                    });
                }
                Err(failure) => return Err(SqlError::from(failure).into()),
            };
            if result.is_declined && self.is_interactive {
                // The scan must not hold later rows while it waits for one.
                let keys: Vec<Vec<u8>> = result.keys.into_iter().map(|(key, _)| key).collect();
                for some in keys.chunks(LARGE_REQUEST_ROWS) {
                    self.release(&reader.scan.table.schema, some, mark).await?;
                }
                return Ok(false);
            }
            if result.is_declined {
                break Some(Ending::Repeat(Some(Method::Keys)));
            }
            rows = (rows.0 + u64::from(result.found), rows.1 + u64::from(result.changed));
            if result.rest.cursors.is_empty() {
                break commits.then_some(Ending::Committed);
            }
            request.rest = result.rest;
            self.pause().await?;
        };
        let write = self.range_write.as_mut().expect("it has made a request");
        write.ending = ending;
        if !matches!(ending, Some(Ending::Repeat(_))) {
            write.rows = rows;
        }
        if ending.is_some() { Err(Halt::Enough) } else { Ok(true) }
    }

    /// The ranges that a locking scan passes over in favor of the whole table, because it would need a request for each.
    fn many_ranges(&self, scan: &Scan) -> Option<(IndexId, Vec<PlacedRange>)> {
        let choice =
            Choice { ignored: &scan.hints.ignored, preference: scan.preference, batches_ranges: true };
        let access = || choose(&scan.table, scan.filter.as_ref(), &Wish::default(), choice, &self.context);
        let Ok(Access::Ranges(found)) = without_effects(&self.context, access) else { return None };
        Some((
            scan.table.schema.indexes[found.index].id,
            found.ranges.into_iter().map(|range| (range, None)).collect(),
        ))
    }

    /// The request for the workers, and the hash that selects its TC, unless the scan needs something that they cannot do.
    /// `locks_table` is whether the caller locks the whole table first, if the scan needs range locks.
    fn request_for(
        &mut self,
        reader: &Reader<'e>,
        index: IndexId,
        ranges: &[PlacedRange],
        locks_table: bool,
    ) -> Option<(range_write::RangeWrite, KeyHash)> {
        // Deferred updates would need a request of their own.
        let has_deferred = self.backend.locked().is_some_and(|locked| locked.rows.has_unsent());
        let (write, scan) = (self.range_write.as_ref()?, reader.scan);
        // A failed request must leave no range locked, so its transaction has to end with it.
        let can_lock_ranges =
            !self.is_interactive && ranges.len() <= RANGES_MAX && self.backend.takes_shortcuts();
        if write.needs_order()
            || has_deferred
            || !(scan.returns_key() && reader.locks && reader.key_filters.is_empty() && reader.rows.is_none())
            || self.range_lock(scan) != LockMode::None && !(can_lock_ranges || locks_table)
            || self.may_have_written(scan.table.schema.id)
            || scan.table.schema.is_on_disk()
            || !self.is_interactive && !self.is_repeatable(Route::Transaction(End::Commit))
        {
            return None;
        }
        let long_lists = || with_long_lists(&scan.table, scan.filter.as_ref(), &self.context);
        let conditions = match reader.is_filtered {
            true => reader.conditions.clone(),
            false
                if ranges.len() > RANGES_MAX
                    && let Ok(Some(all)) = without_effects(&self.context, long_lists) =>
            {
                all
            }
            false => write.write.filter_as_expression(self)?,
        };
        let template = write.template(conditions);
        let ranges = ranges.iter().filter(|(range, _)| !range.is_empty());
        let bytes = |(range, _): &(EntryRange, _)| range.from.len() + range.to.as_ref().map_or(0, Vec::len);
        if template.body_bytes() + ranges.clone().map(bytes).sum::<usize>() > WORKER_REQUEST_BYTES {
            return None;
        }
        let partition =
            ranges.clone().next()?.1.filter(|first| ranges.clone().all(|(_, own)| *own == Some(*first)));
        let request = range_write::RangeWrite {
            index,
            ranges: ranges.map(|(range, _)| range.clone()).collect(),
            is_everywhere: partition.is_none(),
            is_resumable: write.method == Method::Resumable,
            write: template.to_bytes(),
            ..range_write::RangeWrite::default()
        };
        let any = || KeyHash::of(&self.backend.transaction_handle().unwrap_or_default().to_le_bytes());
        request.has_ordered_ranges().then(|| (request, partition.map_or_else(any, KeyHash::in_partition)))
    }

    /// Writes the first of these rows, and returns their number, or 0 if the scan must lock them. `is_whole` tells that the statement
    /// has no other rows.
    pub(crate) async fn write_free_rows(
        &mut self,
        rows: &[(&[u8], Version)],
        is_whole: bool,
    ) -> Result<usize, Halt> {
        let rows = rows.iter().map(|&(key, version)| {
            let mut conditions = FilterBuilder::new();
            conditions.version(Comparison::Equal, version);
            (key, conditions)
        });
        let is_streamed = self.range_write.as_ref().is_some_and(|write| write.is_streamed);
        self.write_batch(rows, is_whole, is_streamed).await
    }

    /// Writes the rows with these keys, if all of them are free and satisfy the conditions. Returns whether it has.
    pub(crate) async fn write_keys(
        &mut self,
        keys: &[Vec<u8>],
        conditions: &FilterBuilder,
    ) -> Result<bool, Halt> {
        Ok(self.write_batch(keys.iter().map(|key| (&key[..], conditions.clone())), true, false).await? > 0)
    }

    /// Unless it `may_split` the statement, it writes all of its rows or none.
    async fn write_batch(
        &mut self,
        rows: impl ExactSizeIterator<Item = (&[u8], FilterBuilder)>,
        is_whole: bool,
        may_split: bool,
    ) -> Result<usize, Halt> {
        let Some(write) = self.range_write.as_ref().filter(|_| is_whole || may_split) else { return Ok(0) };
        let (table, count, mut bytes) = (write.write.table, rows.len(), 0);
        let mut writes = Vec::with_capacity(count);
        for (key, conditions) in rows {
            let mut operation = write_of(table, key.to_vec(), write.changes.as_ref())?;
            operation.conditions = conditions;
            bytes += key.len() + operation.body_bytes();
            writes.push(operation);
            if bytes >= REQUEST_BYTES {
                break;
            }
        }
        let is_whole = is_whole && writes.len() == count;
        if !is_whole && !may_split {
            return Ok(0);
        }
        let commits = is_whole && !self.is_interactive && self.is_repeatable(Route::Transaction(End::Commit));
        let (end, mark) = (if commits { End::Commit } else { End::Stay }, self.backend.next_request());
        let results = self.backend.execute_for(&writes, Route::Transaction(end), LockUse::TRIAL).await;
        let is_open = self.in_transaction();
        let write = self.range_write.as_mut().expect("it was just seen");
        let written = match results {
            Ok(results) => {
                for result in results.iter() {
                    write.rows = (write.rows.0 + 1, write.rows.1 + u64::from(head(result?)?.2));
                }
                true
            }
            Err(_) if is_open && !commits => false,
            // A failure that names an operation has come before the commit.
            Err(failure) if commits && failure.operation.is_some() && failure.token.is_none() => false,
            Err(failure) => return Err(failed(table, &writes, failure).into()),
        };
        if commits {
            write.ending = Some(if written { Ending::Committed } else { Ending::Repeat(None) });
            return Err(Halt::Enough);
        }
        if !written {
            // The scan must not hold later rows while it waits for one, nor keep a row that no longer matches.
            let keys: Vec<Vec<u8>> = writes.into_iter().map(|write| write.key).collect();
            self.release(&table.schema, &keys, mark).await?;
            return Ok(0);
        }
        Ok(writes.len())
    }
}
