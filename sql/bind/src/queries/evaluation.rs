//! Decides how often a derived table, a view or a common table expression is evaluated.
//!
//! MySQL either merges such a table into its reader, or materializes it once. The planner may repeat or restrict the query of either
//! kind, as long as no result shows that.

use std::{cell::Cell, rc::Rc};

use twofold_expr::{aggregate::AggregateKind, expression::tree::Expr, group::aggregate::Aggregate};

use crate::{
    Binder,
    tree::{Made, Rows, Select, Source, What},
};

/// The number of references to a common table expression, which they all share.
pub type References = Rc<Cell<usize>>;

/// What the binder has found out about the query of a source.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Evaluation {
    /// Whether it calls RAND, a stored function that is not DETERMINISTIC, or another volatile function.
    is_volatile: bool,
    /// Whether one of those functions is built in. MySQL then materializes it for several references.
    is_random: bool,
    /// Whether MySQL materializes it even for a single reference.
    is_materialized: bool,
    references: Option<References>,
}

/// The numbers of volatile calls that have been bound.
#[derive(Clone, Copy, Default)]
pub(crate) struct Calls {
    pub all: usize,
    /// Without stored functions and user locks.
    built_in: usize,
}

impl Calls {
    pub const BUILT_IN: Calls = Calls { all: 1, built_in: 1 };
    pub const OTHER: Calls = Calls { all: 1, built_in: 0 };
}

impl Binder<'_> {
    pub(crate) fn count_volatile(&self, more: Calls) {
        self.volatile_calls
            .update(|calls| Calls { all: calls.all + more.all, built_in: calls.built_in + more.built_in });
    }
}

/// How often the rows of a source are computed.
#[derive(Clone, Copy, Debug)]
pub enum Frequency<'s> {
    /// Whenever the plan needs them.
    Any,
    /// Likewise, and its volatile columns are evaluated for each use.
    Merged,
    /// Once for the statement.
    Once {
        /// The references that share them, if there are several.
        references: Option<&'s References>,
        /// They assign user variables. They are then computed before the statement, in the order written, and no condition, join key
        /// or LIMIT of their reader may reach their scans.
        runs_first: bool,
    },
}

/// Whether a query itself assigns user variables.
pub fn assigns_variables(select: &Select) -> bool {
    let aggregates = select.group.iter().flat_map(|group| &group.aggregates);
    let arguments = aggregates.filter_map(|aggregate| aggregate.argument.as_ref());
    select.output.iter().map(|output| &output.expr).chain(&select.filter).chain(arguments).any(Expr::assigns)
}

/// Whether the value of an aggregate depends on the order of its rows.
pub fn follows_input(aggregate: &Aggregate) -> bool {
    aggregate.kind == AggregateKind::SameRow
        || aggregate.concat.as_ref().is_some_and(|concat| concat.order.is_empty() || aggregate.distinct)
        || aggregate.argument.as_ref().is_some_and(Expr::assigns)
}

/// Whether the values of a query's rows depend on the order in which it reads its tables.
pub fn values_follow_input(select: &Select) -> bool {
    // Of equal texts, DISTINCT keeps the first spelling.
    let mut collations = select.distinct.iter().flatten().zip(&select.output);
    collations.any(|(collation, output)| !collation.is_binary() && output.expr.bound_type().is_text())
        || !select.windows.is_empty()
        || select.group.iter().flat_map(|group| &group.aggregates).any(follows_input)
}

impl Made {
    /// Its own queries, and those of the set operations and parentheses that it consists of.
    fn queries(&self) -> Vec<&Select> {
        let mut all: Vec<&Select> = match &self.what {
            What::Parts(parts) => parts.iter().map(|part| &part.select).collect(),
            What::Recursive(recursive) => {
                recursive.anchor.iter().map(|part| &part.select).chain(&recursive.steps).collect()
            }
            _ => Vec::new(),
        };
        let nested: Vec<&Select> =
            all.iter().flat_map(|query| query.operands()).flat_map(Made::queries).collect();
        all.extend(nested);
        all
    }

    fn is_mergeable(&self) -> bool {
        matches!(&self.what, What::Parts(parts) if matches!(&parts[..], [only]
            if only.select.is_mergeable() && only.select.operands().is_none_or(Made::is_mergeable)))
    }

    fn is_correlated(&self) -> bool {
        matches!(&self.what, What::Parts(parts) if parts.iter().any(|part| part.select.outer_values().next().is_some()))
    }
}

impl Select {
    /// Whether a subquery may read a column of its sources. Such a column must have one value in each row.
    pub fn needs_fixed_columns(&self) -> bool {
        let is_lateral = |source: &Source| matches!(&source.rows, Rows::Made(made) if made.is_correlated());
        !self.applied.is_empty() || self.from.sources.iter().any(is_lateral)
    }

    /// The set operation or the query in parentheses that it only wraps.
    fn operands(&self) -> Option<&Made> {
        match &self.from.sources[..] {
            [Source { alias, rows: Rows::Made(made), .. }] if alias.is_empty() => Some(made),
            _ => None,
        }
    }
}

impl Source {
    /// `is_repeated` tells whether the query that reads it can run several times.
    pub fn frequency(&self, is_repeated: bool) -> Frequency<'_> {
        let (Rows::Made(made), Evaluation { is_volatile, is_random, is_materialized, references }) =
            (&self.rows, &self.evaluation)
        else {
            return Frequency::Any;
        };
        // Among equal rows, another run can make other choices.
        let has_ties =
            || made.queries().into_iter().any(|query| query.limit.is_some() || values_follow_input(query));
        let runs_first = matches!(&made.what, What::Parts(parts) if parts.iter().any(|part| assigns_variables(&part.select)));
        let references =
            references.as_ref().filter(|references| references.get() > 1 && !made.is_correlated());
        let is_kept = match references {
            Some(_) => *is_materialized || *is_random,
            None => *is_materialized && !made.is_correlated() && (*is_volatile || is_repeated && has_ties()),
        };
        if is_kept || runs_first {
            Frequency::Once { references, runs_first }
        } else if *is_volatile && !*is_materialized {
            Frequency::Merged
        } else {
            Frequency::Any
        }
    }
}

impl Binder<'_> {
    pub(super) fn calls_so_far(&self) -> Calls {
        self.volatile_calls.get()
    }

    /// That of rows which have just been bound, after so many volatile `calls`. `is_temporary` stands for ALGORITHM=TEMPTABLE.
    pub(super) fn evaluation(
        &self,
        made: &Made,
        calls: Calls,
        is_temporary: bool,
        references: Option<&References>,
    ) -> Evaluation {
        let (is_volatile, is_materialized) =
            (self.volatile_calls.get().all > calls.all, is_temporary || !made.is_mergeable());
        // Its calls are not repeated with the subquery around it.
        if is_materialized && !made.is_correlated() {
            self.volatile_calls.update(|now| Calls { all: calls.all, ..now });
        }
        references.iter().for_each(|references| references.update(|count| count + 1));
        let is_random = self.volatile_calls.get().built_in > calls.built_in;
        Evaluation { is_volatile, is_random, is_materialized, references: references.cloned() }
    }
}
