//! Command lookup, arity checks and the positions of keys.

mod flags;
mod table;

pub use flags::*;
use smallvec::SmallVec;
use table::{COMMANDS, INTERNAL_COMMANDS};

use crate::{
    fault::{Fault, MAX_EXCERPT, Result, arity_error, excerpt},
    number,
    resp::Output,
    stream_read::StreamRead,
    value::Value,
};

/// Runs a command on one key. `args[0]` is the name and `args[1]` the key. The caller checks the arity, and
/// replaces the output if the handler fails.
pub type Handler = fn(&mut Value<'_>, args: &[&[u8]], &mut Output) -> Result<()>;

/// The words of a command, or some of them.
pub type Args<'a> = SmallVec<[&'a [u8]; 4]>;

/// The part of the server that executes a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Has keys or reads the keyspace.
    Data,
    /// Waits for an element.
    Blocking,
    /// Replaces whole databases.
    Flush,
    /// Runs or manages Lua scripts.
    Script,
    /// Publishes or subscribes.
    PubSub,
    /// `MULTI`, `WATCH` and their counterparts.
    Transaction,
    /// Concerns the connection or the server.
    Server,
    /// Belongs to this unsupported feature.
    Refused(&'static str),
}

/// The description of a command.
#[derive(Debug)]
pub struct Spec {
    /// The name in lower case.
    pub name: &'static str,
    /// The number of words, including the name. A negative number is a minimum.
    pub arity: i32,
    /// See [`Spec::has`].
    pub flags: Flags,
    /// The position of the first key, or 0 if no key has a fixed position.
    pub first_key: i32,
    /// The position of the last key. A negative position counts from the end.
    pub last_key: i32,
    /// The distance between keys.
    pub step: i32,
    /// Where the command is executed.
    pub class: Class,
    /// The implementation for a single key.
    pub handler: Option<Handler>,
}

impl Spec {
    /// Whether the command has any of these flags.
    pub fn has(&self, flags: Flags) -> bool {
        self.flags & flags != 0
    }

    /// Whether the command may change data. Scripts do not count.
    pub fn writes(&self) -> bool {
        self.has(WRITE)
    }

    /// Whether the arity allows this many words, including the name.
    pub fn accepts(&self, words: usize) -> bool {
        let required = self.arity.unsigned_abs() as usize;
        words == required || (self.arity < 0 && words > required)
    }

    /// The reply to a wrong number of arguments.
    pub fn arity_error(&self) -> Fault {
        arity_error(self.name)
    }

    /// The flags for `COMMAND INFO`.
    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        self.names(FLAG_NAMES)
    }

    /// The ACL categories for `COMMAND INFO`, each with its `@`.
    pub fn categories(&self) -> impl Iterator<Item = &'static str> {
        self.names(CATEGORY_NAMES)
            .chain((!self.has(FAST)).then_some("@slow"))
            .chain((self.class == Class::Transaction).then_some("@transaction"))
            .chain((self.class == Class::Script).then_some("@scripting"))
    }

    fn names(&self, names: &'static [(Flags, &str)]) -> impl Iterator<Item = &'static str> {
        names.iter().filter(|(flags, _)| self.has(*flags)).map(|(_, name)| *name)
    }
}

/// The size of the hash table of commands. See [`slot_of`].
pub const SLOTS: usize = 1024;
const MAX_NAME: usize = 32;

/// A hash table of the commands, with linear probing.
static INDEX: [Option<&Spec>; SLOTS] = {
    let mut index = [None; SLOTS];
    let mut commands = COMMANDS;
    while let [spec, rest @ ..] = commands {
        let mut slot = first_slot(spec.name.as_bytes());
        while index[slot].is_some() {
            slot = (slot + 1) % SLOTS;
        }
        index[slot] = Some(spec);
        commands = rest;
    }
    index
};

const fn first_slot(mut name: &[u8]) -> usize {
    const LOWER_CASE: u8 = 0x20;
    let mut hash = 0usize;
    while let [byte, rest @ ..] = name {
        hash = hash.wrapping_mul(31).wrapping_add((*byte | LOWER_CASE) as usize);
        name = rest;
    }
    hash % SLOTS
}

/// Looks up a command by its name in any case.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    INDEX[slot_of(name)?]
}

/// A number below [`SLOTS`] that no other command has.
#[inline]
pub fn slot_of(name: &[u8]) -> Option<usize> {
    if name.len() > MAX_NAME {
        return None;
    }
    let mut slot = first_slot(name);
    while !INDEX[slot]?.name.as_bytes().eq_ignore_ascii_case(name) {
        slot = (slot + 1) % SLOTS;
    }
    Some(slot)
}

/// All commands, including the refused ones.
pub fn all() -> &'static [Spec] {
    COMMANDS
}

/// A known command with an acceptable number of arguments.
#[derive(Clone, Debug)]
pub struct Command<'a> {
    /// The command's description.
    pub spec: &'static Spec,
    /// The name, then the arguments.
    pub args: Args<'a>,
}

impl<'a> Command<'a> {
    /// Looks up the command and checks its arity.
    #[inline]
    pub fn new(args: Args<'a>) -> Result<Command<'a>> {
        match args.first().and_then(|name| find(name)) {
            Some(spec) if spec.accepts(args.len()) => Ok(Command { spec, args }),
            Some(spec) => Err(spec.arity_error()),
            None => Err(unknown_command(&args)),
        }
    }

    /// Like [`Command::new`], but also accepts the internal commands, whose names start with an underscore.
    #[inline]
    pub fn internal(args: Args<'a>) -> Result<Command<'a>> {
        let Some(&name @ [b'_', ..]) = args.first() else { return Command::new(args) };
        match INTERNAL_COMMANDS.iter().find(|spec| spec.name.as_bytes() == name && spec.accepts(args.len())) {
            Some(spec) => Ok(Command { spec, args }),
            None => Err(unknown_command(&args)),
        }
    }

    /// Whether the command has a handler and `args[1]` is its only key.
    pub fn is_single_key(&self) -> bool {
        self.spec.handler.is_some() && (self.spec.last_key == 1 || self.args.len() == 2)
    }

    /// The keys in the order of the arguments. An invalid key count contributes none.
    pub fn keys(&self) -> Args<'a> {
        let Spec { name, first_key, last_key, step, class, .. } = *self.spec;
        let mut keys = Args::new();
        if first_key > 0 {
            let origin = if last_key < 0 { self.args.len() } else { 0 };
            let end = origin.saturating_add_signed(last_key as isize + 1);
            keys.extend(self.args.iter().copied().take(end).skip(first_key as usize).step_by(step as usize));
        }
        if self.spec.has(MOVABLEKEYS) {
            match name {
                "sort" => keys.extend(self.sort_destination()),
                "sort_ro" => {}
                "georadius" | "georadiusbymember" => keys.extend(self.geo_destination()),
                "xread" | "xreadgroup" => {
                    keys.extend_from_slice(StreamRead::parse(&self.args).map_or(&[], |read| read.keys))
                }
                _ => {
                    // A destination, a timeout or a script precedes the count.
                    let position = if first_key > 0 || class != Class::Data { 2 } else { 1 };
                    keys.extend_from_slice(self.counted_keys(position).unwrap_or_default());
                }
            }
        }
        keys
    }

    fn counted_keys(&self, position: usize) -> Option<&[&'a [u8]]> {
        let (count, rest) = self.args.get(position..)?.split_first()?;
        rest.get(..usize::try_from(number::integer(count).ok()?).ok()?)
    }

    fn geo_destination(&self) -> Option<&'a [u8]> {
        let (mut destination, mut words) =
            (None, self.args.iter().copied().skip(self.spec.arity.unsigned_abs() as usize));
        while let Some(word) = words.next() {
            if word.eq_ignore_ascii_case(b"store") || word.eq_ignore_ascii_case(b"storedist") {
                destination = words.next().or(destination);
            }
        }
        destination
    }

    fn sort_destination(&self) -> Option<&'a [u8]> {
        let mut destination = None;
        let mut words = self.args.iter().copied().skip(2);
        while let Some(word) = words.next() {
            if word.eq_ignore_ascii_case(b"store") {
                destination = words.next();
            } else if word.eq_ignore_ascii_case(b"by") || word.eq_ignore_ascii_case(b"get") {
                words.next();
            }
        }
        destination
    }
}

#[cold]
fn unknown_command(args: &[&[u8]]) -> Fault {
    let name = excerpt(args.first().copied().unwrap_or_default(), MAX_EXCERPT);
    let mut quoted = String::new();
    for word in args.iter().skip(1) {
        let Some(limit @ 1..) = MAX_EXCERPT.checked_sub(quoted.len()) else { break };
        quoted += &format!("'{}' ", excerpt(word, limit));
    }
    Fault::reply(format!("ERR unknown command '{name}', with args beginning with: {quoted}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_in_any_case() {
        for spec in all() {
            assert_eq!(find(spec.name.to_uppercase().as_bytes()).unwrap().name, spec.name);
        }
        assert!(find(b"gett").is_none() && find(b"_xread").is_none());
    }

    #[test]
    fn keys_are_found_at_fixed_and_counted_positions() {
        for (line, keys) in [
            ("mset a 1 b 2", "ab"),
            ("blpop a b 0", "ab"),
            ("zunionstore a 2 b c weights 1 2", "abc"),
            ("blmpop 0 1 a left", "a"),
            ("zinter 3 a b", ""),
            ("eval script 1 a b", "a"),
            ("sort a by store store b", "ab"),
            ("object help", ""),
            ("xreadgroup group streams streams count 1 streams a b > >", "ab"),
            ("georadiusbymember a store 1 km store x storedist b", "ab"),
        ] {
            let command = Command::new(line.split(' ').map(str::as_bytes).collect()).unwrap();
            assert_eq!(command.keys().concat(), keys.as_bytes(), "{line}");
        }
    }
}
