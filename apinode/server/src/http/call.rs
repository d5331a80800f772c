//! An authenticated request: its user, path, query parameters and body.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    extract::FromRequestParts,
    http::{
        StatusCode, Uri,
        header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE},
        request::Parts,
    },
};
use http_body_util::BodyExt;
use percent_encoding::percent_decode_str;
use tokio::time::timeout;
use twofold_apinode_common::{
    auth::{
        access::{Access, Principal},
        limits::Seat,
    },
    lock,
    memory::{Purpose, Refusal, Reservation},
};
use twofold_grpc::v1 as pb;
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
};
use twofold_runtime::http::JSON;
use twofold_sql_accounts::account::Account;

use super::{
    json::{Document, JsonFormat, choice},
    output::{Format, Integers},
    problem::{Problem, malformed},
};
use crate::service::{Service, caller::Caller};

const BODY_BYTES_MAX: usize = 16 << 20;
const BODY_TIME: Duration = Duration::from_secs(60);

/// The state that the requests of a connection share.
pub(super) struct Connection {
    pub service: Service,
    pub access: Access,
    pub caller: Caller,
    /// The connection counts against the quota of its latest user.
    pub seat: Mutex<Option<(Account, Seat)>>,
}

pub(super) struct Call {
    pub connection: Arc<Connection>,
    pub user: Arc<Principal>,
    uri: Uri,
    is_json: bool,
    /// The memory of the body.
    reserved: Option<Reservation>,
}

impl FromRequestParts<()> for Call {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, (): &()) -> Result<Call, Problem> {
        let connection: Arc<Connection> =
            request.extensions.remove().expect("Thread::answer has inserted it");
        let credentials = request.headers.get(AUTHORIZATION);
        let user = match connection.caller.recent_user(credentials.map(|value| value.as_bytes())) {
            Some(user) => user,
            None => connection.caller.log_in(&connection.access, credentials.cloned()).await?,
        };
        let mut seat = lock(&connection.seat);
        if seat.as_ref().is_none_or(|(account, _)| *account != user.identity.account) {
            *seat = Some((user.identity.account.clone(), user.share.connect()?));
        }
        drop(seat);
        let media_type =
            request.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
        let is_json = media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case(JSON))
            && request.headers.get(CONTENT_ENCODING).is_none_or(|encoding| encoding == "identity");
        // Ignoring these would turn a conditional write into an unconditional one.
        let conditions = ["if-match", "if-none-match", "if-unmodified-since"];
        if !request.method.is_safe() && conditions.iter().any(|name| request.headers.contains_key(*name)) {
            return Err(
                malformed("conditional headers are not supported; use `where` in /v1/transaction").into()
            );
        }
        Ok(Call { connection, user, uri: request.uri.clone(), is_json, reserved: None })
    }
}

/// The query parameters.
#[derive(Default)]
pub(super) struct Parameters {
    pub format: Format,
    pub timeout: Option<Duration>,
    pub options: pb::Options,
    pub columns: Option<pb::Columns>,
    /// 0 if there is none.
    pub limit: u64,
}

fn decode(encoded: &str) -> Result<String, Error> {
    percent_decode_str(encoded).decode_utf8().map(String::from).map_err(|_| malformed("the URL is not UTF-8"))
}

impl Parameters {
    fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let positive = || {
            let number = value.parse::<u32>().ok().filter(|number| *number > 0).map(u64::from);
            number.ok_or_else(|| malformed(format!("`{name}` must be an integer from 1 to {}", u32::MAX)))
        };
        match name {
            "integers" => {
                let formats =
                    [("safe", Integers::Safe), ("number", Integers::Number), ("string", Integers::Text)];
                self.format.integers = choice(name, value, &formats)?;
            }
            "json" => {
                self.format.json =
                    choice(name, value, &[("string", JsonFormat::Text), ("value", JsonFormat::Value)])?
            }
            "durability" => {
                let levels = [("memory", pb::Durability::MemoryOnly), ("disk", pb::Durability::Disk)];
                self.options.set_durability(choice(name, value, &levels)?);
            }
            "isolation" => {
                let levels = [
                    ("serializable", pb::Isolation::Serializable),
                    ("read_committed", pb::Isolation::ReadCommitted),
                ];
                self.options.set_isolation(choice(name, value, &levels)?);
            }
            "timeout_ms" => self.timeout = Some(Duration::from_millis(positive()?)),
            "limit" => self.limit = positive()?,
            "columns" => {
                self.columns = Some(pb::Columns { names: value.split(',').map(String::from).collect() })
            }
            _ => return Err(malformed(format!("unknown query parameter `{name}`"))),
        }
        Ok(())
    }
}

impl Call {
    pub fn service(&self) -> &Service {
        &self.connection.service
    }

    pub fn problem(&self, failure: &Failure) -> Problem {
        Problem::of_failure(failure, &self.user.signer)
    }

    /// The path's third segment: a table or a token.
    pub fn subject(&self) -> Result<String, Error> {
        decode(self.uri.path().split('/').nth(3).unwrap_or_default())
    }

    /// The segments after `/v1/tables/TABLE/rows`. They are split before decoding, so a value can contain `%2F`.
    pub fn key(&self) -> Result<Vec<String>, Error> {
        self.uri.path().split('/').skip(5).map(decode).collect()
    }

    /// Reads the query parameters, which must be among `allowed`.
    pub fn parameters(&self, allowed: &[&str]) -> Result<Parameters, Error> {
        let (mut parameters, mut seen) = (Parameters::default(), Vec::new());
        parameters.options.set_isolation(pb::Isolation::Serializable);
        for pair in self.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if !allowed.contains(&name) {
                let known = if allowed.is_empty() { "none".into() } else { allowed.join(", ") };
                return Err(malformed(format!(
                    "unknown query parameter `{name}`; this request takes {known}"
                )));
            }
            if seen.contains(&name) {
                return Err(malformed(format!("the query parameter `{name}` is specified twice")));
            }
            seen.push(name);
            parameters.set(name, &decode(&value.replace('+', " "))?)?;
        }
        Ok(parameters)
    }

    /// Receives and parses the body. Its memory stays reserved until the call is dropped.
    pub async fn document(&mut self, body: Body, parameters: &Parameters) -> Result<Document, Problem> {
        if !self.is_json {
            let text = format!("send the body uncompressed, with the header 'Content-Type: {JSON}'");
            return Err(Problem::with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
        }
        self.service().check_load()?;
        let bytes = timeout(BODY_TIME, self.receive(body)).await.map_err(|_| {
            let text = format!("the request body did not arrive within {} s", BODY_TIME.as_secs());
            Problem::with_status(StatusCode::REQUEST_TIMEOUT, text)
        })??;
        let document = Document::parse(bytes, parameters.format.json)?;
        self.reserve(document.index_bytes())?;
        Ok(document)
    }

    async fn receive(&mut self, mut body: Body) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        while body.size_hint().lower().saturating_add(bytes.len() as u64) <= BODY_BYTES_MAX as u64 {
            let memory = &self.connection.caller.memory;
            let frame = match bytes.is_empty() || body.is_end_stream() {
                true => body.frame().await,
                false => memory.await_request(body.frame()).await.map_err(|_| Refusal::Evicted)?,
            };
            let Some(frame) = frame else { return Ok(bytes) };
            let frame = frame.map_err(|error| malformed(format!("cannot read the request body: {error}")))?;
            if let Some(data) = frame.data_ref() {
                memory.received(data.len());
                self.reserve(data.len())?;
                bytes.extend_from_slice(data);
            }
        }
        Err(Error::new(ErrorCode::TooLarge, format!("the request body exceeds {} MiB", BODY_BYTES_MAX >> 20)))
    }

    /// Never waits: two partly received bodies could wait for each other.
    fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        let account = self.user.share.account();
        Ok(self.reserved.get_or_insert_with(|| Reservation::new(account, Purpose::HttpBodies)).grow(bytes)?)
    }
}
