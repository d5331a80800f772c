//! A model of a query scan whose streams are split while primaries move. See `docs/internals/model.md`.
//!
//! Workers keep no state, so a lost request or reply changes nothing and is left out. The client may split a stream in any
//! way, which covers every outdated view.

use stateright::{Model, Property};

const PARTITIONS: usize = 3;
const WORKERS: u8 = 2;
/// The only partition of each range, if it has one.
const RANGES: [Option<usize>; 3] = [Some(0), None, Some(2)];
/// The range, the position within it and the partition of each row, in scan order.
const ROWS: [(usize, u8, usize); 8] =
    [(0, 0, 0), (0, 1, 0), (1, 0, 1), (1, 1, 0), (1, 2, 2), (1, 3, 1), (2, 0, 2), (2, 1, 2)];

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A worker reads only the stream's partitions, not all that it serves.
    ReadOwnPartitions,
    /// A worker refuses a step unless it serves all of the stream's partitions.
    RefuseUnlessAllServed,
    /// The parts of a split stream continue from its cursor.
    KeepCursor,
    /// A part that does not have the stream's first range starts its own at the beginning.
    CursorBelongsToRange,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct QueryScan(pub Option<Rule>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Stream {
    /// A bit for each partition.
    partitions: u8,
    range: usize,
    cursor: u8,
}

/// The state of the cluster and the scan.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    primaries: [u8; PARTITIONS],
    /// The unfinished streams.
    streams: Vec<Stream>,
    /// How often each row was returned.
    returned: [u8; ROWS.len()],
    split_midway: bool,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// This partition moves to the next worker.
    Move(usize),
    /// The client splits these partitions off a stream.
    Split(usize, u8),
    /// A worker reads the next row of a stream, and the client receives the answer.
    Read(usize, u8),
}

fn has(partitions: u8, partition: usize) -> bool {
    partitions >> partition & 1 != 0
}

/// The first range from `range` on that can have rows in the partitions.
fn first_range(partitions: u8, range: usize) -> Option<usize> {
    (range..RANGES.len()).find(|&range| RANGES[range].is_none_or(|only| has(partitions, only)))
}

impl QueryScan {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn part(self, stream: Stream, partitions: u8) -> Option<Stream> {
        let range = first_range(partitions, stream.range)?;
        let keeps = self.obeys(Rule::KeepCursor)
            && (range == stream.range || !self.obeys(Rule::CursorBelongsToRange));
        Some(Stream { partitions, range, cursor: if keeps { stream.cursor } else { 0 } })
    }
}

impl Model for QueryScan {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let streams = vec![Stream { partitions: (1 << PARTITIONS) - 1, range: 0, cursor: 0 }];
        vec![State { primaries: [0; PARTITIONS], streams, returned: [0; ROWS.len()], split_midway: false }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        actions.extend((0..PARTITIONS).map(Step::Move));
        for (index, stream) in state.streams.iter().enumerate() {
            let parts = (1..stream.partitions).filter(|part| part & !stream.partitions == 0);
            actions.extend(parts.map(|part| Step::Split(index, part)));
            actions.extend((0..WORKERS).map(|worker| Step::Read(index, worker)));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Move(partition) => next.primaries[partition] = (state.primaries[partition] + 1) % WORKERS,
            Step::Split(index, part) => {
                let stream = next.streams.remove(index);
                next.streams.extend(
                    [part, stream.partitions & !part].into_iter().flat_map(|part| self.part(stream, part)),
                );
                next.split_midway |= stream.cursor > 0;
            }
            Step::Read(index, worker) => {
                let stream = next.streams.remove(index);
                let served: u8 =
                    (0..PARTITIONS).map(|at| u8::from(state.primaries[at] == worker) << at).sum();
                if self.obeys(Rule::RefuseUnlessAllServed) && stream.partitions & !served != 0 {
                    return None;
                }
                let read =
                    if self.obeys(Rule::ReadOwnPartitions) { stream.partitions & served } else { served };
                let row = ROWS.iter().position(|&(range, position, partition)| {
                    range == stream.range && position >= stream.cursor && has(read, partition)
                });
                next.streams.extend(match row {
                    Some(row) => {
                        next.returned[row] += 1;
                        Some(Stream { cursor: ROWS[row].1 + 1, ..stream })
                    }
                    None => first_range(stream.partitions, stream.range + 1).map(|range| Stream {
                        range,
                        cursor: 0,
                        ..stream
                    }),
                });
            }
        }
        next.streams.sort_unstable();
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no row is returned twice", |_, state: &State| {
                state.returned.iter().all(|&count| count <= 1)
            }),
            Property::always("a finished scan has returned every row", |_, state: &State| {
                !state.streams.is_empty() || !state.returned.contains(&0)
            }),
            Property::sometimes("a scan finishes after a split within a range", |_, state: &State| {
                state.streams.is_empty() && state.split_midway
            }),
        ]
    }
}
