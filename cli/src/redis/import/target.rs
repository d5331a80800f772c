//! Applies commands to the cluster exactly once.
//!
//! Each transaction watches the state key, checks its value and replaces it. After a broken connection, the value shows
//! whether the transaction committed. The watch also keeps a delayed duplicate, or a second import, from committing.

use std::time::Duration;

use twofold_redis::{layout::DATABASES, resp::Reply};

use super::{
    START_OVER, Words,
    state::{Phase, STATE_KEY, State},
};
use crate::redis::{
    connection::Connection,
    endpoint::Endpoint,
    report::key_name,
    stop::{Result, Stop, fail, retry},
};

const BATCH_COMMANDS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;

/// Commands, each with its database.
pub type Commands = Vec<(u64, Words)>;

/// Commands that must be applied atomically, and the stream's offset and database after them.
struct Unit {
    commands: Commands,
    offset: u64,
    db: u64,
}

pub struct Target {
    endpoint: Endpoint,
    patience: Duration,
    /// Database 0 is selected between requests.
    connection: Option<Connection>,
    /// The state after the queued commands.
    pub state: State,
    /// The value of the state key.
    stored: Option<String>,
    batch: Vec<Unit>,
    batch_commands: usize,
    batch_bytes: usize,
}

impl Target {
    pub fn open(endpoint: Endpoint, patience: Duration) -> Result<Target> {
        let (connection, (state, stored, batch)) = (Some(connect(&endpoint)?), Default::default());
        let mut target = Target {
            endpoint,
            patience,
            connection,
            state,
            stored,
            batch,
            batch_commands: 0,
            batch_bytes: 0,
        };
        target.take_over()?;
        Ok(target)
    }

    /// Adopts the stored state, and returns whether another import has changed it. Any other import stops after our next commit.
    pub fn take_over(&mut self) -> Result<bool> {
        let stored = self.request(|connection| connection.text(&["GET", STATE_KEY]))?;
        self.state = stored.as_deref().and_then(State::decode).unwrap_or_default();
        Ok(std::mem::replace(&mut self.stored, stored) != self.stored)
    }

    /// Runs an exchange that is safe to repeat, and reconnects as needed.
    pub fn request<T>(&mut self, mut exchange: impl FnMut(&mut Connection) -> Result<T>) -> Result<T> {
        retry(self.patience, || {
            let mut connection = self.connection.take().map_or_else(|| connect(&self.endpoint), Ok)?;
            let value = exchange(&mut connection).inspect_err(|_| self.endpoint.addresses.rotate_left(1))?;
            self.connection = Some(connection);
            Ok(value)
        })
    }

    /// Like [`Target::request`], in another database.
    pub fn request_in<T>(
        &mut self,
        db: u64,
        mut exchange: impl FnMut(&mut Connection) -> Result<T>,
    ) -> Result<T> {
        self.request(|connection| {
            connection.call(&["SELECT", &db.to_string()])?;
            let value = exchange(connection)?;
            connection.send(&["SELECT", "0"]).map(|()| value)
        })
    }

    /// One step of SCAN or SSCAN: the next cursor, if any, and the keys or members.
    pub fn scan(&mut self, db: u64, command: &[&str], cursor: &str) -> Result<(Option<String>, Words)> {
        let args = [command, &[cursor, "COUNT", "1000"]].concat();
        let reply = self.request_in(db, |connection| connection.call(&args))?.into_items();
        let [Reply::Bulk(next), Reply::Array(items)] = &reply[..] else {
            return fail("unexpected reply to SCAN");
        };
        let next = (next != b"0").then(|| String::from_utf8_lossy(next).into());
        Ok((next, items.iter().filter_map(Reply::as_bytes).map(Vec::from).collect()))
    }

    pub fn is_empty(&mut self) -> Result<bool> {
        for db in 0..DATABASES.into() {
            if self.request_in(db, |connection| connection.call(&["DBSIZE"]))?.as_integer() != Some(0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs a command on whole databases outside a transaction. The state key is removed first, and the next commit restores it.
    pub fn run_alone(&mut self, db: u64, command: &[impl AsRef<[u8]>]) -> Result<()> {
        self.enter(Phase::Absent)?;
        self.state.phase = Phase::Loading;
        // It is not repeated, because the first attempt could still take effect.
        self.request_in(db, |connection| {
            connection.call(command).map(drop).or_else(|stop| fail(format!("{stop}; {START_OVER}")))
        })
    }

    /// Applies commands of which some must run alone. An import that is interrupted meanwhile cannot be resumed.
    pub fn run_in_steps(&mut self, commands: Commands) -> Result<()> {
        self.enter(Phase::Loading)?;
        for (db, command) in commands {
            match &command[0][..] {
                b"FLUSHALL" | b"FLUSHDB" | b"SWAPDB" => self.run_alone(db, &command)?,
                _ => self.push(vec![(db, command)])?,
            }
        }
        self.enter(Phase::Following)
    }

    /// Queues commands that lead to the current state, and commits the batch if it is full.
    pub fn push(&mut self, commands: Commands) -> Result<()> {
        self.batch_commands += commands.len().max(1);
        self.batch_bytes +=
            commands.iter().flat_map(|(_, words)| words).map(|word| word.len() + 1).sum::<usize>();
        self.batch.push(Unit { commands, offset: self.state.position.offset, db: self.state.db });
        if self.batch_commands >= BATCH_COMMANDS || self.batch_bytes >= BATCH_BYTES {
            self.commit()
        } else {
            Ok(())
        }
    }

    pub fn is_committed(&self) -> bool {
        self.batch.is_empty()
    }

    /// Commits the batch, and then a change of phase.
    pub fn enter(&mut self, phase: Phase) -> Result<()> {
        self.commit()?;
        self.state.phase = phase;
        self.push(Vec::new())?;
        self.commit()
    }

    pub fn commit(&mut self) -> Result<()> {
        let batch = std::mem::take(&mut self.batch);
        (self.batch_commands, self.batch_bytes) = (0, 0);
        self.commit_units(&batch)
    }

    fn commit_units(&mut self, units: &[Unit]) -> Result<()> {
        let Some(last) = units.last() else { return Ok(()) };
        let mut state = State { db: last.db, ..self.state.clone() };
        state.position.offset = last.offset;
        let (before, after) = (self.stored.clone(), state.encode());
        match self.request(|connection| transact(connection, units, before.as_deref(), after.as_deref())) {
            Ok(failure) => {
                self.stored = after;
                let Some(failure) = failure else { return Ok(()) };
                self.enter(Phase::Failed).map_err(|stop| stop.about(&failure))?;
                fail(format!("{failure}; {START_OVER}"))
            }
            // The batch may exceed a limit of transactions. If not, this finds the command at fault.
            Err(Stop::Refused(_)) if units.len() > 1 => {
                units.chunks(units.len().div_ceil(2)).try_for_each(|half| self.commit_units(half))
            }
            Err(stop @ Stop::Refused(_)) if !last.commands.is_empty() => {
                Err(stop.about(&describe(&last.commands[0])))
            }
            Err(stop) => Err(stop),
        }
    }
}

fn connect(endpoint: &Endpoint) -> Result<Connection> {
    let mut connection = Connection::open(endpoint)?;
    if !connection.is_twofold()? {
        return fail("--to must name the Redis port of a Twofold API node, but names another server");
    }
    Ok(connection)
}

/// Commits the units unless that has happened already. Returns the error of a command that failed within the transaction.
fn transact(
    connection: &mut Connection,
    units: &[Unit],
    before: Option<&str>,
    after: Option<&str>,
) -> Result<Option<String>> {
    connection.send(&["WATCH", STATE_KEY])?;
    let stored = connection.text(&["GET", STATE_KEY])?;
    if stored.as_deref() == after {
        return connection.send(&["UNWATCH"]).map(|()| None);
    }
    if stored.as_deref() != before {
        return fail(format!(
            "the key {STATE_KEY} has changed: another import or cut-over has taken over, or the cluster was flushed or restarted"
        ));
    }
    connection.send(&["MULTI"])?;
    let (mut selected, mut queued) = (0, Vec::new());
    for command @ (db, words) in units.iter().flat_map(|unit| &unit.commands) {
        if std::mem::replace(&mut selected, *db) != *db {
            connection.send(&["SELECT", &db.to_string()])?;
            queued.push(command);
        }
        connection.send(words)?;
        queued.push(command);
    }
    if selected != 0 {
        connection.send(&["SELECT", "0"])?;
    }
    match after {
        Some(state) => connection.send(&["SET", STATE_KEY, state])?,
        None => connection.send(&["DEL", STATE_KEY])?,
    }
    let Reply::Array(replies) = connection.call(&["EXEC"])? else {
        return Err(Stop::Temporary(format!("{} aborted a transaction", connection.name)));
    };
    Ok(replies.iter().zip(queued).find_map(|(reply, command)| match reply {
        Reply::Error(text) => Some(format!("{}: {}", describe(command), connection.refusal(text))),
        _ => None,
    }))
}

fn describe((db, words): &(u64, Words)) -> String {
    let key = words.get(1).map(|key| format!(" of {}", key_name(db, key)));
    format!("{}{}", words[0].escape_ascii(), key.unwrap_or_default())
}
