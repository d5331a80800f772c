//! Moves a join into the program of its left input's scan, so that it runs on the data nodes.

use twofold_expr::{
    batch::Batch,
    expression::{Binary, tree::Expr},
    program::{self, tree::Inner},
};
use twofold_sql_plan::operators::{Join, JoinKey, JoinKind, JoinPushdown, Node, Plan, Scan};

use super::{
    Demand, Env, Halt, Opened, finished, hash_table::HashTable, pipeline::inline, scan::for_workers,
    trace::AccessReport,
};

/// The memory of the rows that are sent to the workers. Their encoding is several times smaller.
const BROADCAST_BYTES_MAX: usize = 2 << 20;

/// The inner side of a join on the workers.
struct Partners {
    inner: Inner,
    /// The positions of the join's keys that identify a partner.
    keys: Vec<usize>,
    /// The right input's columns, and its conditions, as expressions of the joined row.
    values: Vec<Expr>,
    conditions: Vec<Expr>,
    width: usize,
}

/// Returns false, and leaves `left` as it is, if the join has to run on the API node.
pub(super) async fn push_down<'e>(
    plan: &'e Plan,
    join: &'e Join,
    left: &mut Opened<'e>,
    env: &mut Env<'e>,
) -> Result<bool, Halt> {
    let right = &join.inputs[1];
    let (Some(pushdown), Some(pipeline), Node::Scan(scan)) = (&join.pushdown, left.pipeline(), &right.node)
    else {
        return Ok(false);
    };
    let kind = match join.kind {
        JoinKind::Inner => program::JoinKind::Inner,
        JoinKind::Left => program::JoinKind::Left,
        JoinKind::Semi => program::JoinKind::Semi,
        JoinKind::Anti => program::JoinKind::Anti,
        _ => return Ok(false),
    };
    let partners = match pushdown {
        JoinPushdown::Colocated { index, keys } => Some(colocated(scan, *index, keys, pipeline.width, env)),
        JoinPushdown::Broadcast => broadcast(join, scan, pipeline.width, env).await?,
    };
    let Some(Partners { inner, keys, values, conditions: mut on, width }) = partners else {
        return Ok(false);
    };
    let (context, is_broadcast) = (&env.context, *pushdown == JoinPushdown::Broadcast);
    let left_key = |key: &JoinKey| pipeline.inline(&key.sides[0], context);
    for (_, key) in join.keys.iter().enumerate().filter(|(position, _)| !keys.contains(position)) {
        let equality = Expr::binary(Binary::Equal, left_key(key), inline(&key.sides[1], &values, context));
        on.push(equality.collated_by(Some(key.collation)));
    }
    let key =
        |key: &JoinKey| if is_broadcast { left_key(key).sort_key_by(key.collation) } else { left_key(key) };
    let keys = keys.iter().map(|position| key(&join.keys[*position])).collect();
    let all = [&pipeline.values[..], &values].concat();
    on.extend(join.on.iter().map(|condition| for_workers(&inline(condition, &all, context), context)));
    let output: Vec<Expr> = join.output.iter().map(|position| all[*position].clone()).collect();
    let is_accepted = pipeline.extend(|program| {
        program.joins.push(program::tree::Join { kind, keys, inner, on, filter: Vec::new() });
        program.output = program::tree::Output::Rows(output.clone());
    });
    if !is_accepted {
        return Ok(false);
    }
    pipeline.values = output;
    pipeline.width += if matches!(join.kind, JoinKind::Inner | JoinKind::Left) { width } else { 0 };
    env.note(plan, || if is_broadcast { "broadcast" } else { "co-located" }.into());
    if let Some(report) = env.report(right) {
        if let JoinPushdown::Colocated { index, .. } = pushdown {
            let key = index.map_or("PRIMARY", |index| &scan.table.schema.indexes[index].name);
            let kind = if index.is_some() { "ref" } else { "eq_ref" };
            (report.access, report.is_remote) =
                (Some(AccessReport { kind, key: Some(key.into()), ..AccessReport::default() }), true);
        }
        report.access.iter_mut().for_each(|access| access.extra.push("Using join at data nodes".into()));
    }
    Ok(true)
}

fn colocated(scan: &Scan, index: Option<usize>, keys: &[usize], offset: usize, env: &Env<'_>) -> Partners {
    let schema = &scan.table.schema;
    let columns: Vec<_> =
        scan.read.iter().map(|column| (*column, scan.table.sql_type((*column).into()))).collect();
    let read: Vec<Expr> =
        columns.iter().zip(offset..).map(|((_, sql_type), at)| Expr::Column(at, *sql_type)).collect();
    let conditions = scan.preconditions.iter().chain(&scan.conditions);
    Partners {
        keys: keys.to_vec(),
        values: scan.output.iter().map(|at| read[*at].clone()).collect(),
        conditions: conditions
            .map(|condition| for_workers(&inline(condition, &read, &env.context), &env.context))
            .collect(),
        width: columns.len(),
        inner: Inner::Table {
            table: schema.id,
            schema_version: schema.version,
            index: index.map(|index| schema.indexes[index].id),
            columns,
        },
    }
}

/// Reads the right input. `None` if it turns out to be large, or to have a key twice.
async fn broadcast<'e>(
    join: &'e Join,
    scan: &Scan,
    offset: usize,
    env: &mut Env<'e>,
) -> Result<Option<Partners>, Halt> {
    let width = join.inputs[1].columns.len();
    let input = super::open(&join.inputs[1], env, Demand::default()).await?;
    let keys: Vec<Expr> = join
        .keys
        .iter()
        .map(|key| {
            twofold_sql_bind::rewrite::conditions::fold(
                key.sides[1].clone().sort_key_by(key.collation),
                &env.context,
            )
        })
        .collect();
    let (mut table, mut bytes, mut fits) = (HashTable::new(env, width, keys.len()), 0, true);
    if !env.is_dry() {
        let flow = input
            .each(env, async |env, batch: Batch| {
                bytes += batch.bytes();
                fits = table.add(batch, &keys, &env.context)? && bytes <= BROADCAST_BYTES_MAX;
                if fits { Ok(()) } else { Err(Halt::Enough) }
            })
            .await;
        finished(flow, !fits)?;
    }
    // A scan can return a row twice if the row moves in its index.
    if !fits || table.distinct_keys() < table.matchable {
        return Ok(None);
    }
    let sql_type = |at: &usize| scan.table.sql_type(scan.read[*at].into());
    let values =
        scan.output.iter().zip(offset..).map(|(at, position)| Expr::Column(position, sql_type(at))).collect();
    let positions = (0..keys.len()).collect();
    Ok(Some(Partners {
        inner: Inner::Rows { rows: table.rows, keys },
        keys: positions,
        values,
        conditions: Vec::new(),
        width,
    }))
}
