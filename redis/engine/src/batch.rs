//! Commands that consist of independent single-key parts, grouped by key.

use smallvec::SmallVec;
use twofold_proto::{operation::LockMode, placement::KeyHash};
use twofold_redis::{
    fault::Result,
    layout::check_key,
    operation::{Options, put_command},
    resp::{Output, Protocol},
    spec::{Args, Command},
};

use super::Engine;

/// How a command is divided, and how the replies of its parts make its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shape {
    Single,
    /// MGET.
    Array,
    /// MSET.
    Pairs,
    /// DEL and its like.
    Sum,
}

impl Shape {
    #[inline]
    fn of(command: &Command<'_>) -> Option<Shape> {
        match command.spec.name {
            _ if command.is_single_key() => Some(Shape::Single),
            "mget" => Some(Shape::Array),
            "mset" => Some(Shape::Pairs),
            "del" | "unlink" | "exists" | "touch" => Some(Shape::Sum),
            _ => None,
        }
    }

    /// The arguments after the name, for each part.
    fn split<'c>(self, command: &'c Command<'_>) -> std::slice::Chunks<'c, &'c [u8]> {
        command.args[1..].chunks(match self {
            Shape::Single => command.args.len(),
            Shape::Pairs => 2,
            Shape::Array | Shape::Sum => 1,
        })
    }
}

/// Whether a command can be in a [`Batch`]. The error is its reply.
#[inline]
pub(super) fn is_divisible(command: &Command<'_>) -> Result<bool> {
    let Some(shape) = Shape::of(command) else { return Ok(false) };
    if shape == Shape::Pairs && command.args.len().is_multiple_of(2) {
        return Err(command.spec.arity_error());
    }
    shape.split(command).try_for_each(|args| check_key(args[0])).map(|()| true)
}

/// A command on one key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part<'c> {
    pub hash: KeyHash,
    /// Its position among the batch's parts in the order of the commands.
    pub index: usize,
    name: &'static str,
    /// Starting with the key.
    args: &'c [&'c [u8]],
    pub writes: bool,
}

impl<'c> Part<'c> {
    pub fn key(&self) -> &'c [u8] {
        self.args[0]
    }

    /// At least the size of its encoding.
    pub fn bytes(&self) -> usize {
        self.name.len() + 8 + self.args.iter().map(|argument| argument.len() + 3).sum::<usize>()
    }

    pub fn command(&self) -> Result<Command<'c>> {
        Command::internal(
            [self.name.as_bytes()].into_iter().chain(self.args.iter().copied()).collect::<Args<'c>>(),
        )
    }
}

/// Replaces the contents of `out` by the commands of a program.
pub(super) fn encode(parts: &[Part<'_>], protocol: Protocol, options: Options, out: &mut Vec<u8>) {
    out.clear();
    options.encode(out);
    parts.iter().for_each(|part| put_command(part.name, &part.args[1..], protocol, out));
}

/// The number of parts that only read.
pub(super) fn count_reads(parts: &[Part<'_>]) -> usize {
    parts.iter().filter(|part| !part.writes).count()
}

/// The lock that a transaction needs for the parts of one key.
pub(super) fn lock_for(parts: &[Part<'_>]) -> LockMode {
    if parts.iter().any(|part| part.writes) { LockMode::Exclusive } else { LockMode::Shared }
}

#[derive(Debug)]
pub(super) struct Batch<'c> {
    /// Of each command, with its number of parts.
    shapes: SmallVec<[(Shape, u32); 16]>,
    /// Ordered by hash, which is the order in which all transactions lock keys.
    pub parts: SmallVec<[Part<'c>; 1]>,
}

impl<'c> Batch<'c> {
    /// All commands must be [divisible](is_divisible).
    pub fn new(engine: &Engine, commands: &'c [Command<'_>]) -> Batch<'c> {
        let mut shapes = SmallVec::new();
        let mut parts = SmallVec::<[Part<'c>; 1]>::with_capacity(commands.len());
        for command in commands {
            let shape = Shape::of(command).expect("the command is divisible");
            let name = match shape {
                Shape::Array => "get",
                Shape::Pairs => "set",
                Shape::Single if command.spec.name == "dump" => engine.rdb_format().dump_command(),
                Shape::Single | Shape::Sum => command.spec.name,
            };
            shapes.push((shape, shape.split(command).len() as u32));
            for args in shape.split(command) {
                parts.push(Part {
                    hash: KeyHash::default(),
                    index: parts.len(),
                    name,
                    args,
                    writes: command.spec.writes(),
                });
            }
        }
        if let Some(key) =
            parts.first().map(Part::key).filter(|&key| parts[1..].iter().all(|part| part.key() == key))
        {
            let hash = KeyHash::of(key);
            parts.iter_mut().for_each(|part| part.hash = hash);
        } else {
            let (keys, mut hashes) =
                (parts.iter().map(Part::key).collect::<Vec<_>>(), Vec::with_capacity(parts.len()));
            KeyHash::of_each(&keys, &mut hashes);
            parts.iter_mut().zip(hashes).for_each(|(part, hash)| part.hash = hash);
            parts.sort_unstable_by_key(|part| (u128::from_be_bytes(part.hash.0), part.key(), part.index));
        }
        Batch { shapes, parts }
    }

    /// The parts of each key, in the order of the commands.
    pub fn groups(&self) -> impl Iterator<Item = &[Part<'c>]> {
        self.parts.chunk_by(|a, b| a.hash == b.hash && a.key() == b.key())
    }

    /// Appends the reply of each command, given those of the parts by [`Part::index`].
    pub fn answer(&self, mut replies: &[impl AsRef<[u8]>], out: &mut Output) {
        for &(shape, parts) in &self.shapes {
            let own;
            (own, replies) = replies.split_at(parts as usize);
            let own = own.iter().map(AsRef::as_ref);
            let is_error = |reply: &&[u8]| reply.starts_with(b"-") && !reply.starts_with(b"-WRONGTYPE");
            match (shape, own.clone().find(|reply| shape == Shape::Single || is_error(reply))) {
                (_, Some(reply)) => out.bytes.extend_from_slice(reply),
                (Shape::Array, None) => {
                    out.array(own.len() as u64);
                    own.for_each(|reply| {
                        if reply.starts_with(b"-") { out.null() } else { out.bytes.extend_from_slice(reply) }
                    });
                }
                (Shape::Sum, None) => out.count(own.filter(|reply| reply.starts_with(b":1")).count() as u64),
                (Shape::Single | Shape::Pairs, None) => out.ok(),
            }
        }
    }
}
