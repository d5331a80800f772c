//! Scans of tables and indexes.

use std::{ops::Bound, sync::Arc};

use twofold_apinode_common::auth::{
    access::{Permitted, Principal, require},
    logins::AccountWatch,
};
use twofold_client_driver::{
    handle::Handle,
    scan::{ByIndex, Step, Steps},
};
use twofold_cluster_client::{scan::program, tables::Tables};
use twofold_grpc::v1 as pb;
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    row::value::ValueRef,
};
use twofold_sql_accounts::{account::Identity, privilege::Privilege};

use super::convert::{columns, conditions, value};

pub(crate) fn too_late() -> Error {
    Error::new(ErrorCode::Timeout, "the scan exceeded its deadline")
}

/// What is to be gone through.
fn by_index(range: &pb::IndexRange) -> Result<ByIndex, Error> {
    let owned = |given: &pb::Value| value(given).map(ValueRef::into_owned);
    let bound = |given: &Option<pb::Value>| given.as_ref().map(owned).transpose();
    Ok(ByIndex {
        name: range.index.clone(),
        equal: range.equal.iter().map(owned).collect::<Result<_, _>>()?,
        lower: bound(&range.from)?.map_or(Bound::Unbounded, Bound::Included),
        upper: bound(&range.before)?.map_or(Bound::Unbounded, Bound::Excluded),
        descending: range.descending,
    })
}

/// A scan that has been checked.
pub(crate) struct Scan {
    pub schema: Arc<Schema>,
    pub columns: Vec<u16>,
    steps: Steps,
    identity: Identity,
    watch: AccountWatch,
}

impl Scan {
    pub(crate) fn new(handle: &Handle, known: &Principal, request: &pb::ScanRequest) -> Result<Scan, Error> {
        Scan::with_tables(handle, &handle.tables().newest(), known, request)
    }

    /// For a request whose values were converted for these table definitions.
    pub(crate) fn with_tables(
        handle: &Handle,
        tables: &Tables,
        known: &Principal,
        request: &pb::ScanRequest,
    ) -> Result<Scan, Error> {
        let (mut identity, mut watch) = (known.identity.clone(), known.watch.clone());
        watch.update(&mut identity)?;
        let schema =
            Permitted { tables, identity: &identity }.table_for(&request.table, Privilege::Select)?.clone();
        let columns = columns(&schema, request.columns.as_ref())?;
        let filter = conditions(&schema, &request.filter)?;
        let program = program(&columns, &filter, None);
        let mut steps = Steps::new(handle, &schema, program, request.limit, request.batch_rows);
        if let Some(range) = &request.by_index {
            steps = steps.by_index(by_index(range)?.ranges(&schema, tables.partitions)?);
        }
        Ok(Scan { schema, columns, steps, identity, watch })
    }

    /// The next rows, if the user may still read them.
    pub(crate) async fn step(&mut self) -> Result<Option<Step>, Failure> {
        let step = self.steps.next_following().await?;
        if step.is_some() && self.watch.update(&mut self.identity)? {
            require(&self.identity, &self.schema.name, Privilege::Select)?;
        }
        Ok(step)
    }
}
