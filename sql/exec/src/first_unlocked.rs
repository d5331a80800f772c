//! SKIP LOCKED under a LIMIT, in an order that no index provides. The rows are sorted without locks, and then locked in that order
//! until the consumer has enough.

use std::collections::BTreeSet;

use twofold_expr::{batch::Batch, error::SqlError, expression::tree::Expr, types::SqlType, value::Datum};
use twofold_proto::{
    catalog::schema::ColumnType,
    message::WhenLocked,
    operation::LockMode,
    row::{key::encode_key, value::ValueRef},
};
use twofold_sql_bind::{
    rewrite::conditions::integer,
    tree::{BoundTable, Order},
};
use twofold_sql_plan::{
    Wish,
    operators::{Bounds, Node, Plan, Scan, Sort},
};

use super::{
    Demand, Env, Flow, Halt, Sink,
    lookup::KeySet,
    open,
    read::{KEY_OVERHEAD, KEYS_AT_ONCE, Reader, decode, may_pass, union_of},
    rows::first_rows,
    spill::Spool,
};

/// The first pass sorts enough rows for this many transactions with the same LIMIT.
const RIVALS: u64 = 32;
/// The least rows of the first pass.
const SORTED_ROWS_MIN: u64 = 128;
/// Each further pass sorts this many times more rows.
const GROWTH: u64 = 8;
/// After this many requests in a row have found no free row, each asks for as many keys as the first did. A scan that lacks only a
/// few rows would otherwise trail its rivals through the whole table.
const MISSES_MAX: u32 = 8;

/// Runs a scan in this order, whose columns are positions in [`Scan::read`].
pub(super) async fn run<'e>(
    mut reader: Reader<'e>,
    order: Vec<Order>,
    sets: Vec<KeySet>,
    env: &mut Env<'e>,
    sink: &mut dyn Sink<'e>,
) -> Flow {
    let Scan { table, read, conditions, .. } = reader.scan;
    let (mut ordering, mut tested) = (Vec::new(), Vec::new());
    order.iter().for_each(|key| key.expr.each_column(&mut |at| ordering.push(read[at])));
    conditions.iter().for_each(|condition| condition.each_column(&mut |at| tested.push(read[at])));
    let joined = sets.iter().flat_map(|set| &set.parts).filter_map(|part| reader.scan.column(part.id));
    tested.extend(joined.map(|column| column as u16));
    let returned = union_of(&[&ordering, &table.schema.primary_key]);
    let columns = union_of(&[&returned, &tested]);
    let position = |columns: &[u16], column: &u16| columns.partition_point(|other| other < column);

    let (mut tried, mut memory) = (BTreeSet::new(), env.context.keep());
    let (mut count, mut most) =
        (reader.rows.unwrap_or(1).saturating_mul(RIVALS).max(SORTED_ROWS_MIN), KEYS_AT_ONCE);
    let (first_request, mut misses) = (reader.request_rows(most), 0);
    loop {
        let plan = sorting_plan(reader.scan, &order, [&columns, &returned], count);
        let sorted = sort_latest(&plan, count, &sets, env).await?;
        for block in &sorted.blocks {
            let (block, mut keys, mut seen) = (block.read().await?, Vec::new(), Vec::new());
            for row in block.rows() {
                let key = key_of(table, |column| &row[position(&returned, column)])?;
                if !tried.contains(&key) {
                    keys.push(key);
                    seen.push(row);
                }
            }
            let (mut done, mark, mut unused) = (0, env.lock_mark(), Vec::new());
            while done < keys.len() {
                let needed = reader.request_rows(most);
                let surplus_mark =
                    env.backend.next_request().filter(|_| misses >= MISSES_MAX && env.has_locking_scans());
                let length = if surplus_mark.is_some() { first_request.max(needed) } else { needed };
                let wanted = &keys[done..keys.len().min(done + length)];
                let results = reader.read_some(wanted, read, &mut most, env).await?;
                let (mut batch, end) = (reader.new_batch(results.len()), done + results.len());
                for ((key, seen), result) in keys[done..].iter().zip(&seen[done..]).zip(results.iter()) {
                    if batch.len() == needed {
                        break;
                    }
                    done += 1;
                    let exists = decode(table, [read, read], result?, reader.key_value(key), &mut batch)?;
                    let has_moved = |column: &u16| {
                        batch.row(batch.len() - 1)[position(read, column)]
                            != seen[position(&returned, column)]
                    };
                    if exists
                        && (ordering.iter().any(has_moved)
                            || !may_pass(conditions, &[], batch.row(batch.len() - 1), &env.context))
                    {
                        unused.push(key.clone());
                        batch.truncate(batch.len() - 1);
                    } else if tried.insert(key.clone()) {
                        memory.more(key.len() + KEY_OVERHEAD)?;
                    } else if exists {
                        // The unlocked scan has met the row twice, as it moved in an index.
                        batch.truncate(batch.len() - 1);
                    }
                }
                let surplus: Vec<_> =
                    keys[done..end].iter().filter(|key| !tried.contains(*key)).cloned().collect();
                env.release(&table.schema, &surplus, surplus_mark).await?;
                misses = if batch.is_empty() { misses + 1 } else { 0 };
                // Releasing after each batch would keep the scan from catching up with its rivals.
                if !batch.is_empty() || done == keys.len() || unused.len() >= KEYS_AT_ONCE {
                    unused.retain(|key| !tried.contains(key));
                    env.release(&table.schema, &std::mem::take(&mut unused), mark).await?;
                }
                reader.emit(batch, false, env, sink).await?;
                env.pause().await?;
            }
        }
        if sorted.rows < count {
            return Ok(());
        }
        count = count.saturating_mul(GROWTH);
    }
}

/// A plan that sorts the scan's rows without locking them. It reads `columns` of the table, and its rows have `returned`.
fn sorting_plan(scan: &Scan, order: &[Order], [columns, returned]: [&[u16]; 2], count: u64) -> Plan {
    let position = |list: &[u16], column: u16| list.partition_point(|other| *other < column);
    let moved = |expr: &Expr, list: &[u16]| {
        expr.with_columns(&|at, sql_type| Expr::Column(position(list, scan.read[at]), sql_type))
    };
    let unlocked = Scan {
        lock: LockMode::None,
        when_locked: WhenLocked::Wait,
        wish: Wish::default(),
        preconditions: Vec::new(),
        read: columns.to_vec(),
        conditions: scan.conditions.iter().map(|condition| moved(condition, columns)).collect(),
        output: returned.iter().map(|column| position(columns, *column)).collect(),
        ..scan.clone()
    };
    let given =
        order.iter().map(|key| Order { expr: moved(&key.expr, returned), descending: key.descending });
    let by_key = scan.table.schema.primary_key.iter().map(|&column| Order {
        expr: Expr::Column(position(returned, column), scan.table.sql_type(column.into())),
        descending: false,
    });
    let ids: Vec<_> = returned.iter().map(|column| scan.first + usize::from(*column)).collect();
    let sort = Sort {
        input: Plan { columns: ids.clone(), ..Node::Scan(Box::new(unlocked)).into() },
        order: given.chain(by_key).collect(),
        bounds: Bounds { limit: Some(integer(count.min(i64::MAX as u64) as usize)), offset: None },
        requested: false,
    };
    Plan { columns: ids, ..Node::Sort(Box::new(sort)).into() }
}

/// The first rows of that plan, from the latest rows at any isolation level. Its warnings are dropped.
async fn sort_latest(plan: &Plan, count: u64, sets: &[KeySet], env: &mut Env<'_>) -> Result<Spool, Halt> {
    let mut inner = Env {
        short_range: Default::default(),
        known_index: None,
        context: env.context.within(env.context.given.clone())?,
        backend: &mut *env.backend,
        previous: env.previous.clone(),
        subqueries: env.subqueries,
        trace: None,
        footprint: env.footprint,
        requires_key: false,
        is_update: false,
        write_wait: Default::default(),
        attempt: None,
        range_write: None,
        is_interactive: false,
        reads_latest: true,
        snapshot: None,
    };
    let mut spool = Spool::new(&inner);
    let rows = open(plan, &mut inner, Demand { keys: sets.to_vec(), ..Demand::default() }).await?;
    first_rows(rows, 0, count)
        .each(&mut inner, async |env, batch: Batch| Ok(spool.push(env, batch).await?))
        .await?;
    Ok(spool)
}

/// The primary key of a row, given the values of its columns.
pub(super) fn key_of<'r>(table: &BoundTable, value: impl Fn(&u16) -> &'r Datum) -> Result<Vec<u8>, SqlError> {
    let stored = |column: &u16| {
        let at = usize::from(*column);
        match (value(column), table.schema.columns[at].column_type, table.sql_type(at)) {
            (datum, column_type, SqlType::Decimal { scale, .. }) => {
                datum.to_stored_decimal(column_type, scale).unwrap_or(ValueRef::Null)
            }
            (datum, ColumnType::Bool, _) => ValueRef::Bool(datum.to_i128() != Some(0)),
            (Datum::Int(number) | Datum::DateTime(number) | Datum::Time(number), ..) => {
                ValueRef::Int(*number)
            }
            (Datum::Date(days), ..) => ValueRef::Int((*days).into()),
            (Datum::UInt(number), ..) => ValueRef::UInt(*number),
            (Datum::Double(number), ..) => ValueRef::Float(*number),
            (Datum::Text(text) | Datum::Json(text, _), ..) => text.clone().into(),
            (Datum::Binary(bytes), ..) => bytes.clone().into(),
            (Datum::Null | Datum::Decimal(_) | Datum::Wide(_), ..) => ValueRef::Null,
        }
    };
    let (values, mut key) = (table.schema.primary_key.iter().map(stored).collect::<Vec<_>>(), Vec::new());
    encode_key(&table.schema, &values, &mut key).map_err(|refusal| refusal.error(&table.schema, None))?;
    Ok(key)
}
