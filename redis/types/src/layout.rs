//! The two tables of a Redis database, and the encoding of their rows. This is a stored format.

use twofold_proto::{
    catalog::{
        Column, Table,
        replication::Role,
        schema::{ColumnType, Schema},
    },
    error::{Error, ErrorCode},
    limits::{KEY_BYTES_MAX as ROW_KEY_BYTES_MAX, ROW_BYTES_MAX},
    wire::{Malformed, Reader, Writer},
};

use crate::fault::{Result, check_size};

/// The number of databases that clients can select.
pub const DATABASES: u8 = 16;
/// The database for the frontend's own state.
pub const INTERNAL: u8 = DATABASES;
/// Bytes of a key. A zero byte counts twice, because the keys of pages escape it.
pub const KEY_BYTES_MAX: usize = 3000;
/// Bytes of a hash field, or of a member of a set or sorted set. An inner page must be able to hold three.
pub const MEMBER_BYTES_MAX: usize = 256 << 10;
/// Bytes of a list element, of a hash field with its value, or of a string that is stored in its head row.
pub(crate) const ELEMENT_BYTES_MAX: usize = 1 << 20;
/// Bytes of a string.
pub(crate) const STRING_BYTES_MAX: u64 = 512 << 20;

/// The length of the `value` and `data` columns.
pub(crate) const DATA_BYTES_MAX: usize = ELEMENT_BYTES_MAX + 1024;
/// The terminator of the escaped key, the generation and the page number.
const PAGE_KEY_SUFFIX: usize = 2 + 8 + 8;
const _: () = assert!(KEY_BYTES_MAX + PAGE_KEY_SUFFIX <= ROW_KEY_BYTES_MAX);
const _: () = assert!(ROW_KEY_BYTES_MAX + DATA_BYTES_MAX + 8 <= ROW_BYTES_MAX);

/// The catalog name of a database's head table.
pub fn heads_name(db: u8) -> String {
    if db == INTERNAL { "redis.internal".into() } else { format!("redis.db{db}") }
}

/// The catalog name of a database's page table.
pub fn pages_name(db: u8) -> String {
    heads_name(db) + "_pages"
}

/// The database whose head table has this catalog name.
pub fn database_of(name: &str) -> Option<u8> {
    name.starts_with("redis.").then(|| (0..=INTERNAL).find(|&db| heads_name(db) == name))?
}

fn binary(name: &str, max_bytes: usize) -> Column {
    Column::new(name, ColumnType::Binary { max_bytes: max_bytes as u32 })
}

/// The definition of a database's head table.
pub fn heads_table(db: u8) -> Table {
    let columns = vec![
        binary("key", KEY_BYTES_MAX),
        Column::new("kind", ColumnType::U8),
        binary("value", ROW_BYTES_MAX),
    ];
    Table::new(heads_name(db), columns, vec![0])
}

/// The definition of a database's page table.
pub fn pages_table(db: u8) -> Table {
    let columns = vec![
        binary("key", KEY_BYTES_MAX),
        Column::new("generation", ColumnType::U64),
        Column::new("page", ColumnType::U64),
        binary("data", ROW_BYTES_MAX),
    ];
    Table { distribution_key: vec![0], ..Table::new(pages_name(db), columns, vec![0, 1, 2]) }
}

/// Checks that commands can use these tables. Commands encode rows themselves, and maintain nothing in other tables.
pub fn check_tables(db: u8, heads: &Schema, pages: &Schema) -> Result<(), Error> {
    for (schema, expected) in [(heads, heads_table(db)), (pages, pages_table(db))] {
        let shape = |column: &Column| (column.name.clone(), column.column_type, column.nullable);
        let is_intact = schema.version == 1
            && schema.next().is_none()
            && schema.columns.iter().map(shape).eq(expected.columns.iter().map(shape))
            && schema.primary_key == expected.primary_key
            && schema.distribution_key == expected.distribution_key
            && !schema.is_spread();
        let obstacle = if !is_intact {
            "its columns or keys differ from those of a Redis database"
        } else if schema.is_followed() || schema.resolved_constraints().is_some() || schema.parts().is_some()
        {
            "it has a unique index, a constraint or large values, or is fully replicated"
        } else if matches!(schema.role(), Role::Active { .. }) {
            "it is an active-active table"
        } else {
            continue;
        };
        let text = format!("Redis commands cannot use table `{}`: {obstacle}", schema.name);
        return Err(Error::new(ErrorCode::BadTable, text));
    }
    Ok(())
}

/// Checks a key against [`KEY_BYTES_MAX`]. The key of a head row is the Redis key itself.
#[inline]
pub fn check_key(key: &[u8]) -> Result<()> {
    if key.len() <= KEY_BYTES_MAX / 2 {
        return Ok(());
    }
    check_size("a key", key.len() + memchr::memchr_iter(0, key).count(), KEY_BYTES_MAX)
}

/// Appends the body of a head row whose `value` column consists of `parts`.
#[inline]
pub(crate) fn put_head_body(kind: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
    out.put(&[0, kind]);
    out.put_varint(parts.iter().map(|part| part.len() as u32).sum());
    parts.iter().for_each(|part| out.put(part));
}

/// The `kind` and `value` columns of a head row's body.
#[inline]
pub fn parse_head_body(body: &[u8]) -> Result<(u8, &[u8]), Malformed> {
    let mut reader = Reader::new(body, "head row");
    let [_nulls, kind] = reader.array()?;
    reader.varint()?;
    Ok((kind, reader.rest()))
}

/// Appends the key of a page row.
pub fn put_page_key(key: &[u8], generation: u64, page: u64, out: &mut Vec<u8>) {
    for part in key.split_inclusive(|&byte| byte == 0) {
        out.put(part);
        out.extend((part.last() == Some(&0)).then_some(0xff));
    }
    out.put(&[0, 0]);
    out.put(&generation.to_be_bytes());
    out.put(&page.to_be_bytes());
}

/// The Redis key, generation and page number in the key of a page row.
pub fn parse_page_key(bytes: &[u8]) -> Result<(Vec<u8>, u64, u64), Malformed> {
    let (escaped, suffix) = bytes.split_last_chunk::<PAGE_KEY_SUFFIX>().ok_or(Malformed("page key"))?;
    let (mut key, mut follows_zero) = (escaped.to_vec(), false);
    key.retain(|&byte| !std::mem::replace(&mut follows_zero, byte == 0));
    let mut numbers = Reader::new(&suffix[2..], "page key");
    Ok((key, u64::from_be_bytes(numbers.array()?), u64::from_be_bytes(numbers.array()?)))
}

/// Appends the body of a page row.
pub fn put_page_body(data: &[u8], out: &mut Vec<u8>) {
    out.put_u8(0);
    out.put_varint(data.len() as u32);
    out.put(data);
}

/// The size of what [`put_page_body`] appends.
#[inline]
pub fn page_body_bytes(data: &[u8]) -> usize {
    2 + data.len().max(1).ilog2() as usize / 7 + data.len()
}

/// The `data` column of a page row's body.
#[inline]
pub fn parse_page_body(body: &[u8]) -> Result<&[u8], Malformed> {
    let mut reader = Reader::new(body, "page row");
    reader.u8()?;
    reader.varint()?;
    Ok(reader.rest())
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        placement::KeyHash,
        row::{encode_row, key::distribution_hash, value::ValueRef},
    };

    use super::*;

    #[test]
    fn rows_have_the_general_encoding_and_share_a_partition() {
        let [heads, pages] = [heads_table(3), pages_table(3)].map(|table| Schema::new(table).unwrap());
        assert_eq!(check_tables(3, &heads, &pages), Ok(()));
        let (data, bytes) = ([7; 300], |bytes: &[u8]| ValueRef::from(bytes.to_vec()));
        for key in [&b""[..], b"plain", b"\0\0a\xff\0\xff\0"] {
            let (mut head, mut page_key, mut page) = (Vec::new(), Vec::new(), Vec::new());
            put_head_body(4, &[&data[..1], &data[1..]], &mut head);
            assert_eq!(
                encode_row(&heads, &[bytes(key), ValueRef::UInt(4), bytes(&data)]),
                Ok((key.to_vec(), head))
            );
            put_page_key(key, 5, 6, &mut page_key);
            put_page_body(&data, &mut page);
            assert_eq!(page_body_bytes(&data), page.len());
            assert_eq!(parse_page_key(&page_key), Ok((key.to_vec(), 5, 6)));
            assert_eq!(distribution_hash(&pages, &page_key), Ok(KeyHash::of(key)));
            let values = [bytes(key), ValueRef::UInt(5), ValueRef::UInt(6), bytes(&data)];
            assert_eq!(encode_row(&pages, &values), Ok((page_key, page)));
        }
    }
}
