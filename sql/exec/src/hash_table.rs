//! The build side of a hash join.

use std::rc::Rc;

use twofold_expr::{
    batch::Batch,
    budget::Kept,
    error::SqlError,
    expression::{Context, tree::Expr},
    key::KeyTable,
    value::Datum,
};
use twofold_sql_plan::operators::JoinKey;

use super::{
    Env,
    band::BandIndex,
    lookup::{KeyPart, KeySet},
    rows::evaluate_into,
    spill::{check_growth, reserve},
};

/// Marks the end of a chain.
const END: u32 = u32::MAX;

/// Rows by their keys.
pub(super) struct HashTable {
    pub rows: Batch,
    keys: KeyTable,
    /// By key: its first and its last row.
    chains: Vec<(u32, u32)>,
    /// By row: the next row with the same key.
    next: Vec<u32>,
    /// The rows whose key has no NULL.
    pub matchable: usize,
    /// Replaces the keys in a join that has none. It is set once all rows are added.
    pub band: Option<BandIndex>,
    row_bytes: usize,
    memory: Kept,
}

/// The key of a row, borrowed from it if possible; `None` if it has a NULL, which equals nothing.
#[inline]
pub(super) fn key_of<'a>(
    exprs: &[Expr],
    row: &'a [Datum],
    context: &Context<'_>,
    buffer: &'a mut Vec<Datum>,
) -> Result<Option<&'a [Datum]>, SqlError> {
    let key = match exprs {
        [Expr::Column(index, _)] => std::slice::from_ref(&row[*index]),
        _ => {
            buffer.clear();
            evaluate_into(exprs, row, context, buffer)?;
            buffer
        }
    };
    Ok(Some(key).filter(|key| !key.iter().any(Datum::is_null)))
}

impl HashTable {
    pub fn new(env: &Env<'_>, width: usize, key_width: usize) -> HashTable {
        let (rows, keys, memory) = (Batch::new(width), KeyTable::new(key_width), env.context.keep());
        HashTable {
            rows,
            keys,
            chains: Vec::new(),
            next: Vec::new(),
            matchable: 0,
            band: None,
            row_bytes: 0,
            memory,
        }
    }

    /// Adds rows. Returns false if the table has outgrown the statement's memory.
    pub fn add(&mut self, batch: Batch, exprs: &[Expr], context: &Context<'_>) -> Result<bool, SqlError> {
        let mut buffer = Vec::new();
        for row in batch.rows() {
            let index = self.next.len() as u32;
            self.next.push(END);
            let Some(key) = key_of(exprs, row, context, &mut buffer)? else { continue };
            self.matchable += 1;
            check_growth(&mut self.memory, self.keys.bytes())?;
            match self.keys.insert(key) {
                (_, true) => self.chains.push((index, index)),
                (number, false) => {
                    self.next[std::mem::replace(&mut self.chains[number].1, index) as usize] = index
                }
            }
        }
        self.row_bytes += batch.bytes();
        self.rows.append(batch);
        let links = size_of_val(&self.chains[..]) + size_of_val(&self.next[..]);
        let bytes = self.row_bytes + self.keys.bytes() + links;
        let is_small = self.rows.len() <= super::BATCH_ROWS && bytes <= 2 * super::BATCH_BYTES;
        Ok((reserve(&mut self.memory, bytes) || is_small) && self.rows.len() < (END / 2) as usize)
    }

    /// The numbers of the rows that may match a row of the other input, which has this key.
    #[inline]
    pub fn matches<'a>(
        &'a self,
        key: Option<&[Datum]>,
        other: &[Datum],
        context: &Context<'_>,
    ) -> impl Iterator<Item = usize> + use<'a> {
        let mut in_band =
            self.band.as_ref().map(|band| Box::new(band.candidates(&self.rows, other, context)));
        let mut row = key.and_then(|key| self.keys.find(key)).map_or(END, |number| self.chains[number].0);
        std::iter::from_fn(move || match &mut in_band {
            Some(rows) => rows.next(),
            None if row == END => None,
            None => {
                let current = row as usize;
                row = self.next[current];
                Some(current)
            }
        })
    }

    pub fn distinct_keys(&self) -> usize {
        self.chains.len()
    }

    /// Its keys, as a restriction of the other input. `side` is the input whose rows it holds.
    pub fn key_set(&self, keys: &[JoinKey], side: usize, context: &Context<'_>) -> Result<KeySet, SqlError> {
        let mut set = estimated_keys(keys, side, self.chains.len() as f64);
        let exprs = keys.iter().filter(|key| key.ids[1 - side].is_some()).map(|key| &key.sides[side]);
        let (mut values, mut buffer) = (Batch::with_capacity(set.parts.len(), self.chains.len()), Vec::new());
        // The warnings of these expressions were reported when the rows were added.
        let earlier = context.warnings.take();
        for (first, _) in &self.chains {
            evaluate_into(exprs.clone(), self.rows.row(*first as usize), context, &mut buffer)?;
            values.push(buffer.drain(..));
        }
        context.warnings.replace(earlier);
        set.values = Rc::new(values);
        Ok(set)
    }
}

/// A key set without values, of the kind that a hash table of this side's rows would give.
pub(super) fn estimated_keys(keys: &[JoinKey], side: usize, count: f64) -> KeySet {
    let columns = keys.iter().filter_map(|key| Some((key.ids[1 - side]?, key.collation)));
    let parts: Vec<KeyPart> =
        columns.enumerate().map(|(position, (id, collation))| KeyPart { id, collation, position }).collect();
    KeySet { values: Rc::new(Batch::new(parts.len())), parts, count }
}
