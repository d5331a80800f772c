//! Checks the snapshot, and then stores its keys.

use std::{
    fs::File,
    io::{BufReader, Seek},
};

use twofold_proto::error::counted;
use twofold_redis::{
    rdb::{Key, PayloadWriter, Piece, Record, Snapshot, WholeGroup},
    value::groups,
};

use super::{
    Words, expiry,
    skipped::{Skipped, key_problem, lacks, piece_problem},
    state::Expiries,
    target::Target,
    words,
};
use crate::redis::{
    parse,
    report::{self, Progress, key_name},
    score_text,
    stop::{Result, Stop},
    stream,
};

/// This much of a collection is sent as one RESTORE, which writes each page once.
const RESTORE_BYTES: usize = 16 << 20;
/// The rest is added in transactions of this many items, each of which may rewrite two pages.
const EXTENSION_ITEMS: usize = 500;
const EXTENSION_BYTES: usize = 1 << 20;

/// Returns a reader at the start of the file, and the file's size.
fn open(mut file: &File) -> Result<(Snapshot<BufReader<&File>>, u64)> {
    file.rewind()?;
    Ok((Snapshot::open(BufReader::with_capacity(256 << 10, file))?, file.metadata()?.len()))
}

/// Finds damage and unsupported data before the cluster is changed. Returns the database in which the command stream begins.
pub fn check(file: &File, skipped: &mut Skipped) -> Result<u64> {
    let ((mut snapshot, size), mut progress, mut db) = (open(file)?, Progress::new(), 0);
    while let Some(record) = snapshot.record()? {
        match record {
            Record::Property(name, value) if name == b"repl-stream-db" => db = parse(&value).unwrap_or(0),
            Record::Property(..) => {}
            Record::Function(code) => {
                let header = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
                skipped.omit(&format!("library {}", report::quoted(header)), &lacks("functions"))?;
            }
            Record::Key(key) => {
                let mut problem = key_problem(key.database, &key.name)?;
                let unsupported = snapshot.pieces(&key, |piece| {
                    problem = problem.take().or_else(|| piece_problem(piece));
                    Ok::<_, Stop>(())
                });
                let unsupported =
                    unsupported.map_err(|stop| stop.about(&key_name(key.database, &key.name)))?;
                if let Some(problem) = unsupported.map(lacks).or(problem) {
                    skipped.insert(key.database, &key.name, &problem)?;
                }
            }
        }
        progress.show(|| format!("checking the snapshot: {}%", 100 * snapshot.position() / size));
    }
    Ok(db)
}

pub fn load(file: &File, skipped: &Skipped, target: &mut Target) -> Result<()> {
    let ((mut snapshot, size), mut progress, mut keys) = (open(file)?, Progress::new(), 0);
    skipped.save().try_for_each(|command| target.push(vec![command]))?;
    while let Some(record) = snapshot.record()? {
        let Record::Key(key) = record else { continue };
        if skipped.contains(key.database, &key.name) {
            snapshot.pieces(&key, |_| Ok::<_, Stop>(()))?;
            continue;
        }
        target.state.expiries.include(if key.expiry.is_some() { Expiries::Keys } else { Expiries::Nothing });
        let percent = 100 * snapshot.position() / size;
        let payload = Some(PayloadWriter::default());
        let mut loader = Loader { target, key: &key, payload, extension: Vec::new(), items: 0, bytes: 0 };
        snapshot.pieces(&key, |piece| {
            progress.show(|| format!("loading the snapshot: {percent}%, {}", counted(keys, "key")));
            loader.add(piece)
        })?;
        loader.send()?;
        keys += 1;
    }
    target.commit()?;
    report::note(&format!("loaded {}", counted(keys, "key")));
    Ok(())
}

/// Stores one key.
struct Loader<'a> {
    target: &'a mut Target,
    key: &'a Key,
    /// `None` once it has been sent.
    payload: Option<PayloadWriter>,
    /// A command that adds `items` further items, of `bytes` in total.
    extension: Words,
    items: usize,
    bytes: usize,
}

impl Loader<'_> {
    fn add(&mut self, piece: Piece<'_>) -> Result<()> {
        let (piece, key) = (expiry::defer_piece(piece, &mut self.target.state.expiries), &self.key.name[..]);
        let (name, args) = match (piece, &mut self.payload) {
            (Piece::String(string), _) => {
                let mut command = words(&[b"SET", &self.key.name, string]);
                command.extend(
                    self.key.expiry.into_iter().flat_map(|time| ["PXAT".into(), expiry::defer(time)]),
                );
                return self.target.push(vec![(self.key.database, command)]);
            }
            (_, Some(payload)) => {
                payload.push(piece);
                return if payload.size() >= RESTORE_BYTES { self.send() } else { Ok(()) };
            }
            (Piece::Element(element), _) => ("RPUSH", words(&[element])),
            (Piece::Member(member), _) => ("SADD", words(&[member])),
            (Piece::Scored(member, score), _) => ("ZADD", vec![score_text(score), member.into()]),
            (Piece::Field(field, value), _) => ("HSET", words(&[field, value])),
            (Piece::ExpiringField(field, value, time), _) => {
                return self.push([words(&[
                    b"HSETEX",
                    key,
                    b"PXAT",
                    time.to_string().as_bytes(),
                    b"FIELDS",
                    b"1",
                    field,
                    value,
                ])]);
            }
            (Piece::Entry(id, fields), _) => return self.push([stream::add(key, id, fields)]),
            (Piece::Stream(state), _) => return self.push([stream::set_state(key, state)]),
            (Piece::Group(WholeGroup { name, group, consumers, pending }), _) => {
                let consumers =
                    consumers.iter().map(|(consumer, seen)| groups::Record::Consumer(name, consumer, *seen));
                let pending = pending.iter().map(|pending| groups::Record::Pending(name, pending.clone()));
                let records =
                    [groups::Record::Group(name, *group)].into_iter().chain(consumers).chain(pending);
                return self.push(records.filter_map(|record| stream::put(key, &record, true)));
            }
        };
        if self.extension.is_empty() {
            (self.extension, self.items, self.bytes) = (words(&[name.as_bytes(), &self.key.name]), 0, 0);
        }
        self.items += 1;
        self.bytes += args.iter().map(Vec::len).sum::<usize>();
        self.extension.extend(args);
        if self.items >= EXTENSION_ITEMS || self.bytes >= EXTENSION_BYTES { self.send() } else { Ok(()) }
    }

    fn push(&mut self, commands: impl IntoIterator<Item = Words>) -> Result<()> {
        commands.into_iter().try_for_each(|command| self.target.push(vec![(self.key.database, command)]))
    }

    fn send(&mut self) -> Result<()> {
        let Key { database, name, expiry, .. } = self.key;
        if let Some(payload) = self.payload.take().filter(|payload| payload.size() > 0) {
            let time = expiry.map_or("0".into(), expiry::defer);
            self.target.push(vec![(
                *database,
                vec!["RESTORE".into(), name.clone(), time, payload.finish(), "ABSTTL".into()],
            )])?;
        } else if !self.extension.is_empty() {
            self.target.push(vec![(*database, std::mem::take(&mut self.extension))])?;
            self.target.commit()?;
        }
        Ok(())
    }
}
