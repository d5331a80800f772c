//! Finishes a query from one reply of an ordered scan, whose rows stay in the reply's bytes.
//!
//! The operators are opened as usual, so the access path, the locks and the snapshot are those of the general path. If the scan's
//! first reply has all rows that the query needs, the scan passes none on. DISTINCT, ORDER BY and LIMIT are then applied to the
//! rows' numbers, and the result is written from the reply.

use twofold_cluster_client::request::Results;
use twofold_expr::{
    batch::Batch,
    expression::{Context, tree::Expr},
    key::Fold,
    sort::{SortKey, compare_rows},
    value::Datum,
};
use twofold_proto::{
    error::Error,
    row::{
        collation::{Collation, bytes_prefix},
        value::{RawValue, ValueRef},
    },
};
use twofold_sql_bind::{rewrite::conditions::column, tree::BoundTable};
use twofold_sql_plan::operators::{Node, Plan};

use crate::{
    Client, Env, Flow,
    backend::Backend,
    read::Reader,
    rows::window_of,
    scan::may_read_parts,
    sort::RUN_ROWS,
    stored_row::{Sent, StoredRows},
};

/// Whether a query's result comes from one reply.
#[derive(Default)]
pub(crate) enum Shortcut<'e> {
    #[default]
    None,
    /// The rows of this plan go to the client as they are.
    Possible(&'e Plan),
    Taken(Box<ShortRange<'e>>),
}

/// A reply, and the work that the operators above its scan would do.
pub(crate) struct ShortRange<'e> {
    table: &'e BoundTable,
    /// The columns that the reply has.
    columns: Vec<u16>,
    reply: Results,
    stages: Vec<Stage>,
    /// The result's columns, by positions among those.
    output: Vec<usize>,
}

enum Stage {
    /// Keeps the first row of each key, in the order of the rows.
    Distinct(Vec<Key>),
    /// A stable sort. If `is_distinct`, it also keeps only the first row of each key.
    Sort { keys: Vec<Key>, is_distinct: bool },
    /// Keeps the rows after the first `skip`, up to the one with the number `last`.
    Limit { skip: usize, last: usize },
}

#[derive(Clone, Copy)]
struct Key {
    /// The position in [`ShortRange::columns`].
    at: usize,
    collation: Collation,
    descending: bool,
}

impl<'e> Env<'e> {
    /// Takes the first reply of a scan whose rows all pass its filter, if the query can be finished from it.
    pub(crate) fn take_short_range(
        &mut self,
        reader: &Reader<'e>,
        columns: &[u16],
        reply: &mut Results,
        is_finished: bool,
    ) -> bool {
        let Shortcut::Possible(root) = std::mem::take(&mut self.short_range) else { return false };
        let (mut stages, table) = (Vec::new(), &reader.scan.table);
        let Some(output) = add_stages(root, (reader, Sent { table, columns }), &self.context, &mut stages)
        else {
            return false;
        };
        // A row with a large value is read again, and may be gone by then.
        let reaches = |last| last <= reply.len() && !may_read_parts(reader.scan);
        let suffices = is_finished || matches!(stages[..], [Stage::Limit { last, .. }, ..] if reaches(last));
        if !suffices || reply.len() > RUN_ROWS {
            return false;
        }
        let (reply, columns) = (std::mem::take(reply), columns.to_vec());
        self.short_range = Shortcut::Taken(Box::new(ShortRange { table, columns, reply, stages, output }));
        true
    }
}

/// Appends the stages from the reader's scan up to `plan`, and returns the positions of the plan's columns in the reply.
/// Fails if the plan has another source, or computes anything.
fn add_stages(
    plan: &Plan,
    source @ (reader, sent): (&Reader<'_>, Sent<'_>),
    context: &Context<'_>,
    stages: &mut Vec<Stage>,
) -> Option<Vec<usize>> {
    match &plan.node {
        Node::Scan(scan) => {
            (std::ptr::eq(&**scan, reader.scan) && !scan.returns_key()).then(|| sent.positions(scan))
        }
        Node::Project { input, exprs } => {
            let columns = add_stages(input, source, context, stages)?;
            exprs.iter().map(|(_, expr)| Some(columns[column(expr)?])).collect()
        }
        Node::Limit { input, bounds } => {
            let columns = add_stages(input, source, context, stages)?;
            let (skip, last) = window_of(bounds, context).ok()?;
            let count = |rows: u64| usize::try_from(rows).unwrap_or(usize::MAX);
            stages.push(Stage::Limit { skip: count(skip), last: last.map_or(usize::MAX, count) });
            Some(columns)
        }
        Node::Distinct { input, keys } => {
            let columns = add_stages(input, source, context, stages)?;
            let key = |(key, fold): &(Expr, Fold)| match (key, *fold) {
                (expr, Fold::None) => Key::of((expr, Collation::Binary), false, &columns),
                (expr, Fold::Text(collation)) => Key::of((expr, collation), false, &columns),
                (_, Fold::Json) => None,
            };
            stages.push(Stage::Distinct(keys.iter().map(key).collect::<Option<_>>()?));
            Some(columns)
        }
        Node::Sort(sort) => {
            let columns = add_stages(&sort.input, source, context, stages)?;
            if sort.requested && reader.sorted && stages.is_empty() {
                return Some(columns);
            }
            let keys =
                sort.order.iter().map(|key| Key::of(key.expr.split_sort_key(), key.descending, &columns));
            let keys: Vec<Key> = keys.collect::<Option<_>>()?;
            let is_alike = |others: &[Key]| keys.iter().map(Key::value).eq(others.iter().map(Key::value));
            let is_distinct =
                stages.pop_if(|last| matches!(last, Stage::Distinct(others) if is_alike(others))).is_some();
            stages.push(Stage::Sort { keys, is_distinct });
            Some(columns)
        }
        _ => None,
    }
}

impl Key {
    fn of((expr, collation): (&Expr, Collation), descending: bool, columns: &[usize]) -> Option<Key> {
        Some(Key { at: columns[column(expr)?], collation, descending })
    }

    fn value(&self) -> (usize, Collation) {
        (self.at, self.collation)
    }

    /// A number that orders the values of the key's column, unless it is the same for both.
    #[inline]
    fn prefix(&self, value: RawValue<'_>, scratch: &mut Vec<u8>) -> Result<u64, Error> {
        let ascending = match value {
            RawValue::Text(text) if let Some(prefix) = self.collation.quick_prefix(text) => prefix,
            other => match other.validate()? {
                ValueRef::Int(value) => value as u64 ^ 1 << 63,
                ValueRef::UInt(value) => value,
                ValueRef::Text(text) => self.collation.sort_key_prefix(&text, scratch),
                // A long DECIMAL is stored as bytes that have its order.
                ValueRef::Binary(bytes) => bytes_prefix(&bytes),
                ValueRef::Null | ValueRef::Bool(_) | ValueRef::Float(_) => 0,
            },
        };
        Ok(if self.descending { !ascending } else { ascending })
    }
}

impl ShortRange<'_> {
    /// Writes the result.
    pub async fn write(self: Box<Self>, backend: &mut dyn Backend, client: Client<'_>) -> Flow {
        let rows = StoredRows::new(Sent { table: self.table, columns: &self.columns }, &self.reply)?;
        let mut chosen: Vec<usize> = (0..rows.len()).collect();
        for stage in &self.stages {
            let places = match stage {
                Stage::Distinct(keys) => {
                    let mut firsts = sort(&rows, &chosen, keys, true)?;
                    firsts.sort_unstable();
                    firsts
                }
                Stage::Sort { keys, is_distinct } => sort(&rows, &chosen, keys, *is_distinct)?,
                Stage::Limit { skip, last } => {
                    backend.note_skipped(chosen.len().min(*skip) as u64);
                    (*skip..chosen.len().min(*last)).collect()
                }
            };
            chosen = places.into_iter().map(|place| chosen[place]).collect();
        }
        client.write_stored(&rows, chosen.into_iter(), &self.output).await
    }
}

/// The positions in `chosen` in a stable order by `keys`; if `is_distinct`, only the first of each key. Whole sort keys are built
/// only for rows whose first keys have equal prefixes.
fn sort(
    rows: &StoredRows<'_>,
    chosen: &[usize],
    keys: &[Key],
    is_distinct: bool,
) -> Result<Vec<usize>, Error> {
    let (mut scratch, mut entries) = (Vec::new(), Vec::with_capacity(chosen.len()));
    for (place, row) in chosen.iter().enumerate() {
        let prefix = keys.first().map(|key| key.prefix(rows.value(*row, key.at), &mut scratch));
        entries.push((prefix.transpose()?.unwrap_or(0), place));
    }
    entries.sort_by_key(|(prefix, _)| *prefix);
    let order = Vec::from_iter(
        keys.iter().zip(0..).map(|(key, column)| SortKey { column, descending: key.descending }),
    );
    let mut places = Vec::with_capacity(entries.len());
    for run in entries.chunk_by(|a, b| a.0 == b.0) {
        if let [(_, place)] = run {
            places.push(*place);
            continue;
        }
        let mut whole = Batch::with_capacity(keys.len(), run.len());
        for (_, place) in run {
            whole.try_push(keys.iter().map(|key| match rows.value(chosen[*place], key.at).validate()? {
                ValueRef::Text(text) => Ok(Datum::Binary(key.collation.sort_key(&text))),
                _ => rows.datum(chosen[*place], key.at),
            }))?;
        }
        let compare = |a: &usize, b: &usize| compare_rows(whole.row(*a), whole.row(*b), &order);
        let mut tied: Vec<usize> = (0..run.len()).collect();
        tied.sort_by(compare);
        if is_distinct {
            tied.dedup_by(|later, first| compare(first, later).is_eq());
        }
        places.extend(tied.into_iter().map(|index| run[index].1));
    }
    Ok(places)
}
