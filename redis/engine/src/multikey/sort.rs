//! SORT and SORT_RO. ALPHA compares bytes, as Redis does in the C locale.

use std::{cmp::Ordering, ops::Range};

use twofold_redis::{
    fault::Fault,
    layout::{KEY_BYTES_MAX, check_key},
    number,
    resp::Output,
    spec::Args,
    value::{KeyType, Value},
};

use super::support::{
    Budget, ELEMENTS_PER_PAUSE, bulks, count, is, is_wrong_type, kind, optional, pace, store_result,
};
use crate::{Stop, Transaction};

/// Keys of a pattern that are read in one round trip.
const LOOKUPS: usize = 256;

/// The argument of BY or GET.
#[derive(Clone, Copy)]
enum Pattern<'a> {
    /// `#`: the element itself.
    Element,
    /// It has no `*`, and names no value.
    Constant,
    /// `prefix*suffix` or `prefix*suffix->field`.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a [u8]) -> Pattern<'a> {
        let Some(star) = memchr::memchr(b'*', text) else {
            return if text == b"#" { Pattern::Element } else { Pattern::Constant };
        };
        let (prefix, rest) = (&text[..star], &text[star + 1..]);
        match memchr::memmem::find(rest, b"->").filter(|arrow| arrow + 2 < rest.len()) {
            Some(arrow) => Pattern::Key { prefix, suffix: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Pattern::Key { prefix, suffix: rest, field: None },
        }
    }

    /// The value that the pattern names for each element.
    async fn values(
        self,
        tx: &mut Transaction<'_>,
        db: u8,
        elements: &[Vec<u8>],
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Option<Vec<u8>>>, Stop> {
        let mut values = Vec::new();
        for group in elements.chunks(LOOKUPS) {
            for value in self.look_up(tx, db, group).await? {
                budget.hold(value.as_deref().unwrap_or_default())?;
                values.push(value);
            }
        }
        Ok(values)
    }

    async fn look_up(
        self,
        tx: &mut Transaction<'_>,
        db: u8,
        elements: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, Stop> {
        let mut values = vec![None; elements.len()];
        let (prefix, suffix, field) = match self {
            Pattern::Element => return Ok(elements.iter().cloned().map(Some).collect()),
            Pattern::Constant => return Ok(values),
            Pattern::Key { prefix, suffix, field } => (prefix, suffix, field),
        };
        let possible = elements
            .iter()
            .enumerate()
            .filter(|(_, element)| prefix.len() + element.len() + suffix.len() <= KEY_BYTES_MAX);
        let keys: Vec<_> = possible
            .map(|(at, element)| (at, [prefix, element, suffix].concat()))
            .filter(|(_, key)| check_key(key).is_ok())
            .collect();
        let name: &[u8] = if field.is_some() { b"hget" } else { b"get" };
        let reads: Vec<Args<'_>> =
            keys.iter().map(|(_, key)| [name, key].into_iter().chain(field).collect()).collect();
        for ((at, _), reply) in keys.iter().zip(tx.calls(db, &reads).await?) {
            if !is_wrong_type(&reply) {
                values[*at] = optional(reply)?;
            }
        }
        Ok(values)
    }
}

#[derive(Default)]
struct Options<'a> {
    descending: bool,
    alpha: bool,
    /// BY had a pattern without `*`.
    keeps_order: bool,
    by: Option<Pattern<'a>>,
    get: Vec<Pattern<'a>>,
    offset: usize,
    count: Option<usize>,
    target: Option<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(args: &[&'a [u8]], may_store: bool) -> Result<Options<'a>, Fault> {
        let (mut options, mut args) = (Options::default(), args.iter().copied());
        while let Some(word) = args.next() {
            let mut value = || args.next().ok_or(Fault::SYNTAX);
            match word {
                _ if is(word, "asc") => options.descending = false,
                _ if is(word, "desc") => options.descending = true,
                _ if is(word, "alpha") => options.alpha = true,
                _ if is(word, "store") && may_store => options.target = Some(value()?),
                _ if is(word, "get") => options.get.push(Pattern::parse(value()?)),
                _ if is(word, "by") => match Pattern::parse(value()?) {
                    pattern @ Pattern::Key { .. } => options.by = Some(pattern),
                    _ => options.keeps_order = true,
                },
                _ if is(word, "limit") => {
                    let (offset, count) = (value()?, value()?);
                    options.offset = number::integer(offset)?.try_into().unwrap_or(0);
                    options.count = number::integer(count)?.try_into().ok();
                }
                _ => return Err(Fault::SYNTAX),
            }
        }
        Ok(options)
    }

    /// The positions that LIMIT selects among `len` elements.
    fn window(&self, len: usize) -> Range<usize> {
        self.offset.min(len)..self.offset.saturating_add(self.count.unwrap_or(len)).min(len)
    }

    /// Sorts the items and applies LIMIT.
    fn select<T>(&self, mut items: Vec<T>, order: impl Fn(&T, &T) -> Ordering) -> impl Iterator<Item = T> {
        let window = self.window(items.len());
        let order = |a: &T, b: &T| if self.descending { order(b, a) } else { order(a, b) };
        if window.end < items.len() {
            items.select_nth_unstable_by(window.end, order);
            items.truncate(window.end);
        }
        items.sort_by(order);
        items.into_iter().skip(window.start)
    }
}

pub(super) async fn run(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    may_store: bool,
    out: &mut Output,
) -> Result<(), Stop> {
    let options = Options::parse(&args[2..], may_store)?;
    let elements = ordered(tx, db, args[1], &options).await?;
    let (rows, mut columns, mut budget) = (elements.len(), Vec::new(), Budget::new(tx));
    for pattern in &options.get {
        columns.push(pattern.values(tx, db, &elements, &mut budget).await?);
    }
    if columns.is_empty() {
        columns.push(elements.into_iter().map(Some).collect());
    }
    let len = (rows * columns.len()) as u64;
    let values = (0..rows).flat_map(|row| columns.iter().map(move |column| column[row].as_deref()));
    let Some(target) = options.target else {
        out.array(len);
        values.for_each(|value| out.optional(value));
        return Ok(());
    };
    let mut list = Value::empty(tx.now());
    for (position, value) in values.enumerate() {
        list.list()?.insert(position as u64, value.unwrap_or_default())?;
        pace(tx, position, ELEMENTS_PER_PAUSE).await;
    }
    store_result(tx, db, target, list, "sort").await?;
    out.count(len);
    Ok(())
}

/// The key's elements after sorting and LIMIT.
async fn ordered(
    tx: &mut Transaction<'_>,
    db: u8,
    key: &[u8],
    options: &Options<'_>,
) -> Result<Vec<Vec<u8>>, Stop> {
    let read: &[&[u8]] = match kind(tx.call(db, &[b"type", key]).await?)? {
        None => return Ok(Vec::new()),
        Some(KeyType::String | KeyType::Hash | KeyType::Stream) => return Err(Fault::WRONG_TYPE.into()),
        Some(KeyType::Set) => &[b"smembers", key],
        Some(kind) if options.keeps_order => return stored_range(tx, db, key, kind, options).await,
        Some(KeyType::List) => &[b"lrange", key, b"0", b"-1"],
        Some(KeyType::SortedSet) => &[b"zrange", key, b"0", b"-1"],
    };
    let elements = bulks(tx.call(db, read).await?)?;
    // A set has no order to keep. Redis promises scripts and STORE an alphabetical one.
    if options.keeps_order || (options.alpha && options.by.is_none()) {
        return Ok(options.select(elements, Ord::cmp).collect());
    }
    let mut budget = Budget::new(tx);
    let weights = options.by.unwrap_or(Pattern::Element).values(tx, db, &elements, &mut budget).await?;
    if options.alpha {
        let items = Vec::from_iter(weights.into_iter().zip(elements));
        return Ok(options.select(items, |a, b| a.0.cmp(&b.0)).map(|(_, element)| element).collect());
    }
    let scores = weights.into_iter().map(|weight| score(&weight.unwrap_or_default()));
    let items = scores
        .zip(elements)
        .map(|(score, element)| Ok((score?, element)))
        .collect::<Result<Vec<_>, Fault>>()?;
    Ok(options
        .select(items, |a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1)))
        .map(|(_, element)| element)
        .collect())
}

/// Unlike other commands, SORT accepts an empty string and leading spaces, and stops at a zero byte.
fn score(weight: &[u8]) -> Result<f64, Fault> {
    let text = &weight[..memchr::memchr(0, weight).unwrap_or(weight.len())];
    let score = if text.is_empty() { Ok(0.0) } else { number::float(text.trim_ascii_start()) };
    // Adding zero makes -0 equal to 0.
    score
        .ok()
        .filter(|score| !score.is_subnormal())
        .map(|score| score + 0.0)
        .ok_or_else(|| Fault::reply("ERR One or more scores can't be converted into double"))
}

/// Reads only the part of a list or sorted set that LIMIT selects.
async fn stored_range(
    tx: &mut Transaction<'_>,
    db: u8,
    key: &[u8],
    kind: KeyType,
    options: &Options<'_>,
) -> Result<Vec<Vec<u8>>, Stop> {
    let [length, range]: [&[u8]; 2] =
        if kind == KeyType::List { [b"llen", b"lrange"] } else { [b"zcard", b"zrange"] };
    let len = count(tx.call(db, &[length, key]).await?)?;
    let window = options.window(len);
    if window.is_empty() {
        return Ok(Vec::new());
    }
    let first = if options.descending { len - window.end } else { window.start };
    let [first, last] = [first, first + window.len() - 1].map(|rank| rank.to_string().into_bytes());
    let mut elements = bulks(tx.call(db, &[range, key, &first, &last]).await?)?;
    if options.descending {
        elements.reverse();
    }
    Ok(elements)
}
