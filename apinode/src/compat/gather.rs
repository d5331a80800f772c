//! What becomes of a SELECT's rows at the API node: they are grouped, sorted, and cut off. What has to be kept for that is bounded.

#![deprecated(note = "use `sql::exec`")]

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
};

use twofold_proto::collation::Collation;
pub use twofold_sql::exec::row_count as rows;

use super::{
    bind::{Aggregate, AggregateKind, BoundTable, Group, Output, Select},
    budget::{Kept, KeptRows, size},
    decimal::Decimal,
    error::SqlError,
    expression::{Binary, Context, Conversion, Expr, arithmetic::calculate, convert::as_type, json},
    plan::{Access, Groups, Wish, groups::Partial},
    types::SqlType,
    value::Datum,
};

/// Values that compare one after the other, as rows are sorted.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Key(Vec<Datum>);

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        let orders = self.0.iter().zip(&other.0).map(|(a, b)| a.sort_order(b));
        orders.fold(Ordering::Equal, Ordering::then).then(self.0.len().cmp(&other.0.len()))
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Key {
    /// Of values that compare by these collations. Those at the indexes in `documents` compare as JSON.
    fn new(values: &[Datum], collations: &[Collation], documents: &[usize]) -> Key {
        let folded = |(index, (value, &collation)): (usize, (&Datum, &Collation))| match value {
            Datum::Text(_) if documents.contains(&index) => {
                Datum::Binary(json::sort_key(value, SqlType::Json))
            }
            _ => value.folded(collation),
        };
        Key(values.iter().zip(collations).enumerate().map(folded).collect())
    }
}

/// The indexes of the JSON values among values of these types.
fn documents(types: impl Iterator<Item = SqlType>) -> Vec<usize> {
    types.enumerate().filter(|(_, sql_type)| *sql_type == SqlType::Json).map(|(index, _)| index).collect()
}

/// Rows that have been seen.
#[derive(Debug)]
pub struct Distinct {
    seen: BTreeSet<Key>,
    collations: Vec<Collation>,
    documents: Vec<usize>,
    kept: Kept,
}

impl Distinct {
    /// None yet, of columns that compare so.
    pub fn new(collations: Vec<Collation>, kept: Kept) -> Distinct {
        Distinct { seen: BTreeSet::new(), collations, documents: Vec::new(), kept }
    }

    /// Sets the types of the columns, so that JSON compares by value.
    #[must_use]
    pub fn with_types(self, types: impl Iterator<Item = SqlType>) -> Distinct {
        Distinct { documents: documents(types), ..self }
    }

    /// Whether none like it has been seen.
    ///
    /// # Errors
    /// As [`Kept::more`].
    pub fn is_new(&mut self, row: &[Datum]) -> Result<bool, SqlError> {
        let key = Key::new(row, &self.collations, &self.documents);
        let bytes = size(&key.0);
        let is_new = self.seen.insert(key);
        if is_new {
            self.kept.more(bytes)?;
        }
        Ok(is_new)
    }
}

/// What is known of a group.
#[derive(Debug)]
struct Gathered {
    /// The values of its keys in its first row.
    keys: Vec<Datum>,
    accumulators: Vec<Accumulator>,
    /// What it takes.
    bytes: usize,
}

/// A row to be sorted.
#[derive(Debug)]
struct Sorted {
    keys: Vec<Datum>,
    output: Vec<Datum>,
}

impl Sorted {
    fn size(&self) -> usize {
        size(&self.keys) + size(&self.output)
    }
}

/// Takes in joined rows for which the filter holds, and gives those of the result.
#[derive(Debug)]
pub struct Gather<'s> {
    select: &'s Select,
    context: &'s Context<'s>,
    /// The columns that are the result, where it is made of columns alone, none of them twice.
    columns: Option<Vec<usize>>,
    groups: BTreeMap<Key, Gathered>,
    /// The indexes of the keys of GROUP BY that are JSON.
    json_keys: Vec<usize>,
    sorted: Vec<Sorted>,
    distinct: Option<Distinct>,
    /// Groups, and rows to be sorted.
    kept: Kept,
    skip: u64,
    left: u64,
    /// Rows come in the order of the result.
    ordered: bool,
    /// The one aggregate is that of the first row that counts, which has come or not.
    first: Option<bool>,
}

impl<'s> Gather<'s> {
    /// For this SELECT.
    ///
    /// # Errors
    /// 1210 for a LIMIT that is no number.
    pub fn new(select: &'s Select, context: &'s Context<'s>) -> Result<Gather<'s>, SqlError> {
        let skip = rows(select.offset.as_ref(), context)?.unwrap_or(0);
        let left = rows(select.limit.as_ref(), context)?.unwrap_or(u64::MAX);
        let column = |output: &Output| match output.expr {
            Expr::Column(column, _) => Some(column),
            _ => None,
        };
        let columns: Option<Vec<usize>> = select.output.iter().map(column).collect();
        let once = |columns: &Vec<usize>| columns.iter().collect::<BTreeSet<_>>().len() == columns.len();
        let sql_type = |expr: &Expr| expr.sql_type(context.parameters);
        let output_types = select.output.iter().map(|output| sql_type(&output.expr));
        let mut gather = Gather {
            select,
            context,
            columns: columns.filter(once),
            groups: BTreeMap::new(),
            json_keys: documents(select.group.iter().flat_map(|group| &group.keys).map(sql_type)),
            sorted: Vec::new(),
            distinct: select
                .distinct
                .clone()
                .map(|collations| Distinct::new(collations, context.keep()).with_types(output_types)),
            kept: context.keep(),
            skip,
            left,
            ordered: select.order.is_empty(),
            first: None,
        };
        if let Some(group) = select.group.as_ref().filter(|group| group.keys.is_empty()) {
            // There is a group even of no rows.
            let only = Gathered { keys: Vec::new(), accumulators: accumulators(group), bytes: 0 };
            gather.groups.insert(Key(Vec::new()), only);
        }
        Ok(gather)
    }

    /// How little is enough of a table whose rows are all that is read, and are found like this: so many rows, or groups. `in_turn`:
    /// they come in the order in which they are found, which is best the one that [`Wish::of`] wishes.
    ///
    /// # Errors
    /// Those of values that are computed.
    pub fn enough_of(
        &mut self,
        table: &BoundTable,
        found: &Access,
        wish: &Wish,
        in_turn: bool,
    ) -> Result<(Option<u64>, Option<Groups>), SqlError> {
        if in_turn && matches!(found, Access::Ranges(ranges) if ranges.ordered) {
            if wish.first {
                self.first = Some(false);
            } else {
                self.ordered = true;
            }
        }
        let enough = self.enough();
        let groups = if enough.is_none() { Groups::of(self.select, table, self.context)? } else { None };
        if groups.is_some() {
            // Data nodes return groups in no order, even from an index.
            self.ordered = self.select.order.is_empty();
        }
        Ok((enough, groups))
    }

    /// Whether it sorts the rows of the result.
    pub fn sorts(&self) -> bool {
        !self.ordered
    }

    /// Whether no more rows are needed.
    pub fn is_full(&self) -> bool {
        self.left == 0 || self.first == Some(true)
    }

    /// How many rows of the table are enough, if it is known.
    fn enough(&self) -> Option<u64> {
        if self.first.is_some() {
            return Some(1);
        }
        let plain = self.select.group.is_none() && self.ordered && self.distinct.is_none();
        plain.then(|| self.left.saturating_add(self.skip)).filter(|&enough| enough < u64::MAX)
    }

    /// Takes in a row; gives the row of the result that comes of it, if it need not wait for others. It may stand for several, of which
    /// `partials` say what has come of aggregates; those of which they do not are made of the row.
    ///
    /// # Errors
    /// Those of expressions, and of [`Kept::more`].
    pub fn push(
        &mut self,
        row: Vec<Datum>,
        partials: Vec<Option<Partial>>,
    ) -> Result<Option<Vec<Datum>>, SqlError> {
        match &self.select.group {
            Some(group) => self.add(group, &row, partials).map(|()| None),
            None => self.give(row),
        }
    }

    /// A row of the source becomes one of the result, at once or after sorting.
    fn give(&mut self, mut row: Vec<Datum>) -> Result<Option<Vec<Datum>>, SqlError> {
        let order = if self.ordered { &[][..] } else { &self.select.order };
        let keys = order.iter().map(|order| key_value(&order.expr, &row, self.context));
        let keys = self.context.together(keys)?;
        let output = match &self.columns {
            Some(columns) => {
                let taken = |&column: &usize| row.get_mut(column).map(std::mem::take).unwrap_or_default();
                columns.iter().map(taken).collect()
            }
            None => {
                let outputs = self.select.output.iter();
                let value = if self.distinct.is_some() { key_value } else { Expr::evaluate };
                self.context.together(outputs.map(|output| value(&output.expr, &row, self.context)))?
            }
        };
        if let Some(distinct) = &mut self.distinct
            && !distinct.is_new(&output)?
        {
            return Ok(None);
        }
        if self.ordered {
            return Ok(self.count().then_some(output));
        }
        let sorted = Sorted { keys, output };
        self.kept.more(sorted.size())?;
        self.sorted.push(sorted);
        let enough = usize::try_from(self.left.saturating_add(self.skip)).unwrap_or(usize::MAX);
        if self.sorted.len() > enough.saturating_mul(2).saturating_add(1024) {
            self.sort();
            self.kept.less(self.sorted.drain(enough..).map(|row| row.size()).sum());
        }
        Ok(None)
    }

    /// Whether the next row of the result counts.
    fn count(&mut self) -> bool {
        if self.left == 0 {
            return false;
        }
        if self.skip > 0 {
            self.skip -= 1;
            return false;
        }
        self.left -= 1;
        true
    }

    fn sort(&mut self) {
        let order = &self.select.order;
        self.sorted.sort_by(|a, b| {
            let keys = a.keys.iter().zip(&b.keys).zip(order);
            let orders = keys.map(|((a, b), order)| {
                let ascending = a.sort_order(b);
                if order.descending { ascending.reverse() } else { ascending }
            });
            orders.fold(Ordering::Equal, Ordering::then)
        });
    }

    fn add(&mut self, group: &Group, row: &[Datum], partials: Vec<Option<Partial>>) -> Result<(), SqlError> {
        let keys = group.keys.iter().map(|key| key_value(key, row, self.context));
        let keys = self.context.together(keys)?;
        let key = Key::new(&keys, &group.collations, &self.json_keys);
        let gathered = match self.groups.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let bytes =
                    size(&place.key().0) + size(&keys) + group.aggregates.len() * size_of::<Accumulator>();
                self.kept.more(bytes)?;
                place.insert(Gathered { keys, accumulators: accumulators(group), bytes })
            }
        };
        let mut more = 0;
        let partials = partials.into_iter().chain(std::iter::repeat(None));
        let aggregates = group.aggregates.iter().zip(&mut gathered.accumulators);
        for ((aggregate, accumulator), partial) in aggregates.zip(partials) {
            more += match partial {
                Some(partial) => accumulator.take(aggregate, partial, self.context)?,
                None => accumulator.add(aggregate, row, self.context)?,
            };
        }
        self.kept.more(more)?;
        gathered.bytes += more;
        // NULL does not count.
        if let Some(first) = &mut self.first {
            *first |= more > 0;
        }
        Ok(())
    }

    /// There are no more rows: the rest of the result.
    ///
    /// # Errors
    /// As [`Gather::push`].
    pub fn finish(mut self) -> Result<KeptRows, SqlError> {
        let mut rows = Vec::new();
        if let Some(group) = &self.select.group {
            for gathered in std::mem::take(&mut self.groups).into_values() {
                let Gathered { keys: mut row, accumulators, bytes } = gathered;
                // What is known of a group goes when its row comes.
                self.kept.less(bytes);
                for (aggregate, accumulator) in group.aggregates.iter().zip(accumulators) {
                    row.push(accumulator.finish(aggregate, self.context)?);
                }
                let holds = match &group.having {
                    Some(having) => having.holds(&row, self.context)?,
                    None => true,
                };
                if let Some(row) = if holds { self.give(row)? } else { None } {
                    self.kept.more(size(&row))?;
                    rows.push(row);
                }
            }
        }
        self.sort();
        for row in std::mem::take(&mut self.sorted) {
            if self.count() {
                self.kept.less(size(&row.keys));
                rows.push(row.output);
            } else {
                self.kept.less(row.size());
            }
        }
        Ok(KeptRows { rows, kept: self.kept })
    }
}

/// A value to sort or group by. A quotient carries more digits than it shows, and those must not tell rows apart.
fn key_value(expr: &Expr, row: &[Datum], context: &Context<'_>) -> Result<Datum, SqlError> {
    match expr.evaluate(row, context)? {
        exact @ (Datum::Decimal(_) | Datum::Wide(_)) => as_type(exact, expr.sql_type(context.parameters)),
        other => Ok(other),
    }
}

fn accumulators(group: &Group) -> Vec<Accumulator> {
    vec![Accumulator::default(); group.aggregates.len()]
}

/// What is known of a group's values.
#[derive(Clone, Debug, Default)]
struct Accumulator {
    count: i64,
    sum: Option<Datum>,
    best: Option<Datum>,
    seen: BTreeSet<Key>,
}

impl Accumulator {
    /// Takes in a row; how much more memory that takes.
    fn add(
        &mut self,
        aggregate: &Aggregate,
        row: &[Datum],
        context: &Context<'_>,
    ) -> Result<usize, SqlError> {
        let Some(argument) = &aggregate.argument else {
            self.count += 1;
            return Ok(0);
        };
        let value = if aggregate.distinct {
            key_value(argument, row, context)?
        } else {
            argument.evaluate(row, context)?
        };
        if value.is_null() {
            return Ok(0);
        }
        let mut more = 0;
        if aggregate.distinct {
            more = value.bytes();
            if !self.seen.insert(Key(vec![value.folded(aggregate.collation)])) {
                return Ok(0);
            }
        }
        Ok(more + self.take(aggregate, Partial { value, count: 1 }, context)?)
    }

    /// Takes in what has come of some rows; how much more memory that takes.
    fn take(
        &mut self,
        aggregate: &Aggregate,
        Partial { value, count }: Partial,
        context: &Context<'_>,
    ) -> Result<usize, SqlError> {
        let mut more = 0;
        self.count += count;
        match aggregate.kind {
            AggregateKind::Count => {}
            _ if value.is_null() => {}
            AggregateKind::Sum | AggregateKind::Avg => {
                // Starting from a DECIMAL keeps a sum of integers from overflowing.
                let sum = self.sum.get_or_insert(Datum::Decimal(Decimal::integer(0)));
                *sum = calculate(Binary::Add, sum, &value, context)?;
            }
            AggregateKind::Min | AggregateKind::Max => {
                let order = self.best.as_ref().map(|best| match (&value, best) {
                    _ if let Some(Expr::Convert(_, Conversion::Declare(of @ SqlType::Json))) =
                        aggregate.argument =>
                    {
                        json::sort_key(&value, of).cmp(&json::sort_key(best, of))
                    }
                    (Datum::Text(value), Datum::Text(best)) => aggregate.collation.compare(value, best),
                    _ => value.sort_order(best),
                });
                let wanted =
                    if aggregate.kind == AggregateKind::Min { Ordering::Less } else { Ordering::Greater };
                let better = order.is_none_or(|order| order == wanted);
                if better {
                    let before = self.best.as_ref().map_or(0, Datum::bytes);
                    more += value.bytes().saturating_sub(before);
                    self.best = Some(value);
                }
            }
            other => return Err(SqlError::not_supported(other.name())),
        }
        Ok(more)
    }

    fn finish(self, aggregate: &Aggregate, context: &Context<'_>) -> Result<Datum, SqlError> {
        Ok(match (aggregate.kind, self.sum) {
            (AggregateKind::Count, _) => Datum::Int(self.count),
            (AggregateKind::Min | AggregateKind::Max, _) => self.best.unwrap_or(Datum::Null),
            (AggregateKind::Sum, Some(sum)) if self.count > 0 => sum,
            (AggregateKind::Avg, Some(sum)) if self.count > 0 => {
                calculate(Binary::Divide, &sum, &Datum::Int(self.count), context)?
            }
            (AggregateKind::Sum | AggregateKind::Avg, _) => Datum::Null,
            (other, _) => return Err(SqlError::not_supported(other.name())),
        })
    }
}
