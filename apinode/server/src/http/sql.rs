//! `POST /v1/sql`: one SQL session for each request.

use std::time::Duration;

use axum::{body::Body, response::Response};
use prost::bytes::Bytes;
use serde_json::json;
use tokio_stream::StreamExt;
use tonic::Status;
use twofold_expr::{types::SqlType, value::Datum};
use twofold_grpc::v1 as pb;
use twofold_proto::{
    error::{Error, ErrorCode},
    row::value::ValueRef,
};

use super::{
    call::Call,
    json::{Json, Scalar, required},
    output::{Output, Source, respond},
    problem::{Problem, malformed},
    value::base64,
};
use crate::service::{
    convert,
    query::{self, Script},
    responses::Unwritten,
};

/// As in MySQL.
const PARAMETERS_MAX: usize = 65_535;
/// How long a statement may take to report its own timeout, before its session is ended.
const TIMEOUT_GRACE: Duration = Duration::from_millis(500);
/// The nesting depth inside the `results` array.
const RESULTS_DEPTH: usize = 2;

pub(super) async fn run(mut call: Call, body: Body) -> Result<Response, Problem> {
    let parameters = call.parameters(&["integers", "json", "timeout_ms"])?;
    let script = script(call.document(body, &parameters).await?.root())?;
    let responses = call.service().queries.run(query::Call {
        requests: Box::pin(tokio_stream::once(Ok(script))),
        peer: Some(call.connection.caller.way.peer),
        known: call.user.clone(),
        limits: parameters.timeout.map(|timeout| (timeout, timeout + TIMEOUT_GRACE)),
        // A failure then arrives as an outcome, with all its details.
        goes_on: true,
    });
    respond(call, parameters.format, Results { responses, types: Vec::new(), in_transaction: false }).await
}

pub(super) fn script(body: Json<'_>) -> Result<Script, Error> {
    let [sql, params, database] = body.fields("body", ["sql", "params", "database"])?;
    let values = match params {
        Some(params) => params.items("params", PARAMETERS_MAX)?.map(parameter).collect::<Result<_, _>>()?,
        None => Vec::new(),
    };
    Ok(Script {
        sql: required(sql, "sql")?.text("sql")?.into(),
        database: database.map(|name| name.text("database")).transpose()?.unwrap_or_default().into(),
        values: Ok(values),
    })
}

/// A number has the type of the same literal in SQL: it is exact unless it has an exponent.
fn parameter(given: Json<'_>) -> Result<Datum, Error> {
    if given.is_object() {
        return match given.fields("parameter", ["base64", "json"])? {
            [Some(encoded), None] => base64(&encoded.text("base64")?)
                .map(Datum::Binary)
                .ok_or_else(|| malformed("a parameter has invalid base64")),
            [None, Some(document)] => Ok(document.token().into()),
            _ => Err(malformed("a parameter that is an object has either `base64` or `json`")),
        };
    }
    Ok(match given.scalar("parameter")? {
        Scalar::Null => Datum::Null,
        Scalar::Bool(value) => value.into(),
        Scalar::Text(text) => Datum::Text(text.into()),
        Scalar::Number(text) => match text.contains(['e', 'E']) {
            true => text.parse().ok().filter(|value: &f64| value.is_finite()).map(Datum::Double),
            false => Datum::parse_exact(text),
        }
        .ok_or_else(|| Error::new(ErrorCode::BadValue, format!("the parameter {text:.100} is too large")))?,
    })
}

/// The session was killed, timed out or lost its account, possibly during a commit.
fn interrupted(status: &Status) -> Problem {
    let code = status.metadata().get("twofold-code").and_then(|code| code.to_str().ok());
    let error = pb::Error {
        code: code.map_or_else(|| ErrorCode::OutcomePending.to_string(), String::from),
        grpc_code: status.code().into(),
        message: status.message().into(),
        unknown: true,
        ..Default::default()
    };
    Problem::new(error, Bytes::new())
}

struct Results {
    responses: Unwritten<pb::SqlResponse>,
    /// For each column of the open result set, its type if that affects the output. Empty between result sets.
    types: Vec<SqlType>,
    in_transaction: bool,
}

impl Results {
    fn write_rows(&mut self, out: &mut Output, response: &pb::SqlResponse) -> Result<(), Error> {
        if !response.columns.is_empty() {
            // The result sets of a CALL have no outcome between them.
            out.end_to(RESULTS_DEPTH);
            out.begin_object();
            out.name("columns").begin_array();
            for column in &response.columns {
                out.put(json!({ "name": column.name, "type": column.r#type, "nullable": column.nullable }));
            }
            out.end();
            out.name("rows").begin_array();
            let sql_type = |column: &pb::SqlColumn| match &*column.r#type {
                "float" => SqlType::Float,
                "json" => SqlType::Json,
                _ => SqlType::Null,
            };
            self.types = response.columns.iter().map(sql_type).collect();
        }
        for row in &response.rows {
            out.begin_array();
            for (value, &sql_type) in row.values.iter().zip(&self.types) {
                out.value(&convert::value(value)?, sql_type);
            }
            out.end();
        }
        Ok(())
    }

    fn write_outcome(&mut self, out: &mut Output, outcome: &pb::SqlOutcome) {
        if self.types.is_empty() {
            out.begin_object();
            out.name("affected_rows").put(outcome.affected_rows);
            out.name("last_insert_id").value(&ValueRef::UInt(outcome.last_insert_id), SqlType::UNSIGNED);
        } else {
            out.end();
        }
        if !outcome.warnings.is_empty() {
            out.name("warnings").begin_array();
            for pb::SqlWarning { level, mysql_number, message } in &outcome.warnings {
                out.put(json!({ "level": level, "mysql_number": mysql_number, "message": message }));
            }
        }
        out.end_to(RESULTS_DEPTH);
        self.types.clear();
        self.in_transaction = outcome.in_transaction;
    }
}

impl Source for Results {
    fn begin(&mut self, out: &mut Output, _: &Call) {
        out.name("results").begin_array();
    }

    async fn write(&mut self, out: &mut Output, _: &Call) -> Result<bool, Problem> {
        let response = match self.responses.next().await {
            Some(response) => response.map_err(|status| interrupted(&status))?,
            None if self.in_transaction => {
                return Err(malformed(
                    "the request left a transaction open, which was rolled back; end it with COMMIT",
                )
                .into());
            }
            None => return Ok(false),
        };
        self.write_rows(out, &response)?;
        match response.outcome {
            Some(pb::SqlOutcome { error: Some(error), token, .. }) => {
                // The stream ends once the session has released its locks.
                self.responses.next().await;
                return Err(Problem::new(error, token));
            }
            Some(outcome) => self.write_outcome(out, &outcome),
            None => {}
        }
        Ok(true)
    }
}
