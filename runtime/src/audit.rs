//! The audit log: a JSON object per line for each login, account change, schema change and management command.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    net::SocketAddr,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use serde_json::json;
use tracing_subscriber::fmt::{
    format::Writer,
    time::{FormatTime, SystemTime},
};

use crate::{Origin, tls::Stream};

/// Longer texts are cut, so that a client cannot fill the disk with a few requests.
pub(crate) const TEXT_BYTES_MAX: usize = 16 << 10;
const NAME_BYTES_MAX: usize = 512;

/// The file, and this node's ID.
static LOG: OnceLock<(PathBuf, u16)> = OnceLock::new();

/// The client of a management node or of a metrics port.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    /// `None` if the connection has already ended.
    pub address: Option<SocketAddr>,
    /// The name in its certificate.
    pub name: Option<String>,
    /// Whether it is another Unix user of this machine, and has no certificate.
    pub is_other_user: bool,
}

impl Peer {
    /// The other end of a connection.
    pub fn of(stream: &Stream) -> Peer {
        let is_other_user = !stream.is_certified() && Origin::of(stream.socket()) == Origin::OtherUser;
        Peer { address: stream.socket().peer_addr().ok(), name: stream.peer_name(), is_other_user }
    }
}

/// One line of the log. `docs/operating/security.md` describes the fields.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the manual describes them")]
pub struct Entry<'a> {
    pub event: &'a str,
    pub protocol: &'a str,
    pub user: Option<&'a str>,
    pub peer: Option<SocketAddr>,
    pub connection: Option<u64>,
    pub database: Option<&'a str>,
    pub text: Option<&'a str>,
    pub error: Option<&'a str>,
}

/// The file is opened for each entry, so that it can be rotated by renaming it.
fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// Makes this process log to a file, if one is given.
///
/// # Errors
/// If it cannot be written.
pub fn open(path: Option<&Path>, node: u16) -> Result<(), String> {
    let Some(path) = path else { return Ok(()) };
    append_to(path).map_err(|error| format!("--audit-log {}: {error}", path.display()))?;
    LOG.get_or_init(|| (path.into(), node));
    Ok(())
}

/// Whether [`Entry::write`] has any effect.
pub fn is_enabled() -> bool {
    LOG.get().is_some()
}

impl Entry<'_> {
    /// Appends the entry. If that fails, it goes to the process's log instead.
    pub fn write(&self) {
        let Some((path, node)) = LOG.get() else { return };
        let line = self.line(*node);
        if let Err(error) = append_to(path).and_then(|mut file| file.write_all(line.as_bytes())) {
            tracing::error!(
                "cannot write to the audit log {} ({error}): {}",
                path.display(),
                line.trim_end()
            );
        }
    }

    fn line(&self, node: u16) -> String {
        let cut = |text: Option<&str>, limit| {
            text.map(|text| match text.len() > limit {
                true => format!("{} ...", &text[..text.floor_char_boundary(limit)]),
                false => text.to_owned(),
            })
        };
        let mut time = String::new();
        _ = SystemTime.format_time(&mut Writer::new(&mut time));
        let entry = json!({
            "time": time,
            "node": node,
            "event": self.event,
            "protocol": self.protocol,
            "user": cut(self.user, NAME_BYTES_MAX),
            "peer": self.peer.map(|peer| peer.to_string()),
            "connection": self.connection,
            "database": self.database,
            "text": cut(self.text, TEXT_BYTES_MAX),
            "error": cut(self.error, NAME_BYTES_MAX),
        });
        format!("{entry}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_forge_or_inflate_an_entry() {
        let user = format!("x\"}}\n{{\"event\":\"{}", "é".repeat(1 << 20));
        let line = Entry { event: "login", user: Some(&user), ..Entry::default() }.line(21);
        assert!(line.lines().count() == 1 && line.len() < 1000, "{line}");
        let entry: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!((&entry["event"], &entry["node"]), (&json!("login"), &json!(21)));
    }
}
