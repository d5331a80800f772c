//! The import's progress, which it stores in database 0 of the cluster in the same transaction as the data.

use crate::redis::nonce;

/// Holds the encoded [`State`].
pub const STATE_KEY: &str = "twofold:import";
/// The set of skipped keys.
pub const SKIPPED_KEY: &str = "twofold:import:skipped";
/// The request for a cut-over, and its outcome.
pub const CUTOVER_KEY: &str = "twofold:import:cutover";

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Phase {
    /// No import is in progress, and the key does not exist.
    #[default]
    Absent,
    Loading,
    Following,
    /// The real expiry times are being set.
    Finishing,
    /// A command failed in a transaction that committed, so the data differs from the source's.
    Failed,
}

/// A point in a primary's replication stream.
#[derive(Clone, Default)]
pub struct Position {
    /// The replication ID.
    pub history: String,
    /// The number of bytes before the point.
    pub offset: u64,
}

#[derive(Clone, Default)]
pub struct State {
    pub phase: Phase,
    pub position: Position,
    /// The database that the stream has selected at this position.
    pub db: u64,
    pub expiries: Expiries,
}

/// What has been given an expiry time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Expiries {
    #[default]
    Nothing,
    Keys,
    /// Hash fields, and possibly keys.
    Fields,
}

impl Expiries {
    const WORDS: [(Expiries, &str); 3] =
        [(Expiries::Nothing, "false"), (Expiries::Keys, "true"), (Expiries::Fields, "fields")];

    pub fn include(&mut self, other: Expiries) {
        *self = other.max(*self);
    }
}

impl State {
    /// The text differs on every call, so that it identifies the transaction that writes it.
    pub fn encode(&self) -> Option<String> {
        let State { phase, position: Position { history, offset }, db, expiries } = self;
        let expiries = Expiries::WORDS[*expiries as usize].1;
        (*phase != Phase::Absent).then(|| format!("{phase:?} {history} {offset} {db} {expiries} {}", nonce()))
    }

    pub fn decode(text: &str) -> Option<State> {
        let [name, history, offset, db, expiries, _] = text.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let phases = [Phase::Loading, Phase::Following, Phase::Finishing, Phase::Failed];
        Some(State {
            phase: phases.into_iter().find(|phase| format!("{phase:?}") == name)?,
            position: Position { history: history.into(), offset: offset.parse().ok()? },
            db: db.parse().ok()?,
            expiries: Expiries::WORDS.into_iter().find(|(_, word)| *word == expiries)?.0,
        })
    }
}
