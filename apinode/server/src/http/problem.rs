//! Errors, as HTTP statuses and JSON.

use axum::{
    http::{
        HeaderValue, StatusCode,
        header::{RETRY_AFTER, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use prost::bytes::Bytes;
use serde_json::{Value, json};
use tonic::Code;
use twofold_apinode_common::auth::tokens::Signer;
use twofold_grpc::{abridged, v1 as pb};
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
};

use super::output;
use crate::service::{status::error_message, token_bytes};

/// Bytes of a message, which can quote the request.
const MESSAGE_MAX: usize = 1024;

pub(super) fn malformed(text: impl Into<String>) -> Error {
    Error::new(ErrorCode::Malformed, text)
}

/// Why a request, or one operation of a batch, has failed.
#[derive(Debug)]
pub(super) struct Problem {
    status: StatusCode,
    error: Box<pb::Error>,
    /// The signed token of a transaction with an unknown outcome; otherwise empty.
    token: Bytes,
}

fn status_of(error: &pb::Error) -> StatusCode {
    match Code::from(error.grpc_code) {
        _ if error.code == ErrorCode::TooLarge.to_string() => StatusCode::PAYLOAD_TOO_LARGE,
        _ if error.code == ErrorCode::TableFull.to_string() => StatusCode::INSUFFICIENT_STORAGE,
        _ if error.code == ErrorCode::DiskFull.to_string() => StatusCode::INSUFFICIENT_STORAGE,
        Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl Problem {
    pub fn new(error: pb::Error, token: Bytes) -> Problem {
        let error = pb::Error { message: abridged(error.message, MESSAGE_MAX), ..error };
        Problem { status: status_of(&error), error: Box::new(error), token }
    }

    pub fn of_failure(failure: &Failure, signer: &Signer) -> Problem {
        let mut token = token_bytes(failure.token);
        signer.sign(&mut token);
        Problem::new(error_message(failure), token)
    }

    /// An invalid request, for which HTTP has a more specific status than 400.
    pub fn with_status(status: StatusCode, text: String) -> Problem {
        Problem { status, ..Problem::from(malformed("")).without_advice(&text) }
    }

    /// Replaces the message, where the usual advice for the error code would mislead.
    pub fn without_advice(mut self, text: &str) -> Problem {
        self.error.message = format!("{}: {text}", self.error.code);
        self
    }

    /// The value of an `error` member.
    pub fn to_json(&self) -> Value {
        let error = &self.error;
        let mut value = json!({
            "status": self.status.as_u16(),
            "code": error.code,
            "message": error.message,
            "temporary": error.temporary,
        });
        let optional = [
            ("unknown", error.unknown.then_some(true.into())),
            ("applied", error.applied.then_some(true.into())),
            ("operation", error.operation.map(Value::from)),
            ("mysql_number", (error.mysql_number != 0).then(|| error.mysql_number.into())),
            ("sqlstate", (error.mysql_number != 0).then(|| error.sqlstate.as_str().into())),
            ("token", (!self.token.is_empty()).then(|| BASE64_URL_SAFE_NO_PAD.encode(&self.token).into())),
        ];
        for (name, member) in optional {
            if let Some(member) = member {
                value[name] = member;
            }
        }
        value
    }

    pub fn body(&self) -> String {
        format!("{{\"error\":{}}}\n", self.to_json())
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Problem {
        Problem::new(error_message(&error.into()), Bytes::new())
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = output::json(self.body());
        *response.status_mut() = self.status;
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"Twofold\", charset=\"UTF-8\"");
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        if self.error.retry_delay_ms > 0 {
            response.headers_mut().insert(RETRY_AFTER, self.error.retry_delay_ms.div_ceil(1000).into());
        }
        response
    }
}
