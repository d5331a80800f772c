//! The AUTO_INCREMENT ids and hidden keys of a request's row operations, from the counters that SQL uses.
//!
//! Assembling operations cannot wait. A first pass therefore only records which of them need an id, and a second one follows
//! when those are reserved. Each operation counts as a statement of its own.

use std::{collections::BTreeMap, sync::Arc};

use twofold_apinode_mysql::{Counters, largest_id};
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::{Operations, Options};
use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::{replication::Role, schema::Schema},
    error::{Error, ErrorCode},
    ids::TableId,
    operation::{Operation, OperationKind, result::ResultRef},
    row::value::ValueRef,
    wire::Reader,
};
use twofold_sql_exec::auto_increment::{StatementIds, exhausted};
use twofold_sql_runner::counters::id_max;

use super::status::sql_failure;

/// How often an operation gets another id because a row has its id already.
pub(crate) const RETRIES_MAX: u32 = 11;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Counter {
    AutoIncrement,
    HiddenKey,
}

#[derive(Debug)]
struct Use {
    operation: usize,
    table: Arc<Schema>,
    counter: Counter,
    /// The id, if the client chose it.
    explicit: Option<u64>,
    /// The row's primary key, if that contains a generated AUTO_INCREMENT id.
    key: Option<Vec<u8>>,
}

#[derive(Debug, Default)]
pub(crate) struct Ids {
    /// Those of the latest pass, in the order of their operations.
    uses: Vec<Use>,
    reserved: BTreeMap<(usize, Counter), Result<u64, Error>>,
    /// The system restart in which the counters were first consulted.
    restart: Option<u16>,
    /// Whether the operation was sent without [`Ids::confirm`], because it was expected to fail.
    pub is_unconfirmed: bool,
}

/// The largest explicit id of each of some tables.
type Explicit = BTreeMap<TableId, (Arc<Schema>, u64)>;

fn raise(largest: &mut Explicit, table: &Arc<Schema>, id: u64) {
    let known = &mut largest.entry(table.id).or_insert_with(|| (table.clone(), id)).1;
    *known = id.max(*known);
}

/// The error of an operation that was not sent because its counter failed.
fn without_id(table: &Schema, error: &SqlError) -> Error {
    let code = match sql_failure(error, 0).error.code {
        _ if error.code == exhausted().code => ErrorCode::BadValue,
        // Only the counter's outcome is unknown.
        ErrorCode::OutcomePending => ErrorCode::NotServing,
        code => code,
    };
    Error::new(code, format!("cannot generate an id for table `{}`: {}", table.name, error.text))
}

impl Ids {
    pub fn begin_pass(&mut self) {
        self.uses.clear();
    }

    /// Whether no operation concerns a counter.
    pub fn is_empty(&self) -> bool {
        self.uses.is_empty()
    }

    /// Drops the uses of the latest operation.
    pub fn forget(&mut self, operation: usize) {
        while self.uses.pop_if(|last| last.operation == operation).is_some() {}
    }

    pub fn note_explicit(&mut self, operation: usize, table: &Arc<Schema>, id: &ValueRef<'_>) {
        if let explicit @ Some(1..) = id.as_integer().and_then(|id| u64::try_from(id).ok()) {
            self.uses.push(Use {
                operation,
                table: table.clone(),
                counter: Counter::AutoIncrement,
                explicit,
                key: None,
            });
        }
    }

    /// The id of an operation. Until one is reserved, any valid id stands in.
    pub fn take(&mut self, operation: usize, table: &Arc<Schema>, counter: Counter) -> Result<u64, Error> {
        self.uses.push(Use { operation, table: table.clone(), counter, explicit: None, key: None });
        self.reserved.get(&(operation, counter)).cloned().unwrap_or(Ok(1))
    }

    /// Records the key of the latest operation if it contains a generated id, and returns whether it does.
    pub fn note_key(&mut self, operation: usize, key: &[u8]) -> bool {
        let mut own = self.uses.iter_mut().rev().take_while(|used| used.operation == operation);
        let generated = own.find(|used| used.explicit.is_none() && used.counter == Counter::AutoIncrement);
        let is_key = |used: &&mut Use| {
            used.table.auto_increment_column().is_some_and(|id| used.table.primary_key.contains(&id))
        };
        generated.filter(is_key).map(|used| used.key = Some(key.to_vec())).is_some()
    }

    fn lacks(&self, used: &Use) -> bool {
        used.explicit.is_none() && !self.reserved.contains_key(&(used.operation, used.counter))
    }

    /// Whether the latest pass used a stand-in, so that its result must be discarded.
    pub fn is_incomplete(&self) -> bool {
        self.uses.iter().any(|used| self.lacks(used))
    }

    /// Reserves the missing ids. Each is greater than the explicit ids of the operations before it.
    pub async fn reserve(&mut self, handle: &Handle, counters: &Counters) {
        /// Operations that get consecutive ids, and the largest explicit id before them.
        #[derive(Default)]
        struct Run {
            after: Option<u64>,
            operations: Vec<usize>,
        }
        self.restart.get_or_insert(handle.system_restart());
        let mut runs = BTreeMap::<(TableId, Counter), (Arc<Schema>, Vec<Run>)>::new();
        for used in &self.uses {
            let (_, runs) =
                runs.entry((used.table.id, used.counter)).or_insert_with(|| (used.table.clone(), Vec::new()));
            if runs.last().is_none_or(|last| used.explicit.is_some() && !last.operations.is_empty()) {
                runs.push(Run::default());
            }
            let last = runs.last_mut().expect("one was just added");
            last.after = last.after.max(used.explicit);
            last.operations.extend(self.lacks(used).then_some(used.operation));
        }
        for ((_, counter), (table, runs)) in runs {
            let mut failure = None;
            for Run { after, operations } in runs {
                let mut ids = Vec::new();
                if failure.is_none() && !operations.is_empty() {
                    match consecutive(&table, counter, after, operations.len() as u64, handle, counters).await
                    {
                        Ok(reserved) => ids = reserved,
                        Err(error) => failure = Some(error),
                    }
                }
                for (place, operation) in operations.into_iter().enumerate() {
                    let error = || without_id(&table, failure.as_ref().unwrap_or(&exhausted()));
                    self.reserved.insert((operation, counter), ids.get(place).copied().ok_or_else(error));
                }
            }
        }
    }

    /// Whether an explicit id may be beyond its counter.
    pub fn may_move_counter(&self, handle: &Handle, counters: &Counters) -> bool {
        self.uses.iter().any(|used| used.explicit.is_some_and(|id| id >= counters.floor(handle, &used.table)))
    }

    /// The last step before the operations are sent. It moves the counters past their explicit ids, so that no system restart keeps
    /// a row without its counter. Returns false, and forgets the reserved ids, if a restart may have undone one of these writes.
    pub async fn confirm(&mut self, handle: &Handle, counters: &Counters) -> Result<bool, Error> {
        let restart = *self.restart.get_or_insert(handle.system_restart());
        let mut largest = Explicit::new();
        for used in self.uses.iter().filter(|used| used.table.refusal_to_write(&used.table.name).is_none()) {
            used.explicit.into_iter().for_each(|id| raise(&mut largest, &used.table, id));
        }
        for (table, id) in largest.values() {
            counters.pass(handle, table, *id).await.map_err(|error| without_id(table, &error))?;
        }
        let is_valid = handle.system_restart() == restart;
        if !is_valid {
            *self = Ids::default();
        }
        Ok(is_valid)
    }

    /// The operations whose primary key has a generated id, unless that is the column's largest value.
    fn generated_keys(&self) -> impl Iterator<Item = (&Use, &[u8], u64)> {
        self.uses.iter().filter_map(|used| {
            let id = *self.reserved.get(&(used.operation, used.counter))?.as_ref().ok()?;
            Some((used, used.key.as_deref()?, id)).filter(|_| Some(id) < id_max(&used.table))
        })
    }

    /// Those of the operations with a generated key that `is_duplicate`, ascending.
    pub fn taken(&self, is_duplicate: impl Fn(usize) -> bool) -> Vec<usize> {
        self.generated_keys()
            .map(|(used, ..)| used.operation)
            .filter(|operation| is_duplicate(*operation))
            .collect()
    }

    /// Like [`Ids::taken`], by reading the keys before the operations are sent.
    pub async fn find_taken(&self, handle: &Handle) -> Vec<usize> {
        let read = |(used, key, _): (&Use, &[u8], u64)| {
            Some((used.operation, Operation::new(OperationKind::Read, &used.table, key.to_vec()).ok()?))
        };
        let (operations, reads): (Vec<usize>, Vec<Operation>) =
            self.generated_keys().filter_map(read).unzip();
        if reads.is_empty() {
            return operations;
        }
        let (results, _held) =
            handle.execute_admitted(Operations::encode(&reads), Options::default(), Ok(None)).await;
        let exists = |result: &[u8]| {
            ResultRef::parse(&mut Reader::new(result, "result")).is_ok_and(|result| result.head.existed)
        };
        operations
            .into_iter()
            .zip(results.iter())
            .filter_map(|(operation, result)| result.is_ok_and(exists).then_some(operation))
            .collect()
    }

    /// Moves the counters past all rows of the tables in which these operations found their ids taken. Clients of other
    /// protocols store ids without advancing a counter.
    pub async fn catch_up(&self, taken: &[usize], retry: u32, handle: &Handle, counters: &Counters) {
        let mut largest = Explicit::new();
        for (used, _, id) in
            self.generated_keys().filter(|(used, ..)| taken.binary_search(&used.operation).is_ok())
        {
            raise(&mut largest, &used.table, id);
        }
        // A growing margin outruns a client that keeps storing ascending ids.
        let margin = 4u64.pow(retry.saturating_sub(1)) - 1;
        for (table, id) in largest.values() {
            let id = largest_id(handle, table).await.unwrap_or(0).max(*id).saturating_add(margin);
            // The next attempt then meets another row.
            if let Err(error) = counters.pass(handle, table, id).await {
                tracing::debug!(
                    "cannot advance the AUTO_INCREMENT counter of `{}`: {}",
                    table.name,
                    error.text
                );
            }
        }
    }
}

/// Reserves `count` ids above `after`. It returns fewer at the end of the column's range.
async fn consecutive(
    table: &Schema,
    counter: Counter,
    after: Option<u64>,
    count: u64,
    handle: &Handle,
    counters: &Counters,
) -> Result<Vec<u64>, SqlError> {
    if let Some(refusal) = table.refusal_to_write(&table.name) {
        return Err(refusal.into());
    }
    if counter == Counter::HiddenKey {
        let first = counters.reserve_row_ids(handle, count).await?;
        return Ok((first..first.saturating_add(count)).collect());
    }
    if let Some(id) = after {
        counters.pass(handle, table, id).await?;
    }
    let site = if let Role::Active { site, .. } = table.role() { Some(site) } else { None };
    let (mut ids, max) = (StatementIds::new(Some(count)).at_site(site), id_max(table).unwrap_or(0));
    // As in SQL, an exhausted counter keeps yielding the largest value, which is then a duplicate.
    let first = counters.reserve(handle, table, ids.wanted()).await?;
    ids.reserved(first.min(max));
    let next = || ids.peek().filter(|id| *id <= max).inspect(|id| ids.advance(Some(*id)));
    Ok(std::iter::from_fn(next).take(count as usize).collect())
}
