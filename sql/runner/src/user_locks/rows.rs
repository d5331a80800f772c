//! The table of user locks. A lock is held while its row exists, and the row expires unless it is renewed.

use std::{sync::Arc, time::Duration};

use twofold_cluster_client::request::{Operations, Options};
use twofold_expr::error::SqlError;
use twofold_proto::{
    Durability,
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    operation::{
        Change, Columns, Operation, OperationKind,
        filter::Comparison,
        result::{ResultCode, ResultRef},
    },
    row::{encode_row, key::encode_key, value::ValueRef},
    time::ClusterTime,
    wire::Reader,
};
use twofold_stream::lease::{LOCKS_TABLE, locks_table};

use crate::{catalog::ensure, handle::Handle};

/// How long a row lasts after its last write, in cluster time, unless that write asks for longer.
pub(super) const LEASE: Duration = Duration::from_secs(5);

const TOKEN: u16 = 1;
const PROCESS: u16 = 2;
const CONNECTION: u16 = 3;
const WAITS_FOR: u16 = 4;
const WAIT_ID: u16 = 5;

/// A lock is a lease, whose holder learns of its loss at the next renewal. A slow disk must not cost sessions their locks.
fn options() -> Options {
    Options { durability: Some(Durability::Memory), ..Options::default() }
}

/// A session, anywhere in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Owner {
    /// The random ID of its API node's process.
    pub process: u64,
    pub connection: u32,
}

/// One call of GET_LOCK that is waiting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Wait {
    pub name: String,
    /// Unique, and larger for waits that began later.
    pub id: u64,
}

/// What a lock's row says about its holder.
#[derive(Debug)]
pub(super) struct Holder {
    pub owner: Owner,
    pub wait: Option<Wait>,
}

/// Access to the table.
///
/// Every acquisition has a random token, and every write is conditional on it. Writes can therefore be repeated after
/// an unknown outcome, and a late one cannot affect the next holder.
#[derive(Clone, Debug)]
pub(super) struct LockRows {
    handle: Handle,
    schema: Arc<Schema>,
}

impl LockRows {
    /// Creates the table if it is missing.
    pub async fn open(handle: &Handle) -> Result<LockRows, SqlError> {
        Ok(LockRows { handle: handle.clone(), schema: ensure(handle, locks_table).await? })
    }

    /// Takes a lock if it is free or already has this token. Returns whether it did.
    pub async fn take(&self, name: &str, token: u64, owner: Owner, length: Duration) -> Result<bool, Error> {
        let values = [
            name.into(),
            ValueRef::UInt(token),
            ValueRef::UInt(owner.process),
            ValueRef::UInt(owner.connection.into()),
            ValueRef::Null,
            ValueRef::Null,
        ];
        let (key, body) =
            encode_row(&self.schema, &values).map_err(|refusal| refusal.error(&self.schema, None))?;
        let mut write = Operation::new(OperationKind::Write, &self.schema, key)?;
        (write.row, write.expiry) = (Some(body), Some(self.expiry(length)));
        write.conditions.any(|any| any.absent().compare(TOKEN, Comparison::Equal, &ValueRef::UInt(token)));
        let results = self.handle.execute_admitted(Operations::encode([write]), options()).await;
        Ok(applied(results.get(0).map_err(|failure| failure.error.clone())?)?.is_some())
    }

    /// Extends the leases of these names and tokens, and records what their holder waits for. Returns for each whether it
    /// was still held.
    pub async fn renew(
        &self,
        locks: &[(String, u64)],
        wait: Option<&Wait>,
        length: Duration,
    ) -> Vec<Result<bool, Error>> {
        let expiry = self.expiry(length);
        self.change(OperationKind::Update, locks, |update| {
            update.expiry = Some(expiry);
            update.assign(
                WAITS_FOR,
                Change::Set(wait.map_or(ValueRef::Null, |wait| wait.name.as_str().into())),
            );
            update.assign(WAIT_ID, Change::Set(wait.map_or(ValueRef::Null, |wait| ValueRef::UInt(wait.id))));
        })
        .await
    }

    /// Releases locks. One that cannot be deleted now is released when its lease ends.
    pub async fn release(&self, locks: &[(String, u64)]) {
        self.change(OperationKind::Delete, locks, |_| ()).await;
    }

    /// The holder of a lock, if it has one.
    pub async fn holder(&self, name: &str) -> Result<Option<Holder>, Error> {
        let mut read = self.operation(OperationKind::Read, name)?;
        read.before = Columns::List(vec![PROCESS, CONNECTION, WAITS_FOR, WAIT_ID]);
        let results = self.handle.execute_admitted(Operations::encode([read]), options()).await;
        let result = applied(results.get(0).map_err(|failure| failure.error.clone())?)?;
        let Some(row) = result.and_then(|result| result.before) else { return Ok(None) };
        let values = row.values().collect::<Result<Vec<_>, _>>()?;
        let [ValueRef::UInt(process), ValueRef::UInt(connection), waits_for, wait_id] = &values[..] else {
            return Err(Error::new(
                ErrorCode::Internal,
                format!("table `{LOCKS_TABLE}` has unexpected columns"),
            ));
        };
        let wait = match (waits_for, wait_id) {
            (ValueRef::Text(name), ValueRef::UInt(id)) => Some(Wait { name: name.to_string(), id: *id }),
            _ => None,
        };
        Ok(Some(Holder { owner: Owner { process: *process, connection: *connection as u32 }, wait }))
    }

    async fn change(
        &self,
        kind: OperationKind,
        locks: &[(String, u64)],
        complete: impl Fn(&mut Operation),
    ) -> Vec<Result<bool, Error>> {
        let operation = |(name, token): &(String, u64)| {
            let mut operation = self.operation(kind, name)?;
            operation.conditions.compare(TOKEN, Comparison::Equal, &ValueRef::UInt(*token));
            complete(&mut operation);
            Ok(operation)
        };
        let operations = match locks.iter().map(operation).collect::<Result<Vec<_>, Error>>() {
            Ok(operations) if operations.is_empty() => return Vec::new(),
            Ok(operations) => operations,
            Err(error) => return vec![Err(error); locks.len()],
        };
        // Waiting for admission behind the statements of an overloaded node would cost sessions their locks.
        let results = self.handle.execute_admitted(Operations::encode(&operations), options()).await;
        results
            .iter()
            .map(|result| Ok(applied(result.map_err(|failure| failure.error.clone())?)?.is_some()))
            .collect()
    }

    fn operation(&self, kind: OperationKind, name: &str) -> Result<Operation, Error> {
        let mut key = Vec::new();
        encode_key(&self.schema, &[ValueRef::from(name)], &mut key)
            .map_err(|refusal| refusal.error(&self.schema, None))?;
        Ok(Operation::new(kind, &self.schema, key)?)
    }

    fn expiry(&self, length: Duration) -> ClusterTime {
        ClusterTime(self.handle.cluster_time().0.saturating_add(length.as_millis() as u64))
    }
}

/// Parses a result. Returns `None` if the row was missing or had another token.
fn applied(result: &[u8]) -> Result<Option<ResultRef<'_>>, Error> {
    let result = ResultRef::parse(&mut Reader::new(result, "user lock"))?;
    match result.head.code {
        ResultCode::Ok => Ok(Some(result)),
        ResultCode::ConditionFalse | ResultCode::NotFound => Ok(None),
        code => Err(Error::new(ErrorCode::Internal, format!("table `{LOCKS_TABLE}`: {code}"))),
    }
}
