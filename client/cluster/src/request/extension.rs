//! The requests and answers that [`Request`] and [`Answer`] have no variants for, and their encoding as those types.
//!
//! Released traits and channels carry only those two types from a frontend to its client. An extension travels as a request that
//! cannot run in a snapshot, within the scope of one. No other module knows that.

use twofold_proto::{ids::TableSet, message::Optimistic};

use super::{Answer, Durability, Operations, Options, Request, Results, Scope};

/// No snapshot has this handle.
const NO_SNAPSHOT: u64 = u64::MAX;

/// A further kind of request. It takes no [`Scope`].
#[derive(Clone, PartialEq, Debug)]
pub enum Extension {
    /// Like [`Request::Transaction`], for writes whose results do not matter, in one round trip less. It fails instead of waiting,
    /// and is not retried. Requires cluster version 20.
    BlindTransaction(Operations, Option<Durability>),
    /// Opens an optimistic snapshot, which takes no round trip. Its reads fail with `SnapshotTooOld` if they meet a later change.
    /// Otherwise it is like [`Request::OpenSnapshot`], which it becomes where the cluster has no such snapshots.
    OpenOptimisticSnapshot {
        /// The frontend's name for it.
        handle: u64,
        /// The tables that it will read.
        tables: TableSet,
        /// Whether it must exclude every commit that begins after the answer.
        is_exact: bool,
    },
    /// Asks for the [`SnapshotDescription`] of the open snapshot with this handle. It takes no round trip.
    DescribeSnapshot(u64),
}

impl From<Extension> for Request {
    #[inline]
    fn from(extension: Extension) -> Request {
        let (handle, request) = match extension {
            Extension::BlindTransaction(operations, durability) => {
                let (isolation, options) = (Default::default(), Options { durability, ..Options::default() });
                (NO_SNAPSHOT, Request::Transaction { operations, isolation, options })
            }
            Extension::OpenOptimisticSnapshot { handle, tables, is_exact } => {
                (handle, Request::OpenSnapshot { handle, tables, is_exact })
            }
            Extension::DescribeSnapshot(handle) => (handle, Request::Schema),
        };
        Request::Within(Scope::Snapshot(handle), Box::new(request))
    }
}

impl Extension {
    /// Decodes the parts of a [`Request::Within`].
    ///
    /// # Errors
    /// Returns a request that is an ordinary one.
    #[inline]
    pub fn decode(scope: Scope, request: Box<Request>) -> Result<Extension, Box<Request>> {
        let Scope::Snapshot(snapshot) = scope else { return Err(request) };
        match *request {
            Request::Transaction { operations, options, .. } if snapshot == NO_SNAPSHOT => {
                Ok(Extension::BlindTransaction(operations, options.durability))
            }
            Request::OpenSnapshot { handle, tables, is_exact } => {
                Ok(Extension::OpenOptimisticSnapshot { handle, tables, is_exact })
            }
            Request::Schema => Ok(Extension::DescribeSnapshot(snapshot)),
            _ => Err(request),
        }
    }

    /// A copy of the extension that a request encodes, if it encodes one.
    pub fn of(request: &Request) -> Option<Extension> {
        let Request::Within(scope, request) = request else { return None };
        Extension::decode(*scope, request.clone()).ok()
    }
}

/// The answer to [`Extension::DescribeSnapshot`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotDescription {
    /// The optimistic snapshot that shows the same moment.
    pub moment: Optimistic,
    /// The round trips that opening it has taken.
    pub round_trips: u8,
}

impl From<SnapshotDescription> for Answer {
    fn from(description: SnapshotDescription) -> Answer {
        let (mut results, mut bytes) = (Results::new(0), Vec::new());
        description.moment.encode(&mut bytes);
        bytes.push(description.round_trips);
        results.push(&bytes);
        Answer::Operations(results)
    }
}

impl SnapshotDescription {
    /// Decodes an answer; `None` if the request has failed.
    pub fn of(answer: &Answer) -> Option<SnapshotDescription> {
        let Answer::Operations(results) = answer else { return None };
        let (moment, rest) = Optimistic::split(results.get(0).ok()?).ok()?;
        Some(SnapshotDescription { moment, round_trips: *rest.first()? })
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        ids::{Epoch, ViewNumber},
        time::ClusterTime,
    };

    use super::*;

    #[test]
    fn extensions_survive_their_encoding_and_differ_from_reads_in_a_snapshot() {
        let operations = Operations { bytes: vec![1, 2], count: 1 };
        for extension in [
            Extension::BlindTransaction(operations.clone(), Some(Durability::Memory)),
            Extension::OpenOptimisticSnapshot { handle: 7, tables: TableSet::ALL, is_exact: true },
            Extension::DescribeSnapshot(7),
        ] {
            assert_eq!(Extension::of(&extension.clone().into()), Some(extension));
        }
        let read = Request::Independent { operations, options: Default::default() };
        assert_eq!(Extension::of(&Request::Within(Scope::Snapshot(7), Box::new(read))), None);
    }

    #[test]
    fn a_description_survives_its_encoding() {
        let moment = Optimistic { epoch: Epoch(9), time: ClusterTime(8), view: ViewNumber(7), catalog: 6 };
        let description = SnapshotDescription { moment, round_trips: 2 };
        assert_eq!(SnapshotDescription::of(&description.into()), Some(description));
    }
}
