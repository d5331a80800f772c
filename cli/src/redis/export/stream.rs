//! Writes a stream to Redis, or what has changed in it.

use std::collections::{BTreeMap, BTreeSet};

use twofold_redis::value::{
    groups::Record,
    stream::{Id, State, parse_fields},
};

use super::{
    difference::load,
    value::{Value, Writer, leaf_entries},
};
use crate::redis::{stop::Result, stream};

/// The entries of some pages, by key.
type Entries<'p> = BTreeMap<&'p [u8], &'p [u8]>;

fn entries(pages: &[Vec<u8>]) -> Result<Entries<'_>> {
    Ok(pages
        .iter()
        .map(|page| leaf_entries(page))
        .collect::<Result<Vec<_>>>()?
        .into_iter()
        .flatten()
        .collect())
}

fn add(key: &[u8], stored: &[u8], out: &mut Writer<'_>) -> Result<()> {
    out.connection.send(&stream::add(out.key, Id::from_bytes(key)?, &parse_fields(stored)?))
}

fn is_group(record: &Record<'_>) -> bool {
    matches!(record, Record::Group(..))
}

/// Writes a stream to an absent key.
pub fn copy(value: &Value<'_>, out: &mut Writer<'_>) -> Result<()> {
    value.each_entry(value.head.root, |key, stored| add(key, stored, out))?;
    if value.head.len == 0 {
        out.connection.send(&stream::create(out.key))?;
    }
    out.connection.send(&stream::set_state(out.key, State::parse(value.state)?))?;
    for wants_groups in [true, false] {
        value.each_entry(value.head.member_root, |key, content| {
            let record = Some(Record::parse(key, content)?).filter(|record| is_group(record) == wants_groups);
            record
                .and_then(|record| stream::put(out.key, &record, true))
                .map_or(Ok(()), |words| out.connection.send(&words))
        })?;
    }
    Ok(())
}

/// The changed pages of the main tree and of the second tree, with their roots.
fn load_trees(value: &Value<'_>, changed: &[u64]) -> Result<Option<[Vec<Vec<u8>>; 2]>> {
    let second: BTreeSet<u64> =
        value.leaves_under(value.head.member_root)?.iter().map(|leaf| leaf.page).collect();
    let (groups, others): (Vec<u64>, Vec<u64>) = changed.iter().partition(|number| second.contains(number));
    Ok(load(value, value.head.root, &others)?
        .zip(load(value, value.head.member_root, &groups)?)
        .map(Into::into))
}

/// Changes a stream from `old` to `new`, which have the same generation.
pub fn update(old: &Value<'_>, new: &Value<'_>, changed: &[u64], out: &mut Writer<'_>) -> Result<()> {
    let (Some(before), Some(after)) = (load_trees(old, changed)?, load_trees(new, changed)?) else {
        return new.copy(out);
    };
    let (old_entries, new_entries) = (entries(&before[0])?, entries(&after[0])?);
    let added: Vec<_> =
        new_entries.iter().filter(|(id, stored)| old_entries.get(*id) != Some(stored)).collect();
    // XSETID has lowered the last ID in between.
    if added.first().is_some_and(|(id, _)| {
        State::parse(old.state).is_ok_and(|state| **id <= &state.last_id.to_bytes()[..])
    }) {
        return new.copy(out);
    }
    added.into_iter().try_for_each(|(id, stored)| add(id, stored, out))?;
    update_groups(&entries(&before[1])?, &entries(&after[1])?, out)?;

    // Unlike XDEL, trimming leaves the highest deleted ID as it is.
    let state = State::parse(new.state)?;
    let removed =
        old_entries.keys().filter(|id| !new_entries.contains_key(*id)).map(|id| Ok(Id::from_bytes(id)?));
    let (deleted, trimmed): (Vec<Id>, Vec<Id>) =
        removed.collect::<Result<Vec<_>>>()?.into_iter().partition(|id| *id <= state.max_deleted);
    out.send_all("XDEL", &deleted.iter().map(|id| id.to_string().into()).collect::<Vec<_>>())?;
    if !trimmed.is_empty() {
        out.send("XTRIM", &[b"MAXLEN", new.head.len.to_string().as_bytes()])?;
    }
    out.connection.send(&stream::set_state(out.key, state))
}

fn update_groups(before: &Entries<'_>, after: &Entries<'_>, out: &mut Writer<'_>) -> Result<()> {
    let (mut put, mut removed) = (Vec::new(), Vec::new());
    for (key, content) in after.iter().filter(|(key, content)| before.get(*key) != Some(content)) {
        put.push((Record::parse(key, content)?, !before.contains_key(key)));
    }
    for (key, content) in before.iter().filter(|(key, _)| !after.contains_key(*key)) {
        removed.push(Record::parse(key, content)?);
    }
    put.sort_by_key(|(record, _)| !is_group(record));
    removed.sort_by_key(is_group);
    // Entries are claimed before their former owner is removed with those that it still has.
    let puts = put.iter().filter_map(|(record, is_new)| stream::put(out.key, record, *is_new));
    let commands: Vec<_> =
        puts.chain(removed.iter().filter_map(|record| stream::remove(out.key, record))).collect();
    commands.iter().try_for_each(|words| out.connection.send(words))
}
