//! Rows by key, batches and transactions.

use axum::{body::Body, http::StatusCode, response::Response};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::json;
use twofold_grpc::v1::{self as pb, operation::Kind};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    limits::REQUEST_OPERATIONS_MAX,
    operation::{OperationKind, result::ResultRef},
};

use super::{
    call::{Call, Parameters},
    json::{Scalar, required},
    operation::{OnTable, key_columns, named},
    output::{self, Output, RowWriter, Source, respond},
    problem::{Problem, malformed},
    value::{base64, operand, stored},
};
use crate::service::{
    execute::{Assemble, Batch, Executed},
    results::Done,
    token_bytes,
};

const WRITE_PARAMETERS: &[&str] = &["durability", "json", "timeout_ms"];

async fn execute(
    call: &Call,
    parameters: &Parameters,
    mode: pb::Mode,
    operations: &[impl Assemble],
) -> Result<Executed, Problem> {
    let batch = Batch {
        handle: &call.user.handle,
        operations,
        mode,
        options: Some(&parameters.options),
        deadline: parameters.timeout,
    };
    call.service().run(&batch, &call.user).await.map_err(|failure| call.problem(&failure))
}

/// Runs one operation on the table in the path.
async fn single(
    call: Call,
    parameters: &Parameters,
    kind: impl Fn(&Schema) -> Result<Kind, Error> + Send + Sync,
) -> Result<Response, Problem> {
    let table = call.subject()?;
    let executed = execute(&call, parameters, pb::Mode::Independent, &[OnTable(&table, kind)]).await?;
    let result = executed.result(0).map_err(|failure| call.problem(&failure))?;
    let missing = || Error::new(ErrorCode::NoSuchRow, format!("table `{table}` has no row with this key"));
    let status =
        if result.ok_or_else(missing)?.result.head.existed { StatusCode::OK } else { StatusCode::CREATED };
    let mut response = respond(call, parameters.format, Single(executed)).await?;
    *response.status_mut() = status;
    Ok(response)
}

fn path_key(schema: &Schema, key: &[String]) -> Result<Vec<pb::Value>, Error> {
    key_columns(schema, key.len())?
        .zip(key)
        .map(|(column, text)| operand(column, Scalar::Text(text.into())))
        .collect()
}

pub(super) async fn read(call: Call) -> Result<Response, Problem> {
    let (parameters, key) = (call.parameters(&["columns", "integers", "json", "timeout_ms"])?, call.key()?);
    let kind = |schema: &Schema| {
        Ok(Kind::Read(pb::Read {
            key: path_key(schema, &key)?,
            columns: parameters.columns.clone(),
            ..Default::default()
        }))
    };
    single(call, &parameters, kind).await
}

pub(super) async fn insert(mut call: Call, body: Body) -> Result<Response, Problem> {
    let parameters = call.parameters(&["columns", "durability", "integers", "json", "timeout_ms"])?;
    let row = call.document(body, &parameters).await?;
    let kind = |schema: &Schema| {
        Ok(Kind::Insert(pb::Insert {
            row: named(schema, Some(row.root()), "body", stored)?,
            return_new: parameters.columns.clone(),
            ..Default::default()
        }))
    };
    single(call, &parameters, kind).await
}

pub(super) async fn write(mut call: Call, body: Body) -> Result<Response, Problem> {
    let (parameters, key) = (call.parameters(WRITE_PARAMETERS)?, call.key()?);
    let row = call.document(body, &parameters).await?;
    let kind = |schema: &Schema| {
        let mut row = named(schema, Some(row.root()), "body", stored)?;
        for (column, text) in key_columns(schema, key.len())?.zip(&key) {
            let value = stored(column, Scalar::Text(text.into()))?;
            if row.insert(column.name.clone(), value.clone()).is_some_and(|other| other != value) {
                return Err(malformed(format!(
                    "column `{}` differs between the path and the body",
                    column.name
                )));
            }
        }
        Ok(Kind::Write(pb::Write { row, ..Default::default() }))
    };
    single(call, &parameters, kind).await
}

pub(super) async fn update(mut call: Call, body: Body) -> Result<Response, Problem> {
    let (parameters, key) = (call.parameters(WRITE_PARAMETERS)?, call.key()?);
    let row = call.document(body, &parameters).await?;
    let kind = |schema: &Schema| {
        let assignments = Some(pb::Assignments {
            set: named(schema, Some(row.root()), "body", stored)?,
            ..Default::default()
        });
        Ok(Kind::Update(pb::Update { key: path_key(schema, &key)?, assignments, ..Default::default() }))
    };
    single(call, &parameters, kind).await
}

pub(super) async fn delete(call: Call) -> Result<Response, Problem> {
    let (parameters, key) = (call.parameters(&["durability", "timeout_ms"])?, call.key()?);
    let kind =
        |schema: &Schema| Ok(Kind::Delete(pb::Delete { key: path_key(schema, &key)?, ..Default::default() }));
    single(call, &parameters, kind).await
}

pub(super) async fn batch(call: Call, body: Body) -> Result<Response, Problem> {
    many(call, body, pb::Mode::Independent, &["durability", "integers", "json", "timeout_ms"]).await
}

pub(super) async fn transaction(call: Call, body: Body) -> Result<Response, Problem> {
    many(call, body, pb::Mode::Transaction, &["durability", "integers", "isolation", "json", "timeout_ms"])
        .await
}

async fn many(mut call: Call, body: Body, mode: pb::Mode, allowed: &[&str]) -> Result<Response, Problem> {
    let parameters = call.parameters(allowed)?;
    let document = call.document(body, &parameters).await?;
    let [operations] = document.root().fields("body", ["operations"])?;
    let operations: Vec<_> =
        required(operations, "operations")?.items("operations", REQUEST_OPERATIONS_MAX)?.collect();
    let executed = execute(&call, &parameters, mode, &operations).await?;
    respond(call, parameters.format, List { executed, written: 0, rows: RowWriter::default() }).await
}

pub(super) async fn transaction_status(call: Call) -> Result<Response, Problem> {
    call.parameters(&[])?;
    let token = base64(&call.subject()?).ok_or_else(|| malformed("invalid transaction token"))?;
    let status =
        call.service().outcome(&call.user, &token).await.map_err(|failure| call.problem(&failure))?;
    Ok(output::json(format!("{}\n", json!({ "state": status.state().as_str_name().to_lowercase() }))))
}

/// Writes the members of an operation's result.
fn write_result(out: &mut Output, rows: &mut RowWriter, result: Option<Done<'_>>) -> Result<(), Error> {
    out.name("existed").put(result.as_ref().is_some_and(|done| done.result.head.existed));
    let Some(Done { shape, key, result: ResultRef { head, before, after } }) = result else { return Ok(()) };
    let is_read = shape.kind == OperationKind::Read;
    if !is_read {
        out.name("changed").put(head.changed);
    }
    if let Some(row) = before {
        rows.write(
            out.name(if is_read { "row" } else { "old_row" }),
            &shape.schema,
            &shape.before,
            key,
            &row,
        )?;
    }
    if let Some(row) = after {
        rows.write(out.name("row"), &shape.schema, &shape.after, key, &row)?;
    }
    if let Some(version) = head.version {
        out.name("version").put(format!("{}-{}", version.epoch.0, version.number));
        out.name("expire_at_ms").put(head.expiry.0);
    }
    Ok(())
}

struct Single(Executed);

impl Source for Single {
    fn begin(&mut self, _: &mut Output, _: &Call) {}

    async fn write(&mut self, out: &mut Output, call: &Call) -> Result<bool, Problem> {
        let result = self.0.result(0).map_err(|failure| call.problem(&failure))?;
        write_result(out, &mut RowWriter::default(), result)?;
        Ok(false)
    }
}

struct List {
    executed: Executed,
    written: usize,
    rows: RowWriter,
}

impl Source for List {
    fn begin(&mut self, out: &mut Output, call: &Call) {
        if self.executed.token.is_some() {
            let mut token = token_bytes(self.executed.token);
            call.user.signer.sign(&mut token);
            out.name("token").put(BASE64_URL_SAFE_NO_PAD.encode(token));
        }
        out.name("results").begin_array();
    }

    async fn write(&mut self, out: &mut Output, call: &Call) -> Result<bool, Problem> {
        if self.written == self.executed.count() {
            return Ok(false);
        }
        out.begin_object();
        match self.executed.result(self.written) {
            Ok(result) => write_result(out, &mut self.rows, result)?,
            Err(failure) => out.name("error").put(call.problem(&failure).to_json()),
        }
        out.end();
        self.written += 1;
        Ok(true)
    }
}
