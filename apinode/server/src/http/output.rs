//! Writes responses. Long ones are streamed, so their JSON is never in memory as a whole.

use std::{collections::BTreeMap, convert::Infallible, mem, ops::Range};

use axum::{
    body::{Body, Bytes},
    http::{HeaderValue, header::CONTENT_TYPE},
    response::Response,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use futures_util::{StreamExt, stream};
use serde::{Serialize, de::IgnoredAny};
use twofold_client_driver::{
    handle::{Handle, Held},
    whole_rows::visit_columns,
};
use twofold_expr::{types::SqlType, value::Datum};
use twofold_proto::{
    catalog::{Column, schema::Schema},
    ids::TableId,
    operation::result::ReturnedRow,
    row::value::ValueRef,
    wire::Malformed,
};
use twofold_runtime::http::JSON;

use super::{call::Call, json::JsonFormat, problem::Problem};

/// Bytes that are sent together. An error within the first chunk still gets its own HTTP status.
const CHUNK_BYTES: usize = 256 << 10;
/// The largest integer that survives a JSON parser that reads numbers as doubles.
const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;

pub(super) fn json(body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

/// How integers are written.
#[derive(Clone, Copy, Default)]
pub(super) enum Integers {
    /// As numbers, or as strings if a double would round them.
    #[default]
    Safe,
    Number,
    Text,
}

/// How a client wants values written.
#[derive(Clone, Copy, Default)]
pub(super) struct Format {
    pub integers: Integers,
    pub json: JsonFormat,
}

/// JSON that has not been sent yet.
#[derive(Default)]
pub(super) struct Output {
    bytes: Vec<u8>,
    format: Format,
    /// The closing brackets of the open arrays and objects.
    open: Vec<u8>,
    needs_comma: bool,
}

impl Output {
    fn separate(&mut self) {
        if mem::replace(&mut self.needs_comma, true) {
            self.bytes.push(b',');
        }
    }

    fn begin(&mut self, [opening, closing]: [u8; 2]) {
        self.separate();
        self.bytes.push(opening);
        self.open.push(closing);
        self.needs_comma = false;
    }

    pub fn begin_object(&mut self) {
        self.begin(*b"{}");
    }

    pub fn begin_array(&mut self) {
        self.begin(*b"[]");
    }

    /// Ends the innermost array or object.
    pub fn end(&mut self) {
        self.bytes.extend(self.open.pop());
        self.needs_comma = true;
    }

    /// Ends all but the outermost `depth` arrays and objects.
    pub fn end_to(&mut self, depth: usize) {
        (depth..self.open.len()).for_each(|_| self.end());
    }

    /// Begins a member of an object.
    pub fn name(&mut self, name: &str) -> &mut Output {
        self.put(name);
        self.bytes.push(b':');
        self.needs_comma = false;
        self
    }

    /// Like [`Output::name`], for a name that is already encoded, with its colon.
    fn encoded_name(&mut self, name: &[u8]) -> &mut Output {
        self.separate();
        self.bytes.extend_from_slice(name);
        self.needs_comma = false;
        self
    }

    pub fn put(&mut self, value: impl Serialize) {
        self.separate();
        serde_json::to_writer(&mut self.bytes, &value)
            .expect("a vector accepts all bytes, and map keys are strings");
    }

    fn integer(&mut self, value: impl Serialize + ToString, magnitude: u64) {
        match self.format.integers {
            Integers::Safe if magnitude <= SAFE_INTEGER_MAX => self.put(value),
            Integers::Number => self.put(value),
            Integers::Safe | Integers::Text => self.put(value.to_string()),
        }
    }

    fn base64(&mut self, bytes: &[u8]) {
        self.separate();
        let start = self.bytes.len() + 1;
        // The first and the last of these quotes remain.
        self.bytes.resize(start + bytes.len().div_ceil(3) * 4 + 1, b'"');
        BASE64_STANDARD.encode_slice(bytes, &mut self.bytes[start..]).expect("the length was computed");
    }

    /// Embeds a document if the client asked for that. gRPC and memcached can store any text, which then remains a string.
    fn document(&mut self, text: &str) {
        if self.format.json == JsonFormat::Value && serde_json::from_str::<IgnoredAny>(text).is_ok() {
            self.separate();
            self.bytes.extend_from_slice(text.as_bytes());
        } else {
            self.put(text);
        }
    }

    /// Writes a value of this type. A FLOAT gets only the digits that identify it.
    pub fn value(&mut self, value: &ValueRef<'_>, sql_type: SqlType) {
        match value {
            ValueRef::Null => self.put(()),
            ValueRef::Bool(value) => self.put(value),
            ValueRef::Int(value) => self.integer(value, value.unsigned_abs()),
            ValueRef::UInt(value) => self.integer(value, *value),
            ValueRef::Float(value) if sql_type == SqlType::Float => self.put(*value as f32),
            ValueRef::Float(value) => self.put(value),
            ValueRef::Text(text) if sql_type == SqlType::Json => self.document(text),
            ValueRef::Text(text) => self.put(text),
            ValueRef::Binary(bytes) => self.base64(bytes),
        }
    }
}

/// The columns of a table, prepared for writing rows.
struct Members {
    names: Vec<u8>,
    /// Each column's type, and the position of its encoded name in `names`.
    columns: Vec<(SqlType, Range<usize>)>,
}

impl Members {
    fn new(schema: &Schema) -> Members {
        let mut names = Output::default();
        let prepare = |column: &Column| {
            let start = names.bytes.len();
            (SqlType::of(column), start..names.name(&column.name).bytes.len())
        };
        let columns = schema.columns.iter().map(prepare).collect();
        Members { names: names.bytes, columns }
    }
}

/// Writes stored rows as objects. It parses the column declarations of each table, and encodes their names, only once.
#[derive(Default)]
pub(super) struct RowWriter(BTreeMap<TableId, Members>);

impl RowWriter {
    /// `columns` and `key` are those of [`visit_columns`].
    pub fn write(
        &mut self,
        out: &mut Output,
        schema: &Schema,
        columns: &[u16],
        key: &[u8],
        row: &ReturnedRow<'_>,
    ) -> Result<(), Malformed> {
        let members = self.0.entry(schema.id).or_insert_with(|| Members::new(schema));
        out.begin_object();
        visit_columns(schema, columns, key, row, |index, value| {
            let index = usize::from(index);
            let (sql_type, ref name) = members.columns[index];
            let out = out.encoded_name(&members.names[name.clone()]);
            if !value.is_null() && (sql_type.is_date_or_time() || matches!(sql_type, SqlType::Decimal { .. }))
            {
                out.put(
                    Datum::from_column(value, schema.columns[index].column_type, sql_type).render(sql_type),
                );
            } else {
                out.value(&value, sql_type);
            }
        })?;
        out.end();
        Ok(())
    }
}

/// Produces the members of a response's object, piece by piece.
pub(super) trait Source: Send + 'static {
    /// Writes the start, which is never repeated.
    fn begin(&mut self, out: &mut Output, call: &Call);

    /// Writes the next piece, and returns whether more may follow. Brackets that remain open at the end are closed for it.
    fn write(&mut self, out: &mut Output, call: &Call) -> impl Future<Output = Result<bool, Problem>> + Send;
}

/// Bytes that count as buffered results until the connection has written them.
struct Chunk {
    bytes: Vec<u8>,
    _held: Held,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Output {
    /// Writes about one chunk, and returns whether more may follow.
    async fn fill(&mut self, source: &mut impl Source, call: &Call) -> Result<bool, Problem> {
        while self.bytes.len() < CHUNK_BYTES {
            if !source.write(self, call).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn take(&mut self, has_more: bool, handle: &Handle) -> Bytes {
        if !has_more {
            self.end_to(0);
            self.bytes.push(b'\n');
        }
        Bytes::from_owner(Chunk { _held: handle.hold(self.bytes.len()), bytes: mem::take(&mut self.bytes) })
    }
}

/// Sends what `source` writes. An error after the first chunk becomes the object's last member.
pub(super) async fn respond(
    call: Call,
    format: Format,
    mut source: impl Source,
) -> Result<Response, Problem> {
    let mut out = Output { format, ..Output::default() };
    out.begin_object();
    source.begin(&mut out, &call);
    let has_more = out.fill(&mut source, &call).await?;
    let first = out.take(has_more, &call.user.handle);
    if !has_more {
        return Ok(json(first));
    }
    let rest = stream::unfold(Some((out, source, call)), |state| async {
        let (mut out, mut source, call) = state?;
        // A fast reader of a long result must not monopolize the thread.
        tokio::task::yield_now().await;
        let has_more = out.fill(&mut source, &call).await.unwrap_or_else(|problem| {
            out.end_to(1);
            out.name("error").put(problem.to_json());
            false
        });
        Some((out.take(has_more, &call.user.handle), has_more.then_some((out, source, call))))
    });
    Ok(json(Body::from_stream(stream::iter([first]).chain(rest).map(Ok::<_, Infallible>))))
}
