//! Joins: rows go from step to step, some at a time.

use std::{collections::BTreeMap, pin::Pin};

use twofold_apinode::sql::{
    bind::{Made, Part, Rows, Select, Source, What},
    budget::{Kept, KeptRows, size},
    error::SqlError,
    expression::{Context, Expr, evaluate::as_type},
    gather::Distinct,
    join::{Key, Matcher, key},
    plan::{JoinPlan, SourceStep, Step, Wish, access, join::lookup},
    value::Datum,
};

use super::{
    Stop,
    run::Runner,
    select::{Found, KEYS_AT_ONCE, Sink, Wanted},
    subquery::outer_values,
};

/// Bytes of the rows that go to the next step at a time.
const BATCH_BYTES: usize = 1 << 20;

type Row = Vec<Datum>;

/// The rows of a source that every batch is joined with.
struct KeptSource {
    all: KeptRows,
    matcher: Matcher,
}

/// A SELECT whose rows are being joined.
pub(super) struct Joining<'s> {
    pub select: &'s Select,
    pub context: &'s Context<'s>,
    plan: &'s JoinPlan,
    /// By step.
    kept: BTreeMap<usize, KeptSource>,
    /// Of outer joins under way, by their tags: the rows that have found others.
    matched: BTreeMap<usize, Vec<bool>>,
    /// What subqueries have answered, by what they were asked.
    pub answers: BTreeMap<(usize, Key), Datum>,
    pub answers_kept: Kept,
}

/// Where a step's rows come from, and those of them that are put together.
struct Pairing<'p> {
    source: &'p Source,
    step: &'p SourceStep,
    /// The next step.
    next: usize,
    /// Rows so far.
    rows: Vec<Row>,
    /// Put together, and not yet with the next step.
    out: Vec<Row>,
    bytes: usize,
}

impl Pairing<'_> {
    /// Puts two rows together, if they go together.
    fn pair(&mut self, row: usize, with: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        let mut joined = self.rows[row].clone();
        joined[self.source.range()].clone_from_slice(with);
        for condition in &self.step.on {
            if !condition.holds(&joined, context)? {
                return Ok(());
            }
        }
        self.bytes += joined.iter().map(Datum::bytes).sum::<usize>();
        self.out.push(joined);
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.out.len() >= KEYS_AT_ONCE || self.bytes >= BATCH_BYTES
    }

    fn take(&mut self) -> Vec<Row> {
        self.bytes = 0;
        std::mem::take(&mut self.out)
    }
}

impl Runner {
    /// Gives the rows of a SELECT to the sink.
    pub(super) async fn join(
        &mut self,
        select: &Select,
        plan: JoinPlan,
        context: &Context<'_>,
        sink: &mut Sink<'_, '_, '_>,
    ) -> Result<(), Stop> {
        for condition in &plan.first {
            if !condition.holds(&[], context)? {
                return Ok(());
            }
        }
        let mut joining = Joining {
            select,
            context,
            plan: &plan,
            kept: BTreeMap::new(),
            matched: BTreeMap::new(),
            answers: BTreeMap::new(),
            answers_kept: context.keep(),
        };
        let start = vec![Datum::Null; plan.width];
        self.step(&mut joining, 0, vec![start], sink).await
    }

    /// Takes rows through a step and all that follow.
    fn step<'r>(
        &'r mut self,
        joining: &'r mut Joining<'_>,
        step: usize,
        mut rows: Vec<Row>,
        sink: &'r mut Sink<'_, '_, '_>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Stop>> + 'r>> {
        Box::pin(async move {
            if rows.is_empty() || sink.gather.is_full() {
                return Ok(());
            }
            let plan = joining.plan;
            match plan.steps.get(step) {
                None => {
                    for row in rows {
                        sink.take(row, Vec::new()).await?;
                    }
                    self.breathe().await?;
                    Ok(())
                }
                Some(Step::Source(source)) => self.source(joining, source, step + 1, rows, sink).await,
                Some(Step::Filter(conditions)) => {
                    let mut kept = Vec::with_capacity(rows.len());
                    for row in rows {
                        if all_hold(conditions, &row, joining.context)? {
                            kept.push(row);
                        }
                    }
                    self.step(joining, step + 1, kept, sink).await
                }
                Some(Step::Apply(index)) => {
                    let _answers = self.apply(joining, *index, &mut rows).await?;
                    self.step(joining, step + 1, rows, sink).await
                }
                Some(Step::Left { tag, end }) => {
                    for (index, row) in rows.iter_mut().enumerate() {
                        row[*tag] = Datum::Int(index as i64);
                    }
                    joining.matched.insert(*tag, vec![false; rows.len()]);
                    self.step(joining, step + 1, rows.clone(), sink).await?;
                    let matched = joining.matched.remove(tag).unwrap_or_default();
                    let alone = rows.into_iter().zip(matched).filter(|(_, matched)| !matched);
                    let alone = alone.map(|(row, _)| row).collect();
                    self.step(joining, end + 1, alone, sink).await
                }
                Some(Step::LeftEnd { tag }) => {
                    if let Some(matched) = joining.matched.get_mut(tag) {
                        for row in &rows {
                            if let Datum::Int(index) = row[*tag] {
                                matched[index as usize] = true;
                            }
                        }
                    }
                    self.step(joining, step + 1, rows, sink).await
                }
            }
        })
    }

    async fn source(
        &mut self,
        joining: &mut Joining<'_>,
        step: &SourceStep,
        next: usize,
        rows: Vec<Row>,
        sink: &mut Sink<'_, '_, '_>,
    ) -> Result<(), Stop> {
        let context = joining.context;
        let source = &joining.select.from.sources[step.source];
        let mut pairing = Pairing { source, step, next, rows, out: Vec::new(), bytes: 0 };
        let table = match &source.rows {
            Rows::Table(table) => table,
            Rows::Made(made) => {
                if !joining.kept.contains_key(&next) {
                    let all = self.made(made, step.own.as_ref(), context).await?;
                    self.keep(joining, step, next, all, true)?;
                }
                return self.pair_kept(joining, &mut pairing, sink).await;
            }
        };
        if joining.kept.contains_key(&next) {
            return self.pair_kept(joining, &mut pairing, sink).await;
        }
        let only = joining.plan.only().is_some();
        let wish = if only { Wish::of(joining.select) } else { Wish::default() };
        let found = match step.links.is_empty() {
            true => access(table, step.own.as_ref(), &wish, context)?,
            false => lookup(source, table, step, &pairing.rows, context)?,
        };
        let written = self.open.as_ref().is_some_and(|open| open.may_have_written(table.schema.id, None));
        let lock = joining.select.lock;
        let again = lock != twofold_proto::operation::LockMode::None && self.open.is_some();
        let (enough, groups) = match only {
            // Rows that are read again, and what the transaction itself has written, come in no order.
            true => sink.gather.enough_of(table, &found, &wish, !written && !again)?,
            false => (None, None),
        };
        let wanted = Wanted { columns: &step.columns, enough, groups };
        let mut reading = self.reading(table, (found, step.own.as_ref()), lock, wanted, context).await?;
        // What the first step reads, and what is looked up, is not read again.
        let mut keep = (next > 1 && step.links.is_empty()).then(|| KeptRows::new(context.keep()));
        let outer: Vec<&Expr> = step.equal.iter().map(|(_, outer)| outer).collect();
        let matcher = Matcher::new(&pairing.rows, &outer, context)?;
        while let Some(Found { rows: found, groups, judged }) = self.next_rows(&mut reading, table).await? {
            for (row, partials) in groups {
                sink.take(row, partials).await?;
            }
            if only {
                // Its rows are the joined rows.
                let on = if judged { &[][..] } else { &step.on };
                let mut rows = Vec::with_capacity(found.len());
                for row in found {
                    if all_hold(on, &row, context)? {
                        rows.push(row);
                    }
                }
                self.step(joining, next, rows, sink).await?;
                if sink.gather.is_full() {
                    return Ok(());
                }
                continue;
            }
            for with in &found {
                let key = key(step.equal.iter().map(|(inner, _)| inner), with, context)?;
                for &row in matcher.of(key) {
                    pairing.pair(row, with, context)?;
                    if pairing.is_full() {
                        self.step(joining, next, pairing.take(), sink).await?;
                    }
                }
            }
            if let Some(all) = &mut keep {
                // What is too much is read again for the next rows.
                match all.kept.more_to_spare(found.iter().map(|row| size(row)).sum()) {
                    true => all.rows.extend(found),
                    false => keep = None,
                }
            }
            if sink.gather.is_full() {
                return Ok(());
            }
        }
        if let Some(all) = keep {
            self.keep(joining, step, next, all, false)?;
        }
        self.step(joining, next, pairing.take(), sink).await
    }

    /// Keeps the rows of a source for all that it is joined with; those that can be read again, only if there is room to spare.
    fn keep(
        &self,
        joining: &mut Joining<'_>,
        step: &SourceStep,
        next: usize,
        mut all: KeptRows,
        is_made: bool,
    ) -> Result<(), SqlError> {
        let inner: Vec<&Expr> = step.equal.iter().map(|(inner, _)| inner).collect();
        let matcher = Matcher::new(&all.rows, &inner, joining.context)?;
        let has_room = match is_made {
            true => all.kept.more(matcher.bytes()).map(|()| true)?,
            false => all.kept.more_to_spare(matcher.bytes()),
        };
        if has_room {
            joining.kept.insert(next, KeptSource { all, matcher });
        }
        Ok(())
    }

    async fn pair_kept(
        &mut self,
        joining: &mut Joining<'_>,
        pairing: &mut Pairing<'_>,
        sink: &mut Sink<'_, '_, '_>,
    ) -> Result<(), Stop> {
        // It is put back: what follows may need all of `joining`.
        let Some(kept) = joining.kept.remove(&pairing.next) else { return Ok(()) };
        let result = self.pair_with(joining, pairing, &kept, sink).await;
        joining.kept.insert(pairing.next, kept);
        result?;
        self.step(joining, pairing.next, pairing.take(), sink).await
    }

    async fn pair_with(
        &mut self,
        joining: &mut Joining<'_>,
        pairing: &mut Pairing<'_>,
        kept: &KeptSource,
        sink: &mut Sink<'_, '_, '_>,
    ) -> Result<(), Stop> {
        let context = joining.context;
        for row in 0..pairing.rows.len() {
            let outer = pairing.step.equal.iter().map(|(_, outer)| outer);
            let key = key(outer, &pairing.rows[row], context)?;
            for &with in kept.matcher.of(key) {
                pairing.pair(row, &kept.all.rows[with], context)?;
                if pairing.is_full() {
                    self.step(joining, pairing.next, pairing.take(), sink).await?;
                }
            }
            if sink.gather.is_full() {
                return Ok(());
            }
            self.breathe().await?;
        }
        Ok(())
    }

    /// Rows that are made here. Those for which `own` does not hold may be left out.
    async fn made(
        &mut self,
        made: &Made,
        own: Option<&Expr>,
        context: &Context<'_>,
    ) -> Result<KeptRows, Stop> {
        match &made.what {
            What::Parts(parts) => self.parts(made, parts, context).await,
            What::View(view) => {
                let mut all = KeptRows::new(context.keep());
                self.view_rows(*view).await?.into_iter().try_for_each(|row| all.push(row))?;
                Ok(all)
            }
            What::Recursive(_) | What::Previous(_) => Err(SqlError::not_supported("WITH").into()),
            What::System(system) => self.system(*system, own, context).await,
        }
    }

    /// The rows of a derived table or a UNION.
    async fn parts(&mut self, made: &Made, parts: &[Part], context: &Context<'_>) -> Result<KeptRows, Stop> {
        let mut all = KeptRows::new(context.keep());
        let last_distinct = parts.iter().rposition(|part| !part.all).unwrap_or(0);
        let mut distinct = Distinct::new(made.collations(self.session.collation()), context.keep())
            .with_types(made.columns.iter().map(|(_, sql_type)| *sql_type));
        // MySQL merges such a derived table into the query, so a quotient keeps the digits beyond its scale.
        let is_merged = matches!(parts, [only] if only.select.is_mergeable());
        for (index, part) in parts.iter().enumerate() {
            let outer = outer_values(&part.select, &[], context)?;
            let KeptRows { rows, mut kept } = self.selected(&part.select, outer, context).await?;
            for row in rows {
                kept.less(size(&row));
                let values = row.into_iter().zip(&made.columns);
                let row = values.map(
                    |(value, (_, sql_type))| if is_merged { Ok(value) } else { as_type(value, *sql_type) },
                );
                let row: Row = row.collect::<Result<_, SqlError>>()?;
                if last_distinct > 0 && index <= last_distinct && !distinct.is_new(&row)? {
                    continue;
                }
                all.push(row)?;
            }
        }
        Ok(all)
    }
}

pub(super) fn all_hold(conditions: &[Expr], row: &[Datum], context: &Context<'_>) -> Result<bool, SqlError> {
    for condition in conditions {
        if !condition.holds(row, context)? {
            return Ok(false);
        }
    }
    Ok(true)
}
