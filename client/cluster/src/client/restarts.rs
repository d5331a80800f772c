//! Keeps a system restart from separating a change from the commits that it relies on. A restart rolls back the latest commits, but
//! neither the catalog nor the requests that clients have yet to send. See `docs/internals/schema-changes.md`.

use twofold_proto::{
    catalog::{
        Definitions, Purpose,
        delta::{CatalogDelta, TableEntry},
        redefine::displaces_data,
    },
    error::{Error, ErrorCode},
    ids::{Epoch, TableId, TableSet},
    message::{CatalogChange, Outcome, Status},
    operation::OperationRef,
    time::{Duration, Time},
    wire::Reader,
};

use super::{
    Client, DEFAULT_DEADLINE,
    calls::{Call, Within, Work},
    large::Port,
};
use crate::request::{Answer, Request};

/// How soon the workers are asked again for their latest epoch.
const RETRY_EVERY: Duration = Duration::from_millis(100);

const RESTARTED: &str = "the cluster has restarted, which may have undone earlier commits";

/// Checks that work which began after system restart `first` is still in it. 0 stands for a client that had no view yet.
///
/// # Errors
/// A temporary error, if the `latest` restart is another.
pub fn check_restart(first: u16, latest: u16) -> Result<(), Error> {
    if [0, latest].contains(&first) { Ok(()) } else { Err(Error::new(ErrorCode::Timeout, RESTARTED)) }
}

/// Whether a change destroys or renames stored data. An earlier commit may hold the only other copy of that data.
fn is_destructive(change: &CatalogChange, catalog: &Definitions) -> bool {
    let is_lasting = |name: &str| !Purpose::of(name).is_hidden();
    match change {
        CatalogChange::DropTable(name)
        | CatalogChange::DropReferenced(name)
        | CatalogChange::TruncateTable(name)
        | CatalogChange::TruncateReferenced(name) => is_lasting(name),
        CatalogChange::Redefine { tables, .. } => {
            tables.iter().any(|change| displaces_data(&change.old, &change.new))
        }
        CatalogChange::Patch(bytes) => match CatalogDelta::drops_of(change) {
            Some(drops) => drops.iter().any(|drop| is_destructive(drop, catalog)),
            // The leader refuses a patch that is malformed, or was made for another catalog.
            None => CatalogDelta::parse(bytes).is_ok_and(|delta| {
                let old = |id: TableId| catalog.table_by_id(id).map(|table| &table.table);
                let displaces = |TableEntry { table, .. }: &TableEntry| {
                    old(table.id).is_some_and(|old| displaces_data(old, table))
                };
                delta.removed.iter().any(|&id| old(id).is_none_or(|old| is_lasting(&old.name)))
                    || delta.tables.iter().any(displaces)
            }),
        },
        // A rebuild waits by itself, before it closes its table.
        CatalogChange::CloseTable { .. } | CatalogChange::SwapTable(_) => false,
        CatalogChange::CreateTable(_)
        | CatalogChange::CreateConstrained { .. }
        | CatalogChange::CreateIndex { .. }
        | CatalogChange::DropIndex { .. }
        | CatalogChange::AddColumns { .. }
        | CatalogChange::AddParts(_)
        | CatalogChange::ReplaceConstraints { .. }
        | CatalogChange::CreateView { .. }
        | CatalogChange::DropView(_)
        | CatalogChange::Program(_)
        | CatalogChange::EndBuild { .. }
        | CatalogChange::Advance { .. } => false,
    }
}

/// Whether a call writes a table whose ids come from a counter. A system restart may have undone their reservation.
#[cold]
pub(super) fn may_rely_on_counter(call: &Call, catalog: &Definitions) -> bool {
    let count = match call.work {
        Work::Write(_) => 1,
        Work::Statement(statement) => statement.operations,
        _ => 0,
    };
    let mut reader = Reader::new(&call.body, "operations");
    let operations = (0..count).map_while(|_| OperationRef::parse(&mut reader).ok());
    let mut tables =
        operations.filter(OperationRef::writes).filter_map(|write| catalog.owner_of(write.table));
    tables.any(|table| table.auto_increment_column().is_some() || table.is_keyless())
}

impl Client {
    /// Whether a change has to wait for the disks. The leader refuses all such changes of a restricted client.
    pub(super) fn must_settle(&self, change: &CatalogChange) -> bool {
        self.grant.is_none() && is_destructive(change, &self.catalog)
    }

    /// Makes a change once every commit that any client has had acknowledged is on disk.
    pub(super) fn settle_and_change(&mut self, token: u64, change: CatalogChange) {
        let (restart, deadline) = (self.cluster.view.restart, self.now + DEFAULT_DEADLINE);
        self.changes.settling += 1;
        self.spawn_job(token, None, deadline.into(), |port| async move {
            let settled = settle(&port, restart, deadline).await;
            let id = port.id;
            port.wait(move |client| {
                client.changes.settling -= 1;
                match settled {
                    Ok(()) => client.start_change(id, change),
                    Err(reason) => client.answer_error(id, not_made(&reason)),
                }
            })
            .await
        });
    }
}

fn not_made(reason: &str) -> Error {
    Error::new(ErrorCode::Timeout, format!("the schema was not changed: {reason}"))
}

/// Waits until all commits that were acknowledged so far are on disk. Fails unless the cluster is still in system restart `restart`.
async fn settle(port: &Port, restart: u16, deadline: Time) -> Result<(), String> {
    let epoch = acknowledged_epoch(port, deadline).await?;
    let latest = port.with(|client| client.view().restart).await;
    check_restart(restart, latest).map_err(|error| error.text)?;
    // Nothing has been committed since the state that the cluster loaded from its disks.
    if epoch.restart() < latest {
        return Ok(());
    }
    match port.request(Request::AwaitDurable(epoch), Within::Nothing).await {
        Answer::Status(Status::Decided(Outcome::Committed(_))) => Ok(()),
        Answer::Status(Status::Decided(Outcome::Aborted) | Status::Finished) => Err(RESTARTED.into()),
        _ => Err("earlier commits did not reach the disks in time".into()),
    }
}

/// An epoch that includes every acknowledged commit: that of a snapshot.
async fn acknowledged_epoch(port: &Port, deadline: Time) -> Result<Epoch, String> {
    loop {
        let handle = port.id;
        let open = Request::OpenSnapshot { handle, tables: TableSet::EMPTY, is_exact: false };
        let answer = port.request(open, Within::Nothing).await;
        let is_late = port.with(move |client| {
            client.close_snapshot(handle);
            client.now + RETRY_EVERY >= deadline
        });
        match (answer, is_late.await) {
            (Answer::Snapshot(epoch), _) => return Ok(epoch),
            (Answer::Failed(failure), true) => return Err(failure.error.text),
            (Answer::Failed(_), false) => port.sleep(RETRY_EVERY).await,
            (other, _) => unreachable!("a snapshot was answered with {other:?}"),
        }
    }
}
