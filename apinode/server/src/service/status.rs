//! Errors as gRPC's users expect them.

use std::{collections::HashMap, time::Duration};

use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};
use tonic_types::{ErrorDetails, StatusExt};
use twofold_expr::error::{SqlError, codes};
use twofold_grpc::{abridged, v1 as pb};
use twofold_proto::{
    error::{Error, ErrorClass, ErrorCode},
    failure::Failure,
};

/// Whose codes stand in `google.rpc.ErrorInfo`.
const DOMAIN: &str = "twofold";
/// The length of an error message in bytes. A status carries it twice, the second time in its details.
const MESSAGE_MAX: usize = 1024;

/// The status that a caller reacts to as it should to this error.
pub fn code(code: ErrorCode) -> Code {
    use ErrorCode::*;
    match code {
        Malformed | TooLarge | RowTooLarge | KeyTooLarge | BadColumn | BadValue | BadTable | BadConfig
        | BadSetting => Code::InvalidArgument,
        NoSuchTable | NoSuchRow | NoSuchNode | NoSuchIndex => Code::NotFound,
        TableExists | DuplicateKey | DuplicateEntry | IndexExists | ColumnExists => Code::AlreadyExists,
        ConditionFalse | LastOfGroup | NotRunning | RegisterLost | NotRebuilt | TopologyRefused => {
            Code::FailedPrecondition
        }
        NoParentRow | RowIsReferenced | CascadeTooDeep | NeededByConstraint | ReadOnly | Replication
        | HasTrigger => Code::FailedPrecondition,
        StreamGap => Code::OutOfRange,
        CheckViolated => Code::InvalidArgument,
        NotSupported => Code::Unimplemented,
        Deadlock | LockWaitTimeout | PrimaryChanged | NoSuchTransaction | TransactionFailed
        | SnapshotTooOld | TableChanged => Code::Aborted,
        StaleSchema | NotServing | Stopping | NoLeader => Code::Unavailable,
        Overloaded | TableFull | DiskFull | TooMany => Code::ResourceExhausted,
        OutcomePending | Timeout => Code::DeadlineExceeded,
        JoinRefused | AccessDenied => Code::PermissionDenied,
        NotKnown => Code::Unauthenticated,
        RowDamaged => Code::DataLoss,
        Internal => Code::Internal,
    }
}

/// The class of an error, as users read it.
fn class(code: ErrorCode) -> &'static str {
    match code.class() {
        ErrorClass::Temporary => "temporary",
        ErrorClass::Permanent => "permanent",
        ErrorClass::Unknown => "unknown",
    }
}

/// In how long trying again may help, where it does not at once: who waits for a takeover, or for others to be served.
fn retry_delay(code: ErrorCode) -> Option<Duration> {
    match code {
        ErrorCode::NotServing | ErrorCode::Stopping => Some(Duration::from_millis(20)),
        ErrorCode::Overloaded => Some(Duration::from_millis(100)),
        ErrorCode::NoLeader => Some(Duration::from_millis(500)),
        _ => None,
    }
}

/// The status of a call that failed so.
pub fn status(failure: &Failure) -> Status {
    status_with(code(failure.error.code), failure, failure.error.to_string(), HashMap::new())
}

/// The status of a call of which this SQL statement failed so.
pub(crate) fn sql_status(error: &SqlError, statement: u16) -> Status {
    let number = ("mysql_number".to_string(), error.number().to_string());
    let state = ("sqlstate".to_string(), error.state().to_string());
    let failure = sql_failure(error, statement);
    status_with(sql_code(error, &failure), &failure, error.to_string(), HashMap::from([number, state]))
}

/// The status of a failed statement. Errors about the state of a session have no counterpart among the cluster's.
fn sql_code(error: &SqlError, failure: &Failure) -> Code {
    match error.code {
        codes::IDLE_TIMEOUT => Code::DeadlineExceeded,
        codes::NO_SUCH_CONNECTION | codes::NO_SUCH_GRANT | codes::GRANT_TO_NOBODY => Code::NotFound,
        codes::READ_ONLY_TRANSACTION
        | codes::TRANSACTION_IN_PROGRESS
        | codes::CANNOT_CHANGE_USER
        | codes::CANNOT_RELOAD_TLS => Code::FailedPrecondition,
        _ => code(failure.error.code),
    }
}

/// What the cluster said to a statement, or else the error of ours that is nearest to MySQL's.
pub(crate) fn sql_failure(error: &SqlError, statement: u16) -> Failure {
    let failure = match &error.failure {
        Some(failure) => Failure::clone(failure),
        None => Error::new(error.nearest_code(), error.text.as_str()).into(),
    };
    Failure { operation: Some(statement), ..failure }
}

fn status_with(code: Code, failure: &Failure, message: String, mut info: HashMap<String, String>) -> Status {
    let error = &failure.error;
    info.insert("class".into(), class(error.code).into());
    info.insert("advice".into(), error.code.advice().into());
    if let Some(operation) = failure.operation {
        info.insert("operation".into(), operation.to_string());
    }
    let mut metadata = MetadataMap::new();
    let text = error.code.to_string();
    metadata.insert("twofold-code", MetadataValue::try_from(&text).expect("a code is ASCII"));
    if let Some(token) = &failure.token {
        metadata.insert_bin(
            twofold_apinode_common::auth::tokens::METADATA,
            MetadataValue::from_bytes(&token.encode()),
        );
    }
    let mut details = ErrorDetails::with_error_info(text, DOMAIN, info);
    if let Some(delay) = retry_delay(error.code) {
        details.set_retry_info(Some(delay));
    }
    Status::with_error_details_and_metadata(code, abridged(message, MESSAGE_MAX), details, metadata)
}

/// The status of a call that failed so, of itself.
pub(crate) fn error_status(error: Error) -> Status {
    status(&error.into())
}

/// The error as a part of an answer.
pub(crate) fn error_message(failure: &Failure) -> pb::Error {
    let error = &failure.error;
    pb::Error {
        code: error.code.to_string(),
        grpc_code: code(error.code) as i32,
        message: error.to_string(),
        temporary: error.code.class() == ErrorClass::Temporary,
        unknown: error.code.class() == ErrorClass::Unknown,
        applied: failure.is_applied(),
        operation: failure.operation.map(u32::from),
        retry_delay_ms: retry_delay(error.code).map_or(0, |delay| delay.as_millis() as u32),
        ..pb::Error::default()
    }
}

/// The error of an SQL statement as a part of an answer.
pub(crate) fn sql_error_message(error: &SqlError, failure: &Failure) -> pb::Error {
    pb::Error {
        grpc_code: sql_code(error, failure) as i32,
        message: abridged(error.to_string(), MESSAGE_MAX),
        mysql_number: error.number().into(),
        sqlstate: error.state().into(),
        ..error_message(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_says_all_that_the_error_does() {
        let error = Error::new(ErrorCode::DuplicateKey, "table `t` has that row");
        let status = status(&Failure { operation: Some(3), ..error.into() });
        assert_eq!(status.code(), Code::AlreadyExists);
        let text = "TF-1011: table `t` has that row; use another key, or write instead of insert";
        assert_eq!(status.message(), text);
        assert_eq!(status.metadata().get("twofold-code").unwrap(), "TF-1011");
        let info = status.get_details_error_info().unwrap();
        assert_eq!((info.reason.as_str(), info.domain.as_str()), ("TF-1011", "twofold"));
        assert_eq!(
            (info.metadata["operation"].as_str(), info.metadata["class"].as_str()),
            ("3", "permanent")
        );
    }

    #[test]
    fn sql_errors_have_the_status_of_their_cause() {
        for (cause, expected) in [
            (codes::DATABASE_DENIED, Code::PermissionDenied),
            (codes::PRIVILEGE_NEEDED, Code::PermissionDenied),
            (codes::NOT_OWNER, Code::PermissionDenied),
            (codes::ACCESS_DENIED, Code::Unauthenticated),
            (codes::READ_ONLY_TRANSACTION, Code::FailedPrecondition),
            (codes::SYNTAX, Code::InvalidArgument),
        ] {
            let error = SqlError::new(cause, "");
            assert_eq!(sql_status(&error, 0).code(), expected, "{error}");
            assert_eq!(sql_error_message(&error, &sql_failure(&error, 0)).grpc_code, expected as i32);
        }
    }

    #[test]
    fn a_long_error_fits_the_metadata_limit_of_clients() {
        let status = error_status(Error::new(ErrorCode::BadValue, "€".repeat(100_000)));
        assert!(status.message().ends_with(ErrorCode::BadValue.advice()));
        let response = status.into_http::<()>();
        let bytes: usize =
            response.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
        assert!(bytes < 8192, "{bytes}");
    }

    #[test]
    fn who_had_better_wait_is_told_for_how_long() {
        let failure: Failure = Error::new(ErrorCode::Overloaded, "busy").into();
        let delay = status(&failure).get_details_retry_info().unwrap().retry_delay;
        assert_eq!((delay, error_message(&failure).retry_delay_ms), (Some(Duration::from_millis(100)), 100));
        let failure: Failure = Error::new(ErrorCode::Deadlock, "lost").into();
        assert!(status(&failure).get_details_retry_info().is_none());
        for &error in ErrorCode::ALL.iter().filter(|&&error| retry_delay(error).is_some()) {
            assert_eq!(error.class(), ErrorClass::Temporary, "{error}");
        }
    }

    #[test]
    fn what_may_be_tried_again_has_a_code_that_says_so() {
        let again = [Code::Aborted, Code::Unavailable, Code::ResourceExhausted, Code::DeadlineExceeded];
        for &error in ErrorCode::ALL {
            assert_eq!(again.contains(&code(error)), error.class() != ErrorClass::Permanent, "{error}");
        }
    }
}
