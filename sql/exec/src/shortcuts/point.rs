//! Runs a SELECT of one row by its primary key, without opening operators.

use std::borrow::Cow;

use twofold_expr::{
    batch::Batch,
    expression::{Context, tree::Expr},
};
use twofold_proto::operation::LockMode;
use twofold_sql_bind::rewrite::conditions::column;
use twofold_sql_plan::{
    operators::{Bounds, ColumnId, Plan, Scan},
    point::Point,
    shape::PlainScan,
};

use crate::{
    Client, Env, Flow,
    isolation::Extent,
    read::decode,
    rows::{all_hold, evaluate_into, pick, window_of},
    statement::write_row,
    stored_row::{Sent, StoredRows},
};

/// A plan that only reads one row and computes values from it.
pub(crate) struct PointRead<'e> {
    scan: &'e Scan,
    point: Point,
    projection: Option<&'e [(ColumnId, Expr)]>,
}

impl<'e> PointRead<'e> {
    /// The read that a plan amounts to with the present values, if it does.
    pub fn of(plan: &'e Plan, env: &Env<'_>) -> Option<PointRead<'e>> {
        let PlainScan { scan, projection, bounds } =
            PlainScan::of(plan).filter(PlainScan::is_unconditional)?;
        admits_first_row(bounds, &env.context).then_some(())?;
        Some(PointRead {
            scan,
            point: Point::of(&scan.table, scan.filter.as_ref(), &env.context)?,
            projection,
        })
    }

    /// Reads the row with the locks and the snapshot that an opened scan would use, and writes the result.
    pub async fn run(self, env: &mut Env<'_>, mut client: Client<'_>) -> Flow {
        let PointRead { scan, point: Point { key, is_exact }, projection } = self;
        let mut mode = env.latest(scan);
        client.begin();
        if !env.locks_rows(scan) && env.is_consistent() && !env.may_skip_snapshot(Extent::Row) {
            mode.snapshot = Some(env.snapshot().await?);
        }
        let mark = (mode.lock == LockMode::Shared).then(|| env.lock_mark()).flatten();
        let keys = [key];
        let results = env.read_keys(&scan.table.schema, &keys, &scan.read, &mode).await?;
        let stored = |exprs: &[(ColumnId, Expr)]| -> Option<Vec<usize>> {
            exprs.iter().map(|(_, expr)| Some(scan.output[column(expr)?])).collect()
        };
        if is_exact
            && !scan.returns_key()
            && let Some(output) = projection
                .map_or(Some(Cow::Borrowed(&scan.output[..])), |exprs| stored(exprs).map(Cow::Owned))
        {
            let rows = StoredRows::new(Sent { table: &scan.table, columns: &scan.read }, &results)?;
            if rows.len() > 0 {
                return client.write_stored(&rows, 0..1, &output).await;
            }
        }
        let Client { writer, columns, .. } = client;
        let mut batch = Batch::with_capacity(scan.read.len(), 1);
        if !decode(&scan.table, [&scan.read, &scan.read], results.get(0)?, None, &mut batch)? {
            return Ok(env.release(&scan.table.schema, &keys, mark).await?);
        }
        if !(is_exact || all_hold(&scan.conditions, batch.row(0), &env.context)?) {
            return Ok(());
        }
        let (batch, mut values) = (pick(batch, &scan.output), Vec::new());
        let Some(exprs) = projection else { return write_row(writer, columns, batch.row(0)).await };
        evaluate_into(exprs.iter().map(|(_, expr)| expr), batch.row(0), &env.context, &mut values)?;
        write_row(writer, columns, &values).await
    }
}

/// Whether a LIMIT, if there is one, lets the first row pass.
#[inline]
pub(super) fn admits_first_row(bounds: Option<&Bounds>, context: &Context<'_>) -> bool {
    bounds.is_none_or(|bounds| matches!(window_of(bounds, context), Ok((0, Some(1..)))))
}
