//! Joins on the API node. One input is hashed, and its keys restrict the scans of the other, which probes.
//!
//! If the hashed input outgrows memory, both inputs are partitioned on disk. Each partition's left rows are then hashed chunk by
//! chunk, so a key with any number of rows, or a join without keys, needs no further case.

use std::borrow::Cow;

use twofold_cluster_client::query::QuerySource;
use twofold_expr::{
    batch::Batch,
    bloom::BloomFilter,
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    key,
    sort::SortKey,
    value::Datum,
};
use twofold_sql_plan::operators::{Join, JoinKey, JoinKind, JoinMethod, Plan};

use super::{
    BATCH_ROWS, Demand, Env, Flow, Halt, Opened, Output, Sink,
    band::BandIndex,
    finished,
    hash_table::{HashTable, estimated_keys, key_of},
    local_join,
    rows::all_hold,
    sort::Sorter,
    spill::{Block, Partitions},
};

const LEFT: usize = 0;
const RIGHT: usize = 1;
/// The most left rows that are looked up together.
const CHUNK_ROWS_MAX: usize = 16_384;
/// The pairs of rows that are tested between two pauses.
const PAIRS_PER_PAUSE: usize = 4096;

pub(super) fn several_rows() -> SqlError {
    SqlError::new(codes::SEVERAL_ROWS, "Subquery returns more than 1 row")
}

pub(super) async fn open<'e>(
    plan: &'e Plan,
    join: &'e Join,
    env: &mut Env<'e>,
    demand: Demand,
) -> Result<Opened<'e>, Halt> {
    let streams_left = join.method != JoinMethod::HashLeft;
    let left_demand = Demand {
        rows: demand.rows.filter(|_| streams_left),
        pushes: join.pushdown.is_some(),
        ..demand.clone()
    };
    // Discarding right rows early is safe only if that discards the left rows too.
    let keys = if join.kind == JoinKind::Inner { demand.keys.clone() } else { Vec::new() };
    let right_demand = Demand { keys, visible: demand.visible, ..Demand::default() };
    let mut left = None;
    // The order of the left rows is known only once their scan is open.
    if join.pushdown.is_some() || join.method != JoinMethod::HashRight || join.keeps_order {
        let mut opened = super::open(&join.inputs[LEFT], env, left_demand.clone()).await?;
        if local_join::push_down(plan, join, &mut opened, env).await? {
            return Ok(opened);
        }
        left = Some(opened);
    }
    let sorted = join.keeps_order && left.as_ref().is_some_and(|left| left.sorted);
    let mut joiner = Joiner::new(join, Layout::of(join), [left_demand, right_demand]);
    if env.is_dry() {
        joiner.open_for_explain(left.is_some(), env).await?;
    }
    let opened = Opened::new(async move |env, sink| match (join.method, left) {
        (JoinMethod::HashRight, left) => Box::pin(joiner.hash_join(RIGHT, [left, None], env, sink)).await,
        (JoinMethod::HashLeft, left) | (_, left @ None) => {
            Box::pin(joiner.hash_join(LEFT, [left, None], env, sink)).await
        }
        (JoinMethod::Lookup, Some(left)) => Box::pin(joiner.lookup_join(left, env, sink)).await,
    });
    Ok(opened.sorted(sorted))
}

/// The parts of a [`Join`] that depend on the columns of its left rows.
struct Layout<'e> {
    left_width: usize,
    keys: Cow<'e, [JoinKey]>,
    on: Cow<'e, [Expr]>,
    output: Cow<'e, [usize]>,
}

impl Layout<'_> {
    fn of(join: &Join) -> Layout<'_> {
        let Join { inputs, keys, on, output, .. } = join;
        Layout {
            left_width: inputs[LEFT].columns.len(),
            keys: keys.into(),
            on: on.into(),
            output: output.into(),
        }
    }
}

/// A join with keys whose caller supplies the left rows. Each is a number, followed by some columns of the left input. A joined row
/// is that number, followed by the mark or by the right row.
pub(super) struct ChunkJoiner<'e> {
    joiner: Joiner<'e>,
    /// The whole right input, once it has been hashed.
    right: Option<HashTable>,
    chunks: usize,
}

impl<'e> ChunkJoiner<'e> {
    /// `read` has the positions of those columns, which must include all that the join reads.
    pub fn new(join: &'e Join, read: &[usize]) -> ChunkJoiner<'e> {
        let [whole_width, right_width] = join.inputs.each_ref().map(|input| input.columns.len());
        let (left_width, end) = (1 + read.len(), 1 + read.len() + right_width);
        let position = |at| {
            read.iter()
                .position(|own| *own == at)
                .map_or_else(|| at - whole_width + left_width, |own| 1 + own)
        };
        let narrowed = |expr: &Expr| expr.with_columns(&|at, sql_type| Expr::Column(position(at), sql_type));
        let key =
            |key: &JoinKey| JoinKey { sides: [narrowed(&key.sides[LEFT]), key.sides[RIGHT].clone()], ..*key };
        let added = if join.kind.result().is_some() { end..end + 1 } else { left_width..end };
        let (keys, on) = (join.keys.iter().map(key).collect(), join.on.iter().map(narrowed).collect());
        let layout = Layout { left_width, keys, on, output: (0..1).chain(added).collect() };
        ChunkJoiner { joiner: Joiner::new(join, layout, Default::default()), right: None, chunks: 0 }
    }

    /// Joins a chunk of left rows, in any order.
    pub async fn run(&mut self, left: Batch, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        if left.is_empty() {
            return Ok(());
        }
        let joiner = &mut self.joiner;
        self.chunks += 1;
        // Without an index, each chunk would scan the right input again.
        if matches!((joiner.join.method, self.chunks), (JoinMethod::HashRight, 1) | (JoinMethod::HashLeft, 2))
        {
            let (mut table, mut fits) = (joiner.new_table(RIGHT, env), true);
            let flow = super::open(&joiner.join.inputs[RIGHT], env, Demand::default())
                .await?
                .each(env, async |env, batch| {
                    let memory = env.context.keep();
                    fits = table.add(batch, &joiner.keys[RIGHT], &env.context)?
                        && memory.free() > memory.limit() / 2;
                    if fits { Ok(()) } else { Err(Halt::Enough) }
                })
                .await;
            finished(flow, !fits)?;
            self.right = fits.then_some(table);
        }
        if let Some(right) = &self.right {
            return joiner.probe_with_left(right, &left, env, sink).await;
        }
        let mut table = joiner.new_table(LEFT, env);
        table.add(left, &joiner.keys[LEFT], &env.context)?;
        joiner.probe_chunk(table, Right::Input, env, sink).await
    }
}

/// The state of a running join.
struct Joiner<'e> {
    join: &'e Join,
    layout: Layout<'e>,
    demands: [Demand; 2],
    /// The keys of each input, under their collations.
    keys: [Vec<Expr>; 2],
    /// A left row followed by a right row, of which only the columns that `on` reads are filled in.
    pair: Vec<Datum>,
    on_columns: Vec<usize>,
    output: Output,
    /// Whether each output row ends with the number of its left row.
    numbers_rows: bool,
    pairs_tested: usize,
}

/// Left rows in a hash table, and which of them have found a match.
struct Chunk {
    table: HashTable,
    matched: Vec<bool>,
    unmatched: usize,
}

/// The right rows for a chunk.
enum Right<'r> {
    /// The right input, restricted to the chunk's keys.
    Input,
    Spilled(&'r [Block]),
}

impl<'e> Joiner<'e> {
    fn new(join: &'e Join, layout: Layout<'e>, demands: [Demand; 2]) -> Joiner<'e> {
        let keys = [LEFT, RIGHT].map(|side| {
            layout.keys.iter().map(|key| key.sides[side].clone().sort_key_by(key.collation)).collect()
        });
        let width = layout.left_width + join.inputs[RIGHT].columns.len();
        let mut on_columns = Vec::new();
        layout.on.iter().for_each(|condition| condition.each_column(&mut |column| on_columns.push(column)));
        on_columns.sort_unstable();
        on_columns.dedup();
        let (pair, output) = (vec![Datum::Null; width], Output::new(layout.output.len()));
        Joiner { join, demands, keys, layout, pair, on_columns, output, numbers_rows: false, pairs_tested: 0 }
    }

    /// Whether the keys of this side's rows may discard rows of the other side.
    fn restricts_other(&self, side: usize) -> bool {
        let is_possible = side == LEFT || matches!(self.join.kind, JoinKind::Inner | JoinKind::Semi);
        is_possible && self.join.keys.iter().any(|key| key.ids[1 - side].is_some())
    }

    async fn open_for_explain(&self, has_left: bool, env: &mut Env<'e>) -> Flow {
        let build = if self.join.method == JoinMethod::HashRight { RIGHT } else { LEFT };
        let mut count = self.join.inputs[build].rows.unwrap_or(1.0);
        if self.join.method == JoinMethod::Lookup {
            count = count.min(self.first_chunk_rows() as f64);
        }
        for side in [LEFT, RIGHT].into_iter().skip(has_left.into()) {
            let mut demand = self.demands[side].clone();
            if side != build && self.restricts_other(build) && count <= BloomFilter::KEYS_MAX as f64 {
                demand.keys.push(estimated_keys(&self.join.keys, build, count));
            }
            super::open(&self.join.inputs[side], env, demand).await?;
        }
        Ok(())
    }

    /// Opens the input that probes a hash table of the `build` side.
    async fn open_probe(
        &self,
        table: &HashTable,
        build: usize,
        env: &mut Env<'e>,
    ) -> Result<Opened<'e>, Halt> {
        let mut demand = self.demands[1 - build].clone();
        if self.restricts_other(build) && table.distinct_keys() <= BloomFilter::KEYS_MAX {
            demand.keys.push(table.key_set(&self.layout.keys, build, &env.context)?);
        }
        let mut probe = super::open(&self.join.inputs[1 - build], env, demand).await?;
        // Only the existence of a key matters, and an index returns the rows of each key together.
        if build == LEFT
            && !self.extends()
            && self.join.on.is_empty()
            && let Some(pipeline) =
                probe.pipeline().filter(|pipeline| matches!(pipeline.source, QuerySource::Ranges { .. }))
        {
            pipeline.close_distinct();
        }
        Ok(probe)
    }

    fn new_table(&self, side: usize, env: &Env<'_>) -> HashTable {
        let width = if side == LEFT { self.layout.left_width } else { self.join.inputs[RIGHT].columns.len() };
        HashTable::new(env, width, self.join.keys.len())
    }

    fn first_chunk_rows(&self) -> usize {
        self.demands[LEFT].rows.map_or(CHUNK_ROWS_MAX, |rows| rows.clamp(1, CHUNK_ROWS_MAX as u64) as usize)
    }

    async fn lookup_join(&mut self, left: Opened<'e>, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        let (mut table, mut chunk_rows) = (self.new_table(LEFT, env), self.first_chunk_rows());
        left.each(env, async |env, mut batch| {
            while !batch.is_empty() {
                let rest = batch.split_off(chunk_rows - table.rows.len());
                let fits = table.add(std::mem::replace(&mut batch, rest), &self.keys[LEFT], &env.context)?;
                if !fits || table.rows.len() >= chunk_rows {
                    let full = std::mem::replace(&mut table, self.new_table(LEFT, env));
                    self.join_chunk(full, Right::Input, env, sink).await?;
                    chunk_rows = CHUNK_ROWS_MAX.min(4 * chunk_rows);
                }
            }
            Ok(())
        })
        .await?;
        self.join_chunk(table, Right::Input, env, sink).await
    }

    /// `opened` has the inputs that are open already.
    async fn hash_join(
        &mut self,
        build: usize,
        mut opened: [Option<Opened<'e>>; 2],
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let (join, probe) = (self.join, 1 - build);
        let input = match opened[build].take() {
            Some(input) => input,
            None => super::open(&join.inputs[build], env, self.demands[build].clone()).await?,
        };
        let (mut table, mut spilled, mut has_overflowed) = (self.new_table(build, env), None, false);
        let flow = input
            .each(env, async |env, batch| match &mut spilled {
                Some(partitions) => self.partition(partitions, build, batch, env).await,
                None if table.add(batch, &self.keys[build], &env.context)? => Ok(()),
                None if join.keeps_order => {
                    has_overflowed = true;
                    Err(Halt::Enough)
                }
                None => {
                    let rows = std::mem::replace(&mut table, self.new_table(build, env)).rows;
                    self.partition(spilled.insert(Partitions::new(env, rows.width(), 0)), build, rows, env)
                        .await
                }
            })
            .await;
        finished(flow, has_overflowed)?;
        if spilled.is_none() && build == LEFT {
            return self.join_chunk(table, Right::Input, env, sink).await;
        }
        if spilled.is_none() && table.matchable == 0 && matches!(join.kind, JoinKind::Inner | JoinKind::Semi)
        {
            return Ok(());
        }
        let other = match opened[probe].take() {
            Some(other) => other,
            None if spilled.is_none() => self.open_probe(&table, build, env).await?,
            None => super::open(&join.inputs[probe], env, self.demands[probe].clone()).await?,
        };
        if has_overflowed {
            // Partitioning would lose the order of the left rows.
            drop(table);
            return self.lookup_join(other, env, sink).await;
        }
        let Some(of_build) = spilled else {
            table.band = BandIndex::new(join, false, &table.rows, env).await?;
            return other
                .each(env, async |env, batch| self.probe_with_left(&table, &batch, env, sink).await)
                .await;
        };
        let of_build = of_build.finish(env).await?;
        let mut of_probe = Partitions::new(env, join.inputs[probe].columns.len(), 0);
        other.each(env, async |env, batch| self.partition(&mut of_probe, probe, batch, env).await).await?;
        let of_probe = of_probe.finish(env).await?;
        let (left, right) = if build == LEFT { (of_build, of_probe) } else { (of_probe, of_build) };
        for (left, right) in left.into_iter().zip(right) {
            self.join_partition(left, &right, env, sink).await?;
        }
        Ok(())
    }

    async fn partition(
        &self,
        partitions: &mut Partitions,
        side: usize,
        mut batch: Batch,
        env: &mut Env<'e>,
    ) -> Flow {
        let mut buffer = Vec::new();
        for index in 0..batch.len() {
            // A row with a NULL key matches nothing, so it can go anywhere.
            let hash = key_of(&self.keys[side], batch.row(index), &env.context, &mut buffer)?
                .map_or((index as u64) << 24, key::hash);
            partitions.add(hash, batch.row_mut(index));
            if (index + 1) % BATCH_ROWS == 0 {
                partitions.write(env).await?;
            }
        }
        Ok(partitions.write(env).await?)
    }

    async fn join_partition(
        &mut self,
        left: Vec<Block>,
        right: &[Block],
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let mut table = self.new_table(LEFT, env);
        for block in left {
            if !table.add(block.into_batch().await?, &self.keys[LEFT], &env.context)? {
                let full = std::mem::replace(&mut table, self.new_table(LEFT, env));
                self.join_chunk(full, Right::Spilled(right), env, sink).await?;
            }
        }
        self.join_chunk(table, Right::Spilled(right), env, sink).await
    }

    /// Joins hashed left rows. Their matches are found in the right input's order, and sorted if the left order matters.
    async fn join_chunk(
        &mut self,
        table: HashTable,
        right: Right<'_>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let (join, rows) = (self.join, table.rows.len());
        let is_tidy = self.demands[LEFT].visible && join.method == JoinMethod::Lookup && rows <= BATCH_ROWS;
        if rows <= 1 || !self.extends() || !(join.keeps_order || is_tidy) {
            return self.probe_chunk(table, right, env, sink).await;
        }
        let width = join.output.len();
        let mut sorter =
            Sorter::new(env, width + 1, vec![SortKey { column: width, descending: false }], None);
        let mut collect = async |env: &mut Env<'e>, mut batch: Batch| {
            for index in 0..batch.len() {
                if sorter.add(batch.row_mut(index), &mut Vec::new()) {
                    sorter.end_run(env).await?;
                }
            }
            Ok(())
        };
        (self.output, self.numbers_rows) = (Output::new(width + 1), true);
        self.probe_chunk(table, right, env, &mut collect).await?;
        (self.output, self.numbers_rows) = (Output::new(width), false);
        sorter.drain(width, env, sink).await
    }

    async fn probe_chunk(
        &mut self,
        mut table: HashTable,
        right: Right<'_>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        table.band = BandIndex::new(self.join, true, &table.rows, env).await?;
        let mut chunk = Chunk { matched: vec![false; table.rows.len()], unmatched: table.matchable, table };
        let needs_all = self.extends();
        let mut is_settled = false;
        let input = match right {
            Right::Input if chunk.unmatched > 0 => Some(self.open_probe(&chunk.table, LEFT, env).await?),
            _ => None,
        };
        let has_keys = chunk.unmatched > 0;
        let mut probe = async |env: &mut Env<'e>, batch: Batch| {
            self.probe_with_right(&mut chunk, &batch, env, sink).await?;
            is_settled = !needs_all && chunk.unmatched == 0;
            if is_settled { Err(Halt::Enough) } else { Ok(()) }
        };
        let flow = match (input, right) {
            (Some(input), _) => input.run(env, &mut probe).await,
            (None, Right::Spilled(blocks)) if has_keys => super::spill::replay(blocks, env, &mut probe).await,
            _ => Ok(()),
        };
        finished(flow, is_settled)?;
        for (index, matched) in chunk.matched.iter().enumerate() {
            if self.settle(chunk.table.rows.row(index), *matched, index) {
                self.output.flush(env, sink).await?;
            }
        }
        self.output.pass(env, sink).await
    }

    /// Probes hashed left rows.
    async fn probe_with_right(
        &mut self,
        chunk: &mut Chunk,
        batch: &Batch,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let (extends, mut buffer) = (self.extends(), Vec::new());
        for right in batch.rows() {
            if chunk.table.band.is_some() {
                env.pause().await?;
            }
            let key = key_of(&self.keys[RIGHT], right, &env.context, &mut buffer)?;
            for index in chunk.table.matches(key, right, &env.context) {
                let (left, had_match) = (chunk.table.rows.row(index), chunk.matched[index]);
                if had_match && !extends && self.join.on.is_empty() {
                    // The other rows with this key were matched together with this one.
                    break;
                }
                let mut is_full = false;
                if (extends || !had_match) && self.is_match(left, right, &env.context)? {
                    (chunk.matched[index], chunk.unmatched) =
                        (true, chunk.unmatched - usize::from(!had_match));
                    is_full = self.matched(left, right, had_match, index)?;
                }
                if is_full || self.is_due() {
                    self.flush(env, sink).await?;
                }
            }
        }
        self.output.pass(env, sink).await
    }

    /// Probes hashed right rows.
    async fn probe_with_left(
        &mut self,
        table: &HashTable,
        batch: &Batch,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let (extends, mut buffer) = (self.extends(), Vec::new());
        for left in batch.rows() {
            let mut has_match = false;
            if table.band.is_some() {
                env.pause().await?;
            }
            let key = key_of(&self.keys[LEFT], left, &env.context, &mut buffer)?;
            for index in table.matches(key, left, &env.context) {
                let (right, mut is_full) = (table.rows.row(index), false);
                if self.is_match(left, right, &env.context)? {
                    is_full = self.matched(left, right, std::mem::replace(&mut has_match, true), 0)?;
                }
                if is_full || self.is_due() {
                    self.flush(env, sink).await?;
                }
                if has_match && !extends {
                    break;
                }
            }
            if self.settle(left, has_match, 0) {
                self.flush(env, sink).await?;
            }
        }
        self.output.pass(env, sink).await
    }

    /// Whether the result has the right row's columns.
    fn extends(&self) -> bool {
        matches!(self.join.kind, JoinKind::Inner | JoinKind::Left | JoinKind::Scalar { .. })
    }

    fn is_due(&mut self) -> bool {
        self.pairs_tested += 1;
        self.pairs_tested.is_multiple_of(PAIRS_PER_PAUSE)
    }

    async fn flush(&mut self, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        self.output.pass(env, sink).await?;
        Ok(env.pause().await?)
    }

    #[inline]
    fn is_match(&mut self, left: &[Datum], right: &[Datum], context: &Context<'_>) -> Result<bool, SqlError> {
        for &column in &self.on_columns {
            self.pair[column]
                .clone_from(left.get(column).unwrap_or_else(|| &right[column - self.layout.left_width]));
        }
        all_hold(&self.layout.on, &self.pair, context)
    }

    /// Handles a matching pair. Returns whether the output is full.
    #[inline]
    fn matched(
        &mut self,
        left: &[Datum],
        right: &[Datum],
        had_match: bool,
        number: usize,
    ) -> Result<bool, SqlError> {
        match self.join.kind {
            JoinKind::Scalar { .. } if had_match => Err(several_rows()),
            _ => Ok(self.extends() && self.emit(left, right, Datum::Null, number)),
        }
    }

    /// Handles a left row whose matches have all been seen. Returns whether the output is full.
    #[inline]
    fn settle(&mut self, left: &[Datum], has_match: bool, number: usize) -> bool {
        match (&self.join.kind, has_match) {
            (JoinKind::Mark(_), _) => self.emit(left, &[], has_match.into(), number),
            (JoinKind::Semi, true) | (JoinKind::Left | JoinKind::Scalar { .. } | JoinKind::Anti, false) => {
                self.emit(left, &[], Datum::Null, number)
            }
            _ => false,
        }
    }

    /// Appends a row. Columns past the given rows have the value `rest`.
    #[inline]
    fn emit(&mut self, left: &[Datum], right: &[Datum], rest: Datum, number: usize) -> bool {
        let value = |column: &usize| {
            left.get(*column).or_else(|| right.get(column - self.layout.left_width)).unwrap_or(&rest).clone()
        };
        self.output.push(
            self.layout
                .output
                .iter()
                .map(value)
                .chain(self.numbers_rows.then_some(Datum::Int(number as i64))),
        )
    }
}
