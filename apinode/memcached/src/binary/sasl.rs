//! The requests of a binary connection that has not logged in, and SASL PLAIN (RFC 4616).

use twofold_proto::error::Error;

use super::{
    packet::{Body, Command, Header, Status},
    version,
};

pub(super) const MECHANISMS: Status<'_> = Status(Status::OK.0, "PLAIN");
/// The most bytes of a request before the login.
const REQUEST_MAX: usize = 2048;

/// What the server does next, after it has sent the output.
#[derive(Debug)]
pub enum Next {
    /// Reads more input.
    Read,
    /// Checks these credentials, and [answers](Attempt::answer).
    Check(Attempt),
    /// Closes the connection.
    Close,
}

/// A request to log in.
pub struct Attempt {
    header: Header,
    /// The user's name and password.
    pub login: (String, Vec<u8>),
}

impl std::fmt::Debug for Attempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attempt").field("user", &self.login.0).finish_non_exhaustive()
    }
}

impl Attempt {
    /// Appends the response. After an error, the client may try again.
    pub fn answer(&self, error: Option<&Error>, out: &mut Vec<u8>) {
        match error {
            None => self.header.report(Status(Status::OK.0, "Authenticated"), out),
            Some(error) => self.header.report(Status(Status::AUTH_FAILURE.0, &error.to_string()), out),
        }
    }
}

/// Consumes and answers requests, up to the first that has credentials.
pub fn negotiate(input: &mut Vec<u8>, out: &mut Vec<u8>) -> Next {
    while let Some(header) = Header::parse(input) {
        if !header.validate(out) {
            return Next::Close;
        }
        let is_short = header.length() + header.skipped() <= REQUEST_MAX;
        let mut login = None;
        match header.command() {
            Command::Version => header.report(version(), out),
            Command::ListMechanisms => header.report(MECHANISMS, out),
            Command::Authenticate if is_short => {
                let Some(body) = header.body(input) else { break };
                login = credentials(body);
                if login.is_none() {
                    header.report(Status::AUTH_FAILURE, out);
                }
            }
            _ => {
                header.report(Status::AUTH_FAILURE, out);
                return Next::Close;
            }
        }
        input.drain(..header.length());
        if let Some(login) = login {
            return Next::Check(Attempt { header, login });
        }
    }
    Next::Read
}

/// Parses `[identity] NUL user NUL password`. A user cannot act under another identity.
fn credentials(Body { key: mechanism, value, .. }: Body<'_>) -> Option<(String, Vec<u8>)> {
    let mut parts = value.splitn(3, |&byte| byte == 0);
    let (identity, user, password) = (parts.next()?, parts.next()?, parts.next()?);
    let is_valid = mechanism == b"PLAIN" && (identity.is_empty() || identity == user);
    is_valid.then_some((str::from_utf8(user).ok()?.to_owned(), password.to_vec()))
}
