//! The compiled form of a SELECT of stored columns by an integer primary key. Its request is encoded once, and its executions need
//! neither operators nor an [`Env`](crate::Env).

use twofold_cluster_client::{
    request::{Operations, Results},
    scan::program,
};
use twofold_expr::expression::{Context, tree::Expr};
use twofold_proto::{
    catalog::schema::Schema,
    operation::{LockMode, OperationKind, OperationRef, filter::FilterBuilder, metadata_lock::Binding},
    row::key::distribution_hash,
};
use twofold_sql_bind::{rewrite::conditions::column, tree::BoundTable};
use twofold_sql_plan::{
    operators::Bounds,
    point::{integer_key, integer_operands},
    shape::PlainScan,
    statement::Query,
};
use twofold_sql_wire::result::{DefinitionCache, ResultColumn};

use super::point::admits_first_row;
use crate::{Client, Flow, ResultWriter, stored_row::Sent};

/// A query that reads one row without a lock, and sends some of its values as they are.
#[derive(Debug)]
pub struct KeyRead {
    table: BoundTable,
    /// The value of each column of the key.
    operands: Vec<Expr>,
    bounds: Option<Bounds>,
    /// The columns that it fetches, ascending, and the body of the read that does so.
    columns: Vec<u16>,
    body: Vec<u8>,
    /// The position among them of each column of the result.
    output: Vec<usize>,
    result: Vec<ResultColumn>,
    definitions: DefinitionCache,
}

impl KeyRead {
    /// The read that a plan amounts to, if it does.
    pub(crate) fn of(query: &Query, result: &[ResultColumn]) -> Option<KeyRead> {
        let PlainScan { scan, projection, bounds } =
            PlainScan::of(&query.root).filter(PlainScan::is_unconditional)?;
        let is_plain = query.footprint.is_single_read
            && query.subqueries.is_empty()
            && scan.lock == LockMode::None
            && !scan.returns_key()
            // A transaction reads its coordinator's copy.
            && scan.table.schema.copies.is_none();
        let operands = integer_operands(&scan.table, scan.filter.as_ref().filter(|_| is_plain)?)?;
        let shown: Vec<u16> = match projection {
            Some(exprs) => exprs
                .iter()
                .map(|(_, expr)| Some(scan.read[scan.output[column(expr)?]]))
                .collect::<Option<_>>()?,
            None => scan.output.iter().map(|&at| scan.read[at]).collect(),
        };
        let columns: Vec<u16> = scan.read.iter().copied().filter(|column| shown.contains(column)).collect();
        Some(KeyRead {
            table: scan.table.clone(),
            operands,
            bounds: bounds.cloned(),
            body: program(&columns, &FilterBuilder::new(), None),
            output: shown.iter().map(|shown| columns.partition_point(|column| column < shown)).collect(),
            columns,
            result: result.to_vec(),
            definitions: DefinitionCache::default(),
        })
    }

    /// The table that it reads.
    pub fn schema(&self) -> &Schema {
        &self.table.schema
    }

    /// The request for the present values; `None` if they need the general path.
    #[inline]
    pub fn request(&self, binding: Option<Binding>, context: &Context<'_>) -> Option<Operations> {
        if !admits_first_row(self.bounds.as_ref(), context) {
            return None;
        }
        let (schema, key) = (self.schema(), &integer_key(&self.table, &self.operands, context)?);
        let (kind, lock, hash) = (OperationKind::Read, LockMode::None, distribution_hash(schema, key).ok()?);
        let read = OperationRef {
            kind,
            lock,
            table: schema.id,
            schema_version: schema.version,
            hash,
            key,
            body: &self.body,
        };
        let mut bytes = Vec::new();
        match binding {
            Some(binding) => binding.encode_ref(&read, &mut bytes),
            None => read.encode(&mut bytes),
        }
        Some(Operations { bytes, count: 1 })
    }

    /// Writes the result, given the reply to that request.
    pub async fn write(&self, reply: &Results, writer: &mut dyn ResultWriter) -> Flow {
        let mut client = Client { writer, columns: &self.result, cache: Some(&self.definitions) };
        client.begin();
        client.write_reply(Sent { table: &self.table, columns: &self.columns }, reply, &self.output).await
    }
}
