//! The connection of a call, and its user. Each call has credentials (RFC 7617), which are verified again only now and then.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::header::HeaderValue;
use twofold_apinode_common::{
    auth::access::{Access, Login, Principal, Way},
    memory,
};
use twofold_proto::error::{Error, ErrorCode};
use twofold_runtime::tls;

/// How long a login is reused while its account is unchanged. A more specific account may have been created since.
const KNOWN_TIME: Duration = Duration::from_secs(5);

/// What calls know of the connection by which they come.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) way: Way,
    pub(crate) memory: Arc<memory::Connection>,
    checked: Arc<Mutex<Option<Checked>>>,
}

#[derive(Clone, Debug)]
struct Checked {
    said: Option<HeaderValue>,
    until: Instant,
    known: Arc<Principal>,
}

impl Caller {
    pub(crate) fn new(protocol: &'static str, stream: &tls::Stream) -> io::Result<Caller> {
        let way = Way::of(stream)?;
        let memory = memory::connect(protocol, None, way.peer, stream.peer_name());
        Ok(Caller { way, memory, checked: Arc::default() })
    }

    /// The user of the connection's last login, if that had these credentials and is still valid.
    pub(crate) fn recent_user(&self, credentials: Option<&[u8]>) -> Option<Arc<Principal>> {
        let checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        let Checked { said, until, known } = checked.as_ref()?;
        (*until > Instant::now()
            && said.as_ref().map(HeaderValue::as_bytes) == credentials
            && known.watch.is_current())
        .then(|| known.clone())
    }

    /// Authenticates the value of an `authorization` header.
    pub(crate) async fn log_in(
        &self,
        access: &Access,
        said: Option<HeaderValue>,
    ) -> Result<Arc<Principal>, Error> {
        let until = Instant::now() + KNOWN_TIME;
        let last = self.checked.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let login = said.as_ref().map(login).transpose()?;
        let known = match last.is_some_and(|last| last.said == said && last.known.watch.is_current()) {
            true => access.reauthenticate(login, self.way, &self.memory).await?,
            false => access.authenticate(login, self.way, &self.memory).await?,
        };
        *self.checked.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Checked { said, until, known: known.clone() });
        Ok(known)
    }
}

/// A name and a password, as HTTP says them.
fn login(said: &HeaderValue) -> Result<Login, Error> {
    let read = || {
        let (scheme, encoded) = said.to_str().ok()?.split_once(' ')?;
        let decoded = BASE64_STANDARD.decode(encoded.trim()).ok()?;
        let colon = decoded.iter().position(|&byte| byte == b':')?;
        let name = String::from_utf8(decoded[..colon].to_vec()).ok()?;
        scheme.eq_ignore_ascii_case("basic").then(|| (name, decoded[colon + 1..].to_vec()))
    };
    let text = "`authorization` must be 'Basic ' followed by base64-encoded name:password";
    read().ok_or_else(|| Error::new(ErrorCode::NotKnown, text))
}
