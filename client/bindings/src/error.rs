//! Errors, in a form that every language can take apart.

use twofold_client::{ErrorClass, ErrorCode};
use twofold_runtime::panics;

/// The result of a call.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed call or operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// Whether to retry, to give up, or to ask for the outcome.
    pub class: ErrorClass,
    /// The number in `TF-nnnn`.
    pub code: u16,
    /// The code, the cause and advice.
    pub message: String,
    /// The position of the operation at fault.
    pub operation: Option<usize>,
    /// Names a commit whose outcome is unknown; otherwise empty.
    pub token: Vec<u8>,
}

impl Error {
    pub(crate) fn new(code: ErrorCode, text: impl Into<String>) -> Error {
        twofold_proto::error::Error::new(code, text).into()
    }

    /// An invalid argument or handle.
    pub fn misuse(text: impl Into<String>) -> Error {
        Error::new(ErrorCode::Malformed, text)
    }

    /// A value that its column cannot take.
    pub fn bad_value(text: impl Into<String>) -> Error {
        Error::new(ErrorCode::BadValue, text)
    }

    pub(crate) fn panicked() -> Error {
        Error { class: ErrorClass::Unknown, ..twofold_proto::error::Error::from(panics::Panicked).into() }
    }
}

impl From<twofold_client::Error> for Error {
    fn from(error: twofold_client::Error) -> Error {
        // The usual advice is for the clients of API nodes.
        let advice = match error.code() {
            ErrorCode::AccessDenied => "use a certificate that permits it; see `twofold certs add --help`",
            ErrorCode::NoSuchTable => "check the table's name, and open it again after a schema change",
            ErrorCode::StaleSchema => "open the table again",
            ErrorCode::Timeout => "the timeout has passed, possibly in a lock wait; try again",
            code => code.advice(),
        };
        let message = error.to_string();
        Error {
            class: error.class(),
            code: error.code() as u16,
            message: format!("{}{advice}", message.trim_end_matches(error.code().advice())),
            operation: error.operation(),
            token: error.token().map(|token| token.to_bytes()).unwrap_or_default(),
        }
    }
}

impl From<twofold_proto::error::Error> for Error {
    fn from(error: twofold_proto::error::Error) -> Error {
        twofold_client::Error::from(error).into()
    }
}

impl From<twofold_proto::wire::Malformed> for Error {
    fn from(error: twofold_proto::wire::Malformed) -> Error {
        twofold_proto::error::Error::from(error).into()
    }
}

/// Turns a panic into an error, so that it cannot unwind into another language.
pub fn guard<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    panics::catch(work).unwrap_or_else(|_| Err(Error::panicked()))
}
