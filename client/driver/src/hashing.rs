//! Hashes the keys of a request together, which is several times faster than one by one.

use std::{ops::Range, sync::LazyLock};

use twofold_proto::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
    },
    operation::{LockMode, OPERATION_HEADER, Operation, OperationKind},
    placement::KeyHash,
};

/// The hash in an encoded operation. Only the length of the body follows it in the header.
const HASH: Range<usize> = {
    let end = OPERATION_HEADER - size_of::<u32>();
    end - size_of::<KeyHash>()..end
};

/// Every constructor of an [`Operation`] hashes its key, so those without a hash are copies of this one.
static BLANK: LazyLock<Operation> = LazyLock::new(|| {
    let table = Table::new("blank", vec![Column::new("id", ColumnType::U8)], vec![0]);
    let schema = Schema::new(table).expect("the table is valid");
    Operation::new(OperationKind::Read, &schema, Vec::new()).expect("a whole key is hashed unchecked")
});

/// Whether the hash of a table's operations is [`KeyHash::of`] their keys.
#[inline]
pub fn is_batched(schema: &Schema) -> bool {
    !schema.groups_rows() && !schema.is_spread()
}

/// Like [`Operation::new`], but the hash is left to [`Unhashed`].
pub fn unhashed(kind: OperationKind, schema: &Schema, key: Vec<u8>) -> Operation {
    let mut operation = BLANK.clone();
    operation.kind = kind;
    operation.lock = if kind == OperationKind::Read { LockMode::None } else { LockMode::Exclusive };
    operation.table = schema.id;
    operation.schema_version = schema.version;
    operation.key = key;
    if kind == OperationKind::Update {
        operation.keep_existing();
    }
    operation
}

/// The keys of the encoded operations that lack their hash, as positions in the request's bytes.
pub struct Unhashed(Vec<Range<usize>>);

impl Unhashed {
    /// For a request with this many operations.
    pub fn with_capacity(operations: usize) -> Unhashed {
        Unhashed(Vec::with_capacity(operations))
    }

    /// Records an operation with this key that is encoded at `start`.
    #[inline]
    pub fn push(&mut self, start: usize, key: &[u8]) {
        let start = start + OPERATION_HEADER;
        self.0.push(start..start + key.len());
    }

    /// Writes the missing hashes.
    pub fn complete(self, request: &mut [u8]) {
        let keys: Vec<&[u8]> = self.0.iter().map(|key| &request[key.clone()]).collect();
        let mut hashes = Vec::with_capacity(keys.len());
        KeyHash::of_each(&keys, &mut hashes);
        for (key, hash) in self.0.iter().zip(hashes) {
            request[key.start - OPERATION_HEADER..][HASH].copy_from_slice(&hash.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use twofold_proto::{catalog::Column, ids::TableId, row::value::ValueRef};

    use super::*;
    use crate::assemble::{self, Assembled, Assembly};

    #[test]
    fn a_request_is_the_same_as_with_keys_hashed_one_by_one() {
        let spread = Column { is_spread: true, ..Column::new("a", ColumnType::U32) };
        let plain = Column::new("a", ColumnType::U32);
        let text = Column::new("b", ColumnType::Text { max_chars: 100 });
        let keys = [
            (&plain, vec![0, 1], vec![0, 1]),
            (&plain, vec![0, 1], vec![0]),
            (&plain, vec![0, 1], vec![1]),
            (&spread, vec![0], vec![0]),
        ];
        let schemas = keys.map(|(first, primary_key, distribution_key)| {
            let table = Table::new("t", vec![first.clone(), text.clone()], primary_key);
            Arc::new(Schema::new(Table { id: TableId(7), distribution_key, ..table }).unwrap())
        });
        assert_eq!(schemas.each_ref().map(|schema| is_batched(schema)), [true, false, false, false]);
        let kinds = [OperationKind::Read, OperationKind::Update, OperationKind::Delete];
        for count in [1, 7, 64, 300] {
            let [together, singly] = [Assembly::unhashed, Assembly::new].map(|new| {
                let assembly = |number: usize| {
                    let schema = &schemas[number % schemas.len()];
                    let text = "x".repeat(number / 4);
                    let values = [ValueRef::UInt(number as u64), text.as_str().into()];
                    let key = assemble::key(schema, &values[..schema.primary_key.len()])?;
                    new(kinds[number % kinds.len()], schema, key)
                };
                Assembled::new((0..count).map(assembly)).unwrap().operations.bytes
            });
            assert_eq!(together, singly, "{count} operations");
        }
    }
}
