//! Scans of a table or an index range.

use axum::{body::Body, response::Response};
use tokio::time::{Instant, timeout_at};
use twofold_apinode_common::auth::access::Permitted;
use twofold_grpc::v1 as pb;
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    limits::COLUMNS_MAX,
};

use super::{
    call::{Call, Parameters},
    json::{Json, flag, required},
    operation::{catalog_name, column_list, conditions},
    output::{Output, RowWriter, Source, respond},
    problem::{Problem, malformed},
    value::operand,
};
use crate::service::{
    results::scanned_row,
    scan::{Scan, too_late},
};

pub(super) async fn all(call: Call) -> Result<Response, Problem> {
    let parameters = call.parameters(&["columns", "limit", "integers", "json", "timeout_ms"])?;
    let request = pb::ScanRequest {
        columns: parameters.columns.clone(),
        limit: parameters.limit,
        ..Default::default()
    };
    run(call, &parameters, |_| Ok(request)).await
}

pub(super) async fn search(mut call: Call, body: Body) -> Result<Response, Problem> {
    let parameters = call.parameters(&["integers", "json", "timeout_ms"])?;
    let document = call.document(body, &parameters).await?;
    run(call, &parameters, |schema| request(schema, document.root())).await
}

pub(super) fn request(schema: &Schema, body: Json<'_>) -> Result<pb::ScanRequest, Error> {
    let [columns, filter, limit, index] = body.fields("body", ["columns", "where", "limit", "index"])?;
    let limit = limit.map(|limit| limit.unsigned("limit")).transpose()?;
    if limit == Some(0) {
        return Err(malformed("`limit` must be at least 1"));
    }
    Ok(pb::ScanRequest {
        columns: column_list(columns, "columns")?,
        filter: conditions(schema, filter, "where")?,
        limit: limit.unwrap_or(0),
        by_index: index.map(|index| range(schema, index)).transpose()?,
        ..Default::default()
    })
}

fn range(schema: &Schema, given: Json<'_>) -> Result<pb::IndexRange, Error> {
    let [name, equal, from, before, descending] =
        given.fields("index", ["name", "equal", "from", "before", "descending"])?;
    let name = required(name, "name")?.text("name")?;
    let index = schema.indexes.iter().find(|index| index.name.eq_ignore_ascii_case(&name));
    let index = index.ok_or_else(|| {
        Error::new(ErrorCode::NoSuchIndex, format!("table `{}` has no index `{name}`", schema.name))
    })?;
    let value = |(position, value): (usize, Json<'_>)| {
        let column = index.columns.iter().chain(&schema.primary_key).nth(position);
        let column = column
            .ok_or_else(|| malformed(format!("the range has more values than index `{name}` has columns")))?;
        let column = schema.column(*column);
        operand(column, value.scalar(&column.name)?)
    };
    let equal: Vec<pb::Value> = match equal {
        Some(equal) => equal.items("equal", COLUMNS_MAX)?.enumerate().map(value).collect::<Result<_, _>>()?,
        None => Vec::new(),
    };
    let bound = |bound: Option<Json<'_>>| bound.map(|bound| value((equal.len(), bound))).transpose();
    let (from, before) = (bound(from)?, bound(before)?);
    Ok(pb::IndexRange {
        index: index.name.clone(),
        equal,
        from,
        before,
        descending: flag(descending, "descending")?,
    })
}

async fn run(
    call: Call,
    parameters: &Parameters,
    request: impl FnOnce(&Schema) -> Result<pb::ScanRequest, Error>,
) -> Result<Response, Problem> {
    call.user.share.take(1).await?;
    let (handle, table) = (&call.user.handle, catalog_name(&call.subject()?).to_owned());
    let (tables, identity) = (handle.tables().newest(), call.user.current_identity()?);
    let request = request(Permitted { tables: &tables, identity: &identity }.table(&table)?)?;
    let scan = Scan::with_tables(handle, &tables, &call.user, &pb::ScanRequest { table, ..request })?;
    let deadline = parameters.timeout.map(|timeout| Instant::now() + timeout);
    respond(call, parameters.format, Rows { scan, deadline, writer: RowWriter::default() }).await
}

struct Rows {
    scan: Scan,
    deadline: Option<Instant>,
    writer: RowWriter,
}

impl Source for Rows {
    fn begin(&mut self, out: &mut Output, _: &Call) {
        out.name("rows").begin_array();
    }

    async fn write(&mut self, out: &mut Output, call: &Call) -> Result<bool, Problem> {
        let step = match self.deadline {
            Some(deadline) => timeout_at(deadline, self.scan.step()).await.map_err(|_| too_late())?,
            None => self.scan.step().await,
        };
        let Some(step) = step.map_err(|failure| call.problem(&failure))? else { return Ok(false) };
        for row in step.rows.iter().take(step.count) {
            self.writer
                .write(out, &self.scan.schema, &self.scan.columns, &[], &scanned_row(row)?)
                .map_err(Error::from)?;
        }
        Ok(true)
    }
}
