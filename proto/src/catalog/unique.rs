//! Unique indexes: each has a table of its own, from the values of its columns to the primary key of the row that has them. An entry
//! is a row of that table, so it is placed, locked, replicated, logged and copied as every other row; what the table looks like
//! follows from the index, and it stands in no catalog.
//!
//! The key of an entry is the values as an ordered index has them (`crate::row::index`). A row with NULL in one of the columns has none.
//! Data nodes keep the entries, whoever writes rows: the primary of a row says which entries its operation changes
//! ([`EntryChange`]), and the transaction's coordinator has these changed before it answers.
//!
//! While an index is being built rows may lack their entries. Yet an entry is never there without its row: so whoever is refused a value
//! is so because another row has it.

use crate::{
    catalog::{
        Column, Index, Table,
        schema::{ColumnType, IndexState, Schema},
    },
    error::{Error, ErrorCode},
    ids::{PartitionId, TableId},
    limits::KEY_BYTES_MAX,
    operation::{
        LockMode, OperationKind, OperationRef,
        metadata_lock::{Binding, Intent},
        result::{Refusal, ResultCode, ResultRef},
    },
    row::{RowRef, index::encode_column, key::split_value, value::ValueRef},
    wire::{Malformed, Reader, Writer},
};

/// The column of an entry that has the primary key of the row.
pub const ROW_COLUMN: u16 = 1;
/// The most entries of one statement of [`Lookups`].
pub const LOOKUPS_AT_ONCE: usize = 64;

/// The table of a unique index's entries; `None` for other indexes.
pub fn entries_table(index: &Index) -> Option<Table> {
    let binary = ColumnType::Binary { max_bytes: KEY_BYTES_MAX as u32 };
    index.entries.map(|id| Table {
        id,
        ..Table::new(
            format!("entries of unique index number {}", index.id),
            vec![Column::new("values", binary), Column::new("row", binary)],
            vec![0],
        )
    })
}

/// Appends the key of the entry that has these values, given in the index's order; `false` if one is NULL, so that there is none.
///
/// # Errors
/// The column that does not take its value; [`ResultCode::RowTooBig`] past [`KEY_BYTES_MAX`]. What is in `out` then means nothing.
pub fn encode_entry_key<'v>(
    schema: &Schema,
    index: &Index,
    values: impl IntoIterator<Item = ValueRef<'v>>,
    out: &mut Vec<u8>,
) -> Result<bool, Refusal> {
    let start = out.len();
    for (position, (&column, value)) in index.columns.iter().zip(values).enumerate() {
        if value.is_null() {
            return Ok(false);
        }
        let definition = schema.column(column);
        let fault = Refusal::of_column(column);
        let value = definition.fit_key(value).map_err(&fault)?;
        match index.part(position).prefix.filter(|_| index.is_unique()) {
            Some(length) => encode_column(definition, &prefix(&value, length as usize), out),
            None => encode_column(definition, &value, out),
        }
        if out.len() - start > KEY_BYTES_MAX {
            return Err(fault(ResultCode::RowTooBig));
        }
    }
    Ok(true)
}

/// The sorted keys of all entries of a row with these values. Only a multi-valued index can have several: one for each element.
///
/// # Errors
/// As [`encode_entry_key`].
pub fn entry_keys(schema: &Schema, index: &Index, values: &[ValueRef<'_>]) -> Result<Vec<Vec<u8>>, Refusal> {
    let mut keys = Vec::new();
    let mut add = |values: &mut dyn Iterator<Item = ValueRef<'_>>| {
        let mut key = Vec::new();
        encode_entry_key(schema, index, values, &mut key).map(|has| keys.extend(has.then_some(key)))
    };
    let array = schema.search_index(index.id).map(|search| search.columns[0]);
    match index.columns.iter().position(|column| Some(*column) == array) {
        None => add(&mut values.iter().map(ValueRef::borrowed))?,
        Some(array) => {
            for term in crate::search::elements(values[array].as_bytes().unwrap_or_default()) {
                let element = ValueRef::Binary(term.get(1..).unwrap_or_default().into());
                let all = values.iter().enumerate();
                add(&mut all.map(|(at, value)| if at == array { &element } else { value }.borrowed()))?;
            }
        }
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

/// The first `length` characters of a text, or bytes of a binary value.
fn prefix<'v>(value: &'v ValueRef<'_>, length: usize) -> ValueRef<'v> {
    match value {
        ValueRef::Text(text) => {
            text[..text.char_indices().nth(length).map_or(text.len(), |(end, _)| end)].into()
        }
        ValueRef::Binary(bytes) => bytes[..length.min(bytes.len())].into(),
        other => other.borrowed(),
    }
}

/// The primary key in an entry of which [`ROW_COLUMN`] was read; `None` if there is no entry.
pub fn named_row(read: &ResultRef<'_>) -> Result<Option<Vec<u8>>, Malformed> {
    let value = read.before.and_then(|entry| entry.values().next()).transpose()?;
    Ok(value.and_then(|value| value.as_bytes().map(<[u8]>::to_vec)))
}

/// A statement in which the TC finds rows by their entries.
#[derive(Clone, Copy, Debug)]
pub enum Lookups<'a> {
    /// Reads rows.
    ///
    /// Its first half are reads of entries, with [`Intent::Entry`]. Its second half are copies of one read without a key, which the TC
    /// runs on each row that an entry names. The results of those rows follow the entries' without gaps, and the rest are empty.
    Rows {
        /// The number of entries.
        count: u16,
        /// Their encoded reads.
        entries: &'a [u8],
        /// The encoded read of a row.
        row: &'a [u8],
        /// Whether the reads take locks, which those of a single entry can.
        locks: bool,
    },
    /// Updates the first duplicate of a new row, or else inserts that row.
    ///
    /// It consists of pairs of a locking read and an update, followed by the insert. The first operation has [`Intent::Upsert`]. Each
    /// read is of the new row's primary key or of one of its entries. The TC runs the reads in order until one finds a row, and then
    /// gives that row's key to the update after it. The insert never waits. All results are `NotFound`, except that of the write.
    ///
    /// The updates have the hash of the first read, so that the client knows a participant.
    Upsert {
        /// The encoded operations.
        operations: &'a [u8],
        /// The participant that the client would ask for the outcome.
        partition: PartitionId,
    },
}

/// The lookups of a statement that consists of them.
#[inline]
pub fn lookups_in(count: u16, operations: &[u8]) -> Result<Option<Lookups<'_>>, Malformed> {
    let Ok(first) = OperationRef::parse(&mut Reader::new(operations, "operations")) else { return Ok(None) };
    match Binding::split(first.body).0.map(|binding| binding.intent) {
        Some(Intent::Entry) if count >= 2 => parse_rows(count, operations, first.lock).map(Some),
        Some(Intent::Upsert) => parse_upsert(count, operations).map(Some),
        _ => Ok(None),
    }
}

fn parse_rows(count: u16, operations: &[u8], lock: LockMode) -> Result<Lookups<'_>, Malformed> {
    let (mut reader, locks) = (Reader::new(operations, "operations"), lock != LockMode::None);
    let invalid = Malformed("lookups: expected reads of entries, and as many of rows");
    if !count.is_multiple_of(2) || usize::from(count / 2) > if locks { 1 } else { LOOKUPS_AT_ONCE } {
        return Err(invalid);
    }
    let mut reads = |number: u16| {
        let start = reader.rest();
        for _ in 0..number {
            let read = OperationRef::parse(&mut reader)?;
            if read.kind != OperationKind::Read || read.lock != lock {
                return Err(invalid);
            }
        }
        Ok(&start[..start.len() - reader.rest().len()])
    };
    Ok(Lookups::Rows { count: count / 2, entries: reads(count / 2)?, row: reads(1)?, locks })
}

fn parse_upsert(count: u16, operations: &[u8]) -> Result<Lookups<'_>, Malformed> {
    let mut reader = Reader::new(operations, "operations");
    let invalid = Malformed("upsert: expected pairs of a locking read and an update, and an insert");
    if count.is_multiple_of(2) || usize::from(count / 2) > LOOKUPS_AT_ONCE {
        return Err(invalid);
    }
    let pairs = (0..count / 2).flat_map(|_| [OperationKind::Read, OperationKind::Update]);
    for kind in pairs.chain([OperationKind::Insert]) {
        let operation = OperationRef::parse(&mut reader)?;
        if operation.kind != kind || operation.lock != LockMode::Exclusive {
            return Err(invalid);
        }
    }
    let operations = &operations[..operations.len() - reader.rest().len()];
    let partition = PartitionId(reader.u16()?);
    reader.finish().map(|()| Lookups::Upsert { operations, partition })
}

/// The values of an entry for people, in brackets.
pub fn entry_text(schema: &Schema, index: &Index, entry: &[u8]) -> String {
    let mut rest = entry;
    let mut texts = Vec::new();
    for &column in &index.columns {
        let column = schema.column(column);
        let value = rest.get(usize::from(column.nullable)..).ok_or(Malformed("entry"));
        match value.and_then(|value| split_value(column, value)) {
            Ok((value, behind)) => {
                texts.push(value.excerpt());
                rest = behind;
            }
            Err(malformed) => {
                texts.push(malformed.to_string());
                break;
            }
        }
    }
    format!("({})", texts.join(", "))
}

/// The values in an [`entry_text`], without the quotes of strings.
fn entry_values(text: &str) -> Vec<String> {
    let list = text.strip_prefix('(').and_then(|list| list.strip_suffix(')')).unwrap_or(text);
    let (mut values, mut value) = (Vec::new(), String::new());
    let (mut characters, mut is_quoted) = (list.chars().peekable(), false);
    while let Some(character) = characters.next() {
        match character {
            '\\' => value.push(characters.next_if(|next| matches!(next, '"' | '\\')).unwrap_or('\\')),
            '"' => is_quoted = !is_quoted,
            // A string that was cut short has no closing quote.
            ',' if (!is_quoted || value.ends_with('…')) && characters.next_if_eq(&' ').is_some() => {
                values.push(std::mem::take(&mut value));
                is_quoted = false;
            }
            other => value.push(other),
        }
    }
    values.push(value);
    values
}

/// The error for an entry that another row has.
pub fn duplicate(schema: &Schema, index: &Index, entry: &[u8]) -> Error {
    let values = entry_text(schema, index, entry);
    let text =
        format!("table `{}`, unique index `{}`: another row has {values} already", schema.name, index.name);
    Error::new(ErrorCode::DuplicateEntry, text)
}

/// The details of a [`duplicate`]. The messages of data nodes have only a code and a text, so that text is their encoding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Duplicate<'e> {
    /// The table's name in the catalog.
    pub table: &'e str,
    /// The name of the unique index.
    pub index: &'e str,
    /// An excerpt of each value, as the entry has it.
    pub values: Vec<String>,
}

impl<'e> Duplicate<'e> {
    /// Decodes an error; `None` unless [`duplicate`] has made it.
    pub fn of(error: &'e Error) -> Option<Duplicate<'e>> {
        let text = error.text.strip_prefix("table `").filter(|_| error.code == ErrorCode::DuplicateEntry)?;
        let (table, rest) = text.split_once("`, unique index `")?;
        let (index, rest) = rest.split_once("`: another row has ")?;
        Some(Duplicate { table, index, values: entry_values(rest.strip_suffix(" already")?) })
    }

    /// The details of a conflict with this entry.
    pub fn new(schema: &'e Schema, index: &'e Index, entry: &[u8]) -> Duplicate<'e> {
        Duplicate {
            table: &schema.name,
            index: &index.name,
            values: entry_values(&entry_text(schema, index, entry)),
        }
    }
}

/// An entry that comes or goes with a row, or a copy of the row ([`crate::catalog::copies`]).
///
/// ```text
/// u16 index of the operation in its statement, u32 table of the entries, u8 1 if it comes, 0 if it goes, u32 version,
/// u32 bytes, key of the entry, u32 bytes, primary key of the row; of a copy, its body
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryChange<'a> {
    /// The operation that changes the row.
    pub operation: u16,
    /// The table of the index's entries.
    pub table: TableId,
    /// Whether it comes.
    pub comes: bool,
    /// Of a copy: the version of the schema by which it is laid out. Of an entry 0.
    pub version: u32,
    /// Its key.
    pub entry: &'a [u8],
    /// The primary key of the row; of a copy, its body.
    pub row: &'a [u8],
}

impl<'a> EntryChange<'a> {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16(self.operation);
        out.put_u32(self.table.0);
        out.put_u8(self.comes.into());
        out.put_u32(self.version);
        out.put_block(self.entry);
        out.put_block(self.row);
    }

    /// Reads one.
    pub fn parse(reader: &mut Reader<'a>) -> Result<EntryChange<'a>, Malformed> {
        Ok(EntryChange {
            operation: reader.u16()?,
            table: TableId(reader.u32()?),
            comes: reader.u8()? != 0,
            version: reader.u32()?,
            entry: reader.block()?,
            row: reader.block()?,
        })
    }
}

/// Appends the [`EntryChange`]s of an operation that makes `after` of `before`, as far as indexes are built.
///
/// # Errors
/// The first column of an index whose values are too long together.
pub fn entry_changes(
    schema: &Schema,
    operation: u16,
    before: Option<&RowRef<'_>>,
    after: Option<&RowRef<'_>>,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    let Some(row) = before.or(after).map(RowRef::key) else { return Ok(()) };
    let (mut old, mut new) = (Vec::new(), Vec::new());
    for index in &schema.indexes {
        let Some(table) = index.entry_table_id().filter(|_| index.state != IndexState::Announced) else {
            continue;
        };
        if before.zip(after).is_some_and(|(before, after)| before.has_entry_of(after, &index.columns)) {
            continue;
        }
        let is_added = !matches!(index.state, IndexState::DeleteOnly | IndexState::Leaving);
        if schema.search_index(index.id).is_some() {
            let keys = |row: Option<&RowRef<'_>>| {
                let Some(row) = row else { return Ok(Vec::new()) };
                let values = index.columns.iter().map(|&column| row.get(column));
                entry_keys(schema, index, &values.collect::<Result<Vec<_>, _>>()?)
            };
            let (old, new) = (keys(before)?, keys(after)?);
            let removed =
                old.iter().filter(|entry| new.binary_search(entry).is_err()).map(|entry| (false, entry));
            let added = new.iter().filter(|entry| is_added && old.binary_search(entry).is_err());
            for (comes, entry) in removed.chain(added.map(|entry| (true, entry))) {
                EntryChange { operation, table, comes, version: 0, entry, row }.encode(out);
            }
            continue;
        }
        let key = |row: Option<&RowRef<'_>>, key: &mut Vec<u8>| -> Result<bool, Refusal> {
            key.clear();
            let Some(row) = row else { return Ok(false) };
            if !index.is_unique() {
                return Ok(crate::catalog::global_index::encode_digest(schema, index, row, key)?);
            }
            let values = index.columns.iter().map(|&column| row.get(column));
            encode_entry_key(schema, index, values.collect::<Result<Vec<_>, _>>()?, key)
        };
        let (was, is) = (key(before, &mut old)?, key(after, &mut new)?);
        if was && is && old == new {
            continue;
        }
        for (changes, comes, entry) in [(was, false, &old), (is && is_added, true, &new)] {
            if changes {
                EntryChange { operation, table, comes, version: 0, entry, row }.encode(out);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ids::IndexId, row::encode_row};

    #[test]
    fn the_values_of_an_entry_survive_its_text() {
        let (odd, long) = (r#"a, "b" \"#, "x".repeat(50));
        let texts = [odd, "", &long, "007"].map(|text| ValueRef::from(text).excerpt());
        let values = entry_values(&format!("({}, -1)", texts.join(", ")));
        assert_eq!(values, [odd, "", &format!("{}…", &long[..39]), "007", "-1"]);
    }

    #[test]
    fn the_details_of_a_duplicate_survive_its_error() {
        let schema = schema(IndexState::Public);
        let (index, entry) = (&schema.indexes[0], [1, 2, 3]);
        let error = duplicate(&schema, index, &entry);
        assert_eq!(Duplicate::of(&error), Some(Duplicate::new(&schema, index, &entry)));
        assert_eq!(Duplicate::of(&Error { code: ErrorCode::Internal, ..error }), None);
    }

    fn schema(state: IndexState) -> Schema {
        let unique = |number: u32, columns: Vec<u16>| Index {
            state,
            id: IndexId(number),
            entries: Some(TableId(number + 1)),
            ..Index::unique(format!("i{number}"), columns)
        };
        let text = ColumnType::Text { max_chars: 9 };
        let table = Table {
            id: TableId(1),
            indexes: vec![Index::new("o", vec![1]), unique(2, vec![1]), unique(4, vec![2, 1])],
            ..Table::new(
                "t",
                vec![
                    Column::new("k", ColumnType::U32),
                    Column::new("a", text).nullable(),
                    Column::new("b", ColumnType::F64),
                ],
                vec![0],
            )
        };
        Schema::new(table).unwrap()
    }

    /// What the change of a row does to the entries, as text.
    fn changes(before: Option<[ValueRef<'_>; 3]>, after: Option<[ValueRef<'_>; 3]>) -> Vec<String> {
        changes_in(IndexState::Public, before, after)
    }

    fn changes_in(
        state: IndexState,
        before: Option<[ValueRef<'_>; 3]>,
        after: Option<[ValueRef<'_>; 3]>,
    ) -> Vec<String> {
        let schema = schema(state);
        let row =
            |values: Option<[ValueRef<'_>; 3]>| values.map(|values| encode_row(&schema, &values).unwrap());
        let (before, after) = (row(before), row(after));
        let as_row = |row: &Option<(Vec<u8>, Vec<u8>)>| {
            row.clone()
                .map(|(key, body)| (key.leak(), body.leak()))
                .map(|(key, body)| RowRef::new(&schema, 1, key, body).unwrap())
        };
        let mut out = Vec::new();
        entry_changes(&schema, 7, as_row(&before).as_ref(), as_row(&after).as_ref(), &mut out).unwrap();
        let mut reader = Reader::new(&out, "changes");
        let mut texts = Vec::new();
        while !reader.is_empty() {
            let change = EntryChange::parse(&mut reader).unwrap();
            assert_eq!((change.operation, change.row), (7, &[0, 0, 0, 5][..]));
            let index = schema.indexes.iter().find(|index| index.entries == Some(change.table)).unwrap();
            let sign = if change.comes { '+' } else { '-' };
            texts.push(format!("{sign}{}{}", index.name, entry_text(&schema, index, change.entry)));
        }
        texts
    }

    #[test]
    fn entries_follow_the_row() {
        let row = |a: Option<&'static str>, b: f64| {
            Some([ValueRef::UInt(5), a.map_or(ValueRef::Null, ValueRef::from), ValueRef::Float(b)])
        };
        assert_eq!(changes(None, row(Some("x"), 1.5)), ["+i2(\"x\")", "+i4(1.5, \"x\")"]);
        assert_eq!(changes(row(Some("x\0"), -2.0), None), ["-i2(\"x\\0\")", "-i4(-2, \"x\\0\")"]);
        assert_eq!(changes(row(Some("x"), 0.0), row(Some("x"), 2.0)), ["-i4(0, \"x\")", "+i4(2, \"x\")"]);
        assert_eq!(changes(row(Some("x"), 0.0), row(Some("x"), -0.0)), [""; 0]);
        assert_eq!(changes(row(Some("x"), 0.0), row(None, 0.0)), ["-i2(\"x\")", "-i4(0, \"x\")"]);
        assert_eq!(changes(None, row(None, 0.0)), [""; 0]);
        let update = |state| changes_in(state, row(Some("x"), 0.0), row(Some("y"), 0.0));
        let all = ["-i2(\"x\")", "+i2(\"y\")", "-i4(0, \"x\")", "+i4(0, \"y\")"];
        assert_eq!(update(IndexState::Announced), [""; 0]);
        assert_eq!(update(IndexState::DeleteOnly), [all[0], all[2]]);
        assert_eq!(update(IndexState::Building { since: 1 }), all);
        assert_eq!(update(IndexState::Withdrawn), all);
        assert_eq!(update(IndexState::Leaving), [all[0], all[2]]);
    }
}
