//! Window functions.

use twofold_expr::{
    aggregate::AggregateKind,
    error::{SqlError, codes},
    expression::{tree::Expr, typing},
    group::aggregate::Aggregate,
    types::SqlType,
    value::Datum,
};
use twofold_sql_syntax::ast::{self, Expr as Ast};

use super::{
    names::{Names, same_name},
    window_frame::WindowFrame,
};
use crate::{Binder, WINDOWS, refuse, syntax_error, tree::Order};

/// The most windows of a query that differ in PARTITION BY or ORDER BY. Each needs a sort of its own.
const ORDERINGS_MAX: usize = 32;
/// The most named windows of a query, as in MySQL.
const NAMED_MAX: usize = 127;

const PARTITION_BY: &str = "window partition by";
const ORDER_BY: &str = "window order by";

/// The functions that exist only as window functions.
const FUNCTIONS: [&str; 11] = [
    "row_number",
    "rank",
    "dense_rank",
    "percent_rank",
    "cume_dist",
    "ntile",
    "lag",
    "lead",
    "first_value",
    "last_value",
    "nth_value",
];

/// A call of a window function.
#[derive(Clone, PartialEq, Debug)]
pub struct Window {
    /// What it computes.
    pub function: WindowFunction,
    /// The type of its value.
    pub sql_type: SqlType,
    /// The keys of PARTITION BY, as sort keys.
    pub partition: Vec<Expr>,
    /// The order within a partition.
    pub order: Vec<Order>,
    /// The rows that an aggregate, FIRST_VALUE, LAST_VALUE or NTH_VALUE reads. Other functions ignore it.
    pub frame: WindowFrame,
}

/// A window function with its arguments. Peers are rows that ORDER BY does not tell apart.
#[derive(Clone, PartialEq, Debug)]
pub enum WindowFunction {
    /// The position in the partition, from 1.
    RowNumber,
    /// The position of the first peer.
    Rank,
    /// The position among the groups of peers.
    DenseRank,
    /// The fraction of the other rows that precede the first peer.
    PercentRank,
    /// The fraction of the rows up to the last peer.
    CumeDist,
    /// The number of the row's bucket, if the partition is divided into this many.
    Ntile(u64),
    /// LAG and LEAD.
    Shifted {
        /// Evaluated for the other row.
        value: Expr,
        /// The distance to that row; negative for LAG.
        offset: i64,
        /// Evaluated for the current row if the partition has no such row.
        default: Expr,
    },
    /// FIRST_VALUE and NTH_VALUE: the value for the row of the frame that has this many before it.
    Nth(Expr, u64),
    /// The value for the last row of the frame.
    Last(Expr),
    /// An aggregate of the rows in the frame.
    Aggregate(Aggregate),
}

impl WindowFunction {
    /// The expression whose values it returns or aggregates.
    pub fn argument(&self) -> Option<&Expr> {
        match self {
            Self::Shifted { value, .. } | Self::Nth(value, _) | Self::Last(value) => Some(value),
            Self::Aggregate(aggregate) => aggregate.argument.as_ref(),
            _ => None,
        }
    }

    fn sql_type(&self) -> SqlType {
        let sql_type = match self {
            Self::RowNumber | Self::Rank | Self::DenseRank | Self::Ntile(_) => SqlType::UNSIGNED,
            Self::PercentRank | Self::CumeDist => SqlType::Double,
            Self::Shifted { value, default, .. } => typing::type_of_alternatives([value, default]),
            Self::Nth(value, _) | Self::Last(value) => value.bound_type(),
            Self::Aggregate(aggregate) => aggregate.sql_type(&[]),
        };
        // MySQL passes these values through a temporary table, whose integers are INT or BIGINT.
        match sql_type {
            SqlType::Integer { bytes, unsigned } => {
                SqlType::Integer { bytes: if bytes < 4 { 4 } else { 8 }, unsigned }
            }
            SqlType::Enum(length) => SqlType::Varchar(length),
            other => other,
        }
    }
}

impl Window {
    /// Calls `visit` with each expression that reads the input row.
    pub fn each_expr_mut(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        self.partition
            .iter_mut()
            .chain(self.order.iter_mut().map(|order| &mut order.expr))
            .for_each(&mut *visit);
        self.frame.each_expr_mut(visit);
        match &mut self.function {
            WindowFunction::Aggregate(aggregate) => aggregate.each_expr_mut(visit),
            WindowFunction::Shifted { value, default, .. } => [value, default].into_iter().for_each(visit),
            WindowFunction::Nth(value, _) | WindowFunction::Last(value) => visit(value),
            _ => {}
        }
    }
}

/// The clauses of a window, including those that it inherits.
#[derive(Clone, Copy)]
pub(crate) struct Definition<'d> {
    /// Its name in error messages.
    pub name: &'d str,
    partition: &'d [Ast],
    pub order: &'d [ast::SortKey],
    pub frame: Option<&'d ast::Frame>,
}

impl<'d> Definition<'d> {
    fn named(name: &str, all: &'d [(String, ast::Window)], depth: usize) -> Result<Self, SqlError> {
        match all.iter().find(|(own, _)| same_name(own, name)) {
            Some((name, clauses)) => Definition::new(name, clauses, all, depth),
            _ => Err(SqlError::new(codes::NO_SUCH_WINDOW, format!("Window name '{name}' is not defined."))),
        }
    }

    /// `depth` counts the windows that inherit from this one.
    fn new(
        name: &'d str,
        clauses: &'d ast::Window,
        all: &'d [(String, ast::Window)],
        depth: usize,
    ) -> Result<Self, SqlError> {
        let own = Definition {
            name,
            partition: &clauses.partition_by,
            order: &clauses.order_by,
            frame: clauses.frame.as_deref(),
        };
        let Some(base) = &clauses.base else { return Ok(own) };
        if depth > all.len() {
            return Err(SqlError::new(
                codes::WINDOW_CYCLE,
                "There is a circularity in the window dependency graph.",
            ));
        }
        let base = Definition::named(base, all, depth + 1)?;
        if !own.partition.is_empty() {
            let text = "A window which depends on another cannot define partitioning.";
            return Err(SqlError::new(codes::WINDOW_PARTITION_INHERITED, text));
        }
        if base.frame.is_some() {
            let text = format!(
                "Window '{}' has a frame definition, so cannot be referenced by another window.",
                base.name
            );
            return Err(SqlError::new(codes::WINDOW_FRAME_INHERITED, text));
        }
        if !own.order.is_empty() && !base.order.is_empty() {
            let text = format!(
                "Window '{name}' cannot inherit '{}' since both contain an ORDER BY clause.",
                base.name
            );
            return Err(SqlError::new(codes::WINDOW_ORDER_INHERITED, text));
        }
        Ok(Definition {
            partition: base.partition,
            order: if own.order.is_empty() { base.order } else { own.order },
            ..own
        })
    }
}

/// Whether a function needs OVER.
pub(super) fn is_window_function(name: &str) -> bool {
    FUNCTIONS.contains(&name)
}

impl Binder<'_> {
    /// A call with OVER.
    pub(super) fn window_call(
        &self,
        name: &str,
        call: &ast::Call,
        over: &ast::Over,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        self.windowed(name, over, names, |names| self.window_function(name, call, names))
    }

    /// The value of the function that `bind` returns, over a window.
    pub(super) fn windowed(
        &self,
        name: &str,
        over: &ast::Over,
        names: &Names<'_>,
        bind: impl FnOnce(&Names<'_>) -> Result<WindowFunction, SqlError>,
    ) -> Result<Expr, SqlError> {
        let (Some(named), Some(query)) = (names.windows, names.frame) else {
            return Err(match names.clause {
                PARTITION_BY | ORDER_BY => SqlError::new(
                    codes::WINDOW_NESTED,
                    "You cannot nest a window function in the specification of a window.",
                ),
                _ => SqlError::new(
                    codes::MISPLACED_WINDOW,
                    format!("You cannot use the window function '{name}' in this context."),
                ),
            });
        };
        let names = Names { windows: None, ..*names };
        let function = bind(&names)?;
        let (partition, order, frame) = match over {
            ast::Over::Named(name) => self.window(Definition::named(name, named, 0)?, &names)?,
            ast::Over::Window(clauses) => {
                self.window(Definition::new("<unnamed window>", clauses, named, 0)?, &names)?
            }
        };
        let sql_type = function.sql_type();
        let window = Window { function, sql_type, partition, order, frame };
        let mut windows = query.windows.borrow_mut();
        let index = windows.iter().position(|known| *known == window).unwrap_or_else(|| {
            windows.push(window);
            windows.len() - 1
        });
        crate::queries::select::check_width(windows.len())?;
        Ok(Expr::Column(WINDOWS + index, sql_type))
    }

    /// Checks the WINDOW clause, whether or not its windows are used, and the number of sorts that the used ones need.
    pub(crate) fn check_windows(
        &self,
        named: &[(String, ast::Window)],
        names: &Names<'_>,
    ) -> Result<(), SqlError> {
        let (Some(query), Some(aggregates)) = (names.frame, names.aggregates) else { return Ok(()) };
        let before = (query.given.borrow().len(), query.applied.borrow().len(), aggregates.borrow().len());
        for (index, (name, _)) in named.iter().enumerate() {
            if named[..index].iter().any(|(other, _)| same_name(other, name)) {
                let text = format!("Window '{name}' is defined twice.");
                return Err(SqlError::new(codes::WINDOW_DEFINED_TWICE, text));
            }
            self.window(Definition::named(name, named, 0)?, &Names { windows: None, ..*names })?;
        }
        // Nothing reads what this check has added.
        query.given.borrow_mut().truncate(before.0);
        query.applied.borrow_mut().truncate(before.1);
        aggregates.borrow_mut().truncate(before.2);
        let (windows, mut orderings) = (query.windows.borrow(), Vec::new());
        for ordering in windows.iter().map(|window| (&window.partition, &window.order)) {
            if !orderings.contains(&ordering) {
                orderings.push(ordering);
            }
            if orderings.len() > ORDERINGS_MAX {
                return Err(SqlError::not_supported(format_args!(
                    "more than {ORDERINGS_MAX} window orderings in a query"
                )));
            }
        }
        Ok(())
    }

    fn window(
        &self,
        definition: Definition<'_>,
        names: &Names<'_>,
    ) -> Result<(Vec<Expr>, Vec<Order>, WindowFrame), SqlError> {
        let is_position =
            |key: &Ast| key.unwrapped().number().is_some_and(|text| text.parse::<u64>().is_ok());
        if definition.partition.iter().chain(definition.order.iter().map(|key| &key.expr)).any(is_position) {
            let text =
                format!("Window '{}': ORDER BY or PARTITION BY cannot refer to a position.", definition.name);
            return Err(SqlError::new(codes::WINDOW_POSITION, text));
        }
        // A window cannot refer to the select list.
        let names = |clause| Names { clause, selected: &[], ..*names };
        self.copy(|| {
            let key = |key| self.key(self.expr(key, &names(PARTITION_BY))?, &names(PARTITION_BY));
            let partition = definition.partition.iter().map(key).collect::<Result<_, _>>()?;
            let order = self.order_list(definition.order, &names(ORDER_BY))?;
            let frame = self.window_frame(&definition, &order, &names(ORDER_BY))?;
            Ok((partition, order, frame))
        })
    }

    fn window_function(
        &self,
        name: &str,
        call: &ast::Call,
        names: &Names<'_>,
    ) -> Result<WindowFunction, SqlError> {
        if let Some(kind) = AggregateKind::from_name(name) {
            refuse([(kind == AggregateKind::GroupConcat, "group_concat as window function")])?;
            let aggregate = self.aggregate(kind, call, names)?;
            let ignores_duplicates = matches!(kind, AggregateKind::Min | AggregateKind::Max);
            refuse([(aggregate.distinct && !ignores_duplicates, "<window function>(DISTINCT ..)")])?;
            return Ok(WindowFunction::Aggregate(Aggregate { distinct: false, ..aggregate }));
        }
        refuse([(name == "st_collect", "function ST_COLLECT")])?;
        let wrong = || syntax_error(format_args!("{name}() with these arguments is not a window function"));
        if call.distinct.is_some() || call.has_clauses() {
            return Err(wrong());
        }
        let count = |count: &Ast, least: u64| {
            let value = self.literal_number(count)?;
            value.as_ref().and_then(whole_number).filter(|count| *count >= least).ok_or_else(|| {
                SqlError::new(codes::WRONG_ARGUMENTS, format!("Incorrect arguments to {name}"))
            })
        };
        Ok(match (name, &call.arguments[..]) {
            ("row_number", []) => WindowFunction::RowNumber,
            ("rank", []) => WindowFunction::Rank,
            ("dense_rank", []) => WindowFunction::DenseRank,
            ("percent_rank", []) => WindowFunction::PercentRank,
            ("cume_dist", []) => WindowFunction::CumeDist,
            ("ntile", [buckets]) => WindowFunction::Ntile(count(buckets, 1)?),
            ("first_value", [value]) => WindowFunction::Nth(self.expr(value, names)?, 0),
            ("nth_value", [value, position]) => {
                WindowFunction::Nth(self.expr(value, names)?, count(position, 1)? - 1)
            }
            ("last_value", [value]) => WindowFunction::Last(self.expr(value, names)?),
            ("lag" | "lead", [value, rest @ ..]) if rest.len() <= 2 => {
                let rows = rest.first().map_or(Ok(1), |rows| count(rows, 0))?.min(i64::MAX as u64) as i64;
                let value = self.expr(value, names)?;
                let default = rest.get(1).map_or(Ok(Expr::NULL), |default| self.expr(default, names))?;
                let [value, default] =
                    self.alternatives(vec![value, default], names)?.try_into().expect("two operands");
                WindowFunction::Shifted { value, offset: if name == "lag" { -rows } else { rows }, default }
            }
            _ => return Err(wrong()),
        })
    }

    /// The value of a literal, a placeholder or a variable; `None` for other expressions.
    pub(super) fn literal_number(&self, number: &Ast) -> Result<Option<Datum>, SqlError> {
        if let Some(local) = self.local_of(number)? {
            self.volatile.set(true);
            return Ok(Some(self.values.get(local.slot).cloned().unwrap_or(Datum::Int(1))));
        }
        if !matches!(
            number,
            Ast::Literal(_) | Ast::Placeholder(_) | Ast::UserVariable(_) | Ast::SystemVariable(_)
        ) {
            return Ok(None);
        }
        Ok(match self.expr(number, &Names::none("field list"))? {
            // A statement that is only prepared has no values yet.
            value if value.placeholder().is_some() && self.values.is_empty() => {
                self.known_value(&value).map(|_| Datum::Int(1))
            }
            value => self.known_value(&value),
        })
    }
}

/// Refuses a WINDOW clause that is too long, before any call follows its chains of names.
pub(crate) fn check_named_count(named: &[(String, ast::Window)]) -> Result<(), SqlError> {
    match named.len() {
        ..=NAMED_MAX => Ok(()),
        _ => Err(SqlError::not_supported(format_args!("more than {NAMED_MAX} named windows in a query"))),
    }
}

/// A non-negative integer. Drivers may send it as a string.
pub(super) fn whole_number(value: &Datum) -> Option<u64> {
    value.text().parse().ok()
}
