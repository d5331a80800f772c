//! DUMP and RESTORE.

use super::{Error, Format, Payload, PayloadWriter, Piece, WholeGroup};
use crate::{
    fault::{Fault, Result},
    number,
    resp::Output,
    value::{
        KeyType, Value,
        stream::{Id, parse_fields},
    },
};

/// The first allowance for decompression. A larger one is checked against the limits of the node that runs the command.
const DECODED_BYTES: usize = 1 << 20;
const BAD_FORMAT: &str = "ERR Bad data format";

impl From<Error> for Fault {
    fn from(error: Error) -> Fault {
        if matches!(error, Error::TooLarge(_)) { Fault::TooLarge } else { Fault::reply(BAD_FORMAT) }
    }
}

pub fn dump(value: &mut Value<'_>, _args: &[&[u8]], out: &mut Output) -> Result<()> {
    dump_as(Format::default(), value, out)
}

pub fn dump_as(format: Format, value: &mut Value<'_>, out: &mut Output) -> Result<()> {
    let payload = serialize(value, format)?;
    value.check_output(payload.as_ref().map_or(0, PayloadWriter::size))?;
    out.optional(payload.map(PayloadWriter::finish).as_deref());
    Ok(())
}

/// Serializes a value, unless its key is absent.
pub fn serialize(value: &mut Value<'_>, format: Format) -> Result<Option<PayloadWriter>> {
    let Some(kind) = value.key_type() else { return Ok(None) };
    let mut writer = PayloadWriter::new(format);
    let mut push = |piece: Piece<'_>| {
        writer.push(piece);
        Ok(true)
    };
    match kind {
        KeyType::String => _ = push(Piece::String(&value.string()?.read(0..u64::MAX)?))?,
        KeyType::List => {
            let list = value.list()?;
            list.each(0..list.len(), false, |element| push(Piece::Element(element)))?;
        }
        KeyType::Set => {
            let set = value.set()?;
            set.each(0..set.len(), |member, _| push(Piece::Member(member)))?;
        }
        KeyType::SortedSet => {
            let set = value.sorted_set()?;
            set.each(0..set.len(), false, |member, score| push(Piece::Scored(member, score)))?;
        }
        KeyType::Hash => {
            let hash = value.hash()?;
            hash.each(0..hash.len(), |field, content| match hash.expiry(field)? {
                Some(time) => push(Piece::ExpiringField(field, content, time)),
                None => push(Piece::Field(field, content)),
            })?;
        }
        KeyType::Stream => {
            let stream = value.stream()?;
            stream.each(0..stream.len(), false, |id, stored| {
                push(Piece::Entry(id, &parse_fields(stored)?)).map(drop)
            })?;
            push(Piece::Stream(stream.state()))?;
            for (name, group) in stream.groups()? {
                let (consumers, pending) =
                    (stream.consumers(&name)?, stream.pending_in(&name, None, Id::ZERO..=Id::MAX, u64::MAX)?);
                push(Piece::Group(&WholeGroup { name, group, consumers, pending }))?;
            }
        }
    }
    Ok(Some(writer))
}

fn add(value: &mut Value<'_>, piece: Piece<'_>) -> Result<()> {
    match piece {
        Piece::String(string) => value.set_string(string),
        Piece::Element(element) => value.list().and_then(|mut list| list.insert(list.len(), element)),
        Piece::Member(member) => value.set()?.insert(member, b"").map(drop),
        Piece::Scored(member, score) => value.sorted_set()?.insert(member, score).map(drop),
        Piece::Field(field, content) => value.hash()?.insert(field, content).map(drop),
        Piece::ExpiringField(.., time) if time <= value.now() => Ok(()),
        Piece::ExpiringField(field, content, time) => {
            let mut hash = value.hash()?;
            hash.insert(field, content).and_then(|_| hash.set_expiry(field, Some(time)))
        }
        Piece::Entry(id, words) => value.stream()?.append(id, words),
        Piece::Stream(state) => value.stream().map(|mut stream| stream.set_state(state)),
        Piece::Group(WholeGroup { name, group, consumers, pending }) => {
            let mut stream = value.stream()?;
            stream.set_group(name, *group)?;
            consumers.iter().try_for_each(|(consumer, seen)| stream.set_consumer(name, consumer, *seen))?;
            pending.iter().try_for_each(|pending| stream.set_pending(name, pending))
        }
    }
}

pub fn restore(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let [_, _, ttl, payload, options @ ..] = args else { return Err(Fault::SYNTAX) };
    let options = Options::parse(options)?;
    if !options.replaces && value.key_type().is_some() {
        return Err(Fault::reply("BUSYKEY Target key name already exists."));
    }
    let ttl = number::integer(ttl)?;
    if ttl < 0 {
        return Err(Fault::reply("ERR Invalid TTL value, must be >= 0"));
    }
    let expiry = if options.is_absolute { ttl } else { ttl.saturating_add_unsigned(value.now()) };
    let payload =
        Payload::new(payload).ok_or(Fault::reply("ERR DUMP payload version or checksum are wrong"))?;
    validate(value, &payload)?;
    value.delete();
    payload.read_pieces(usize::MAX, |piece| add(value, piece))?;
    value.set_expiry((ttl != 0).then_some(expiry as u64));
    out.ok();
    Ok(())
}

/// Reads the whole payload, so that a bad one leaves the old value alone.
fn validate(value: &Value<'_>, payload: &Payload<'_>) -> Result<()> {
    let mut allowance = DECODED_BYTES;
    loop {
        let mut is_empty = true;
        let result = payload.read_pieces(allowance, |piece| {
            is_empty = false;
            piece.check_size()
        });
        match result {
            Err(Fault::TooLarge) => allowance *= 2,
            Ok(Some(feature)) => return Err(Fault::reply(format!("ERR Twofold does not support {feature}"))),
            Ok(None) if is_empty => return Err(Fault::reply(BAD_FORMAT)),
            result => return result.map(drop),
        }
        value.check_output(allowance)?;
    }
}

#[derive(Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
}

impl Options {
    /// IDLETIME and FREQ are checked but have no effect, as in a Redis that never evicts.
    fn parse(mut words: &[&[u8]]) -> Result<Options> {
        let (mut options, mut has_idle_time, mut has_frequency) = (Options::default(), false, false);
        while let Some(word) = words.split_off_first() {
            let mut check_number = |max: i64, text: &'static str| {
                let number = number::integer(words.split_off_first().ok_or(Fault::SYNTAX)?)?;
                if (0..=max).contains(&number) { Ok(()) } else { Err(Fault::reply(text)) }
            };
            match &word.to_ascii_uppercase()[..] {
                b"REPLACE" => options.replaces = true,
                b"ABSTTL" => options.is_absolute = true,
                b"IDLETIME" if !has_frequency => {
                    check_number(i64::MAX, "ERR Invalid IDLETIME value, must be >= 0")?;
                    has_idle_time = true;
                }
                b"FREQ" if !has_idle_time => {
                    check_number(255, "ERR Invalid FREQ value, must be >= 0 and <= 255")?;
                    has_frequency = true;
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        Ok(options)
    }
}
