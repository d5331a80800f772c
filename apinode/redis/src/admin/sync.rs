//! `REPLCONF` and `SYNC`, as far as `redis-cli --rdb` uses them.

use twofold_apinode_common::auth::tokens::random;
use twofold_redis::{
    fault::Fault,
    layout::DATABASES,
    spec::{Args, Command},
};
use twofold_redis_engine::{Stop, keyspace::Dump};

use crate::{
    clients::Signal,
    session::Session,
    words::{keyword, unsupported},
};

/// What a client has announced with `REPLCONF`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Handshake {
    /// It accepts a file of unknown length, which ends with a mark.
    accepts_mark: bool,
    /// It expects no commands after the file.
    wants_only_file: bool,
}

fn refusal(name: &str) -> Fault {
    unsupported(
        name,
        "Twofold does not implement Redis replication, apart from `redis-cli --rdb` of version 6.2 or later",
    )
}

impl Session {
    pub(super) fn configure_sync(&mut self, args: &[&[u8]]) -> Result<(), Fault> {
        for option in args.chunks(2) {
            let [name, value] = option else { return Err(Fault::SYNTAX) };
            match (keyword(name).as_str(), keyword(value).as_str()) {
                ("capa", capability) => self.handshake.accepts_mark |= capability == "eof",
                ("rdb-only", flag @ ("0" | "1")) => self.handshake.wants_only_file = flag == "1",
                _ => return Err(refusal("replconf")),
            }
        }
        self.output.ok();
        Ok(())
    }

    /// Sends a snapshot of all databases, and closes the connection.
    pub(super) async fn sync(&mut self) -> Result<(), Stop> {
        if !(self.handshake.accepts_mark && self.handshake.wants_only_file) {
            return Err(refusal("sync").into());
        }
        let (thread, read) = (self.thread.clone(), Command::new(Args::from_slice(&[b"dbsize"]))?);
        // A file without some databases would look complete.
        let databases: Vec<u8> = (0..DATABASES).filter(|&db| thread.engine.existing(db).is_some()).collect();
        databases.iter().try_for_each(|&db| self.user()?.permit(db, &read))?;
        let (mark, mut header) = (random::<20>().map(|byte| format!("{byte:02x}")).concat(), Vec::new());
        let mut dump = Some(Dump::open(&thread.engine, databases.into_iter(), &mut header).await?);
        self.output.bytes.extend(format!("$EOF:{mark}\r\n").bytes().chain(header));
        while let Some(current) = dump.take().filter(|_| !self.is_closing()) {
            match current.next(&mut self.output.bytes).await {
                Ok(None) => self.output.bytes.extend(mark.bytes()),
                Ok(Some(mut next)) => {
                    if !next.take_warnings().is_empty() {
                        tracing::warn!(
                            "Redis: the RDB file for {} has a key that some servers cannot load; see rdb-format",
                            self.client.way.peer
                        );
                    }
                    dump = Some(next);
                }
                // Without the mark, the client reports a failure.
                Err(stop) => tracing::warn!(
                    "Redis: cannot finish the RDB file for {}: {}",
                    self.client.way.peer,
                    stop.text()
                ),
            }
            self.flush().await;
        }
        self.client.signal(Signal::Close);
        Ok(())
    }
}
