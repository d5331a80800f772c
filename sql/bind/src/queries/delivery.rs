//! Queries whose rows are not simply sent: SQL_CALC_FOUND_ROWS, SELECT … INTO, and SET with subqueries.

use twofold_expr::{
    aggregate::AggregateKind,
    collation::Derivation,
    error::{SqlError, codes},
    expression::{Function, tree::Expr},
};
use twofold_sql_syntax::{Syntax, VariableName, ast};

use crate::{
    Binder,
    expressions::{local::stored_member, names::Names, subquery::Frame},
    tree::{From, Output, Select, Setting, Statement},
};

/// What becomes of the rows of a statement's outermost query.
#[derive(Clone, PartialEq, Debug, Default)]
pub enum Delivery {
    /// They are sent to the client.
    #[default]
    Send,
    /// SQL_CALC_FOUND_ROWS: the query runs without its LIMIT clause, which only selects the rows that are sent.
    CountAll {
        /// The most rows to send.
        limit: Option<Expr>,
        /// The rows to skip first.
        offset: Option<Expr>,
    },
    /// There must be at most one row, which the expressions of these settings read.
    Assign {
        /// The variables and their values.
        settings: Vec<Setting>,
        /// Whether it stands for SET, DO, the arguments of CALL, or a condition or value in a stored program.
        is_evaluation: bool,
    },
}

impl Binder<'_> {
    /// Binds a query that is a statement.
    pub(crate) fn select_statement(&self, query: &ast::Query) -> Result<Statement, SqlError> {
        let mut select = self.query(query, None)?;
        if !self.parsed.into.is_empty() {
            select.delivery =
                Delivery::Assign { settings: self.variables_of(&mut select)?, is_evaluation: false };
        } else if query.body.first_select().is_some_and(|first| first.counts_all) {
            select.delivery = Delivery::CountAll { limit: select.limit.take(), offset: select.offset.take() };
        }
        Ok(Statement::Select(Box::new(select)))
    }

    fn variables_of(&self, select: &mut Select) -> Result<Vec<Setting>, SqlError> {
        if self.parsed.into.len() != select.output.len() {
            let text = "The used SELECT statements have a different number of columns";
            return Err(SqlError::new(codes::UNION_COLUMNS, text));
        }
        for (index, target) in self.parsed.into.iter().enumerate() {
            // Only the select list knows the members of an ENUM, and the format of a number.
            if let VariableName::Local(name) = target
                && let Some(variable) = self.local(&[], name)?
            {
                select.prepare_copy(index, variable.sql_type);
                if variable.sql_type.is_number() {
                    select.convert_output(index, variable.sql_type, |value, _| stored_member(value));
                }
            }
        }
        let derivations: Vec<Derivation> = select.output.iter().map(|item| item.derivation).collect();
        let is_local = |target| matches!(target, &VariableName::Local(_));
        let values = match self.parsed.into.iter().all(is_local) && select.distinct.is_none() {
            true => lifted(select),
            false => select
                .output
                .iter()
                .enumerate()
                .map(|(index, item)| Expr::Column(index, item.expr.bound_type()))
                .collect(),
        };
        self.parsed
            .into
            .iter()
            .zip(values)
            .zip(derivations)
            .map(|((target, value), derivation)| self.assign_to(target, value, derivation))
            .collect()
    }

    /// Refuses SQL_CALC_FOUND_ROWS anywhere but in the first SELECT of a statement that returns rows.
    pub(super) fn check_found_rows(&self, select: &ast::Select) -> Result<(), SqlError> {
        if !select.counts_all {
            return Ok(());
        }
        let query = match self.parsed.statement.explained() {
            Syntax::Query(query) => query,
            Syntax::CreateAs(create) => &create.query,
            _ => return Err(misplaced_found_rows()),
        };
        match query.body.first_select().is_some_and(|first| std::ptr::eq(first, select)) {
            true => crate::refuse([(!self.parsed.into.is_empty(), "SQL_CALC_FOUND_ROWS with INTO")]),
            false => Err(misplaced_found_rows()),
        }
    }

    /// The statement for the settings that `bind` gives. Values with subqueries or stored functions become the select list of a query.
    pub(crate) fn settings_statement(
        &self,
        bind: impl FnOnce(&Names<'_>) -> Result<Vec<Setting>, SqlError>,
    ) -> Result<Statement, SqlError> {
        let (from, frame) = (From::default(), Frame::default());
        frame.width.set(Some(0));
        let mut settings = bind(&Names { frame: Some(&frame), ..Names::of(&from, "field list") })?;
        let (given, applied) = (frame.given.take(), frame.applied.take());
        if given.is_empty() && applied.is_empty() && !self.calls_functions.get() {
            return Ok(Statement::Set(settings));
        }
        let mut output = Vec::new();
        for setting in &mut settings {
            if let Setting::User(_, value, _)
            | Setting::Variable(_, Some(value))
            | Setting::Local(_, value)
            | Setting::Discard(value) = setting
            {
                let expr = std::mem::replace(value, Expr::Column(output.len(), value.bound_type()));
                output.push(Output {
                    name: String::new(),
                    expr,
                    column: None,
                    derivation: Derivation::LITERAL,
                });
            }
        }
        let delivery = Delivery::Assign { settings, is_evaluation: true };
        Ok(Statement::Select(Box::new(Select { given, applied, output, delivery, ..Select::of(from) })))
    }
}

/// Whether an expression needs the state of a running statement.
pub fn needs_statement(expr: &Expr) -> bool {
    use Function::{
        GetLock, InsertId, IsFreeLock, IsUsedLock, ReleaseAllLocks, ReleaseLock, SetInsertId, Sleep,
    };
    crate::rewrite::conditions::contains(expr, &|part| {
        matches!(
            part,
            Expr::Call(
                InsertId
                    | SetInsertId
                    | GetLock
                    | ReleaseLock
                    | ReleaseAllLocks
                    | IsFreeLock
                    | IsUsedLock
                    | Sleep,
                _
            )
        )
    })
}

/// Takes the computations out of a select list, and returns them as expressions of its new items. As in MySQL, they are then
/// evaluated like assignments: strictly, and each after the earlier variables have their values.
fn lifted(select: &mut Select) -> Vec<Expr> {
    fn lift(expr: Expr, items: &mut Vec<Output>, original: &Output) -> Expr {
        let needs_query = match &expr {
            Expr::Column(..) | Expr::Given(..) | Expr::Among(..) => true,
            // Together with its operand it is exact, also in the hour that a time zone repeats.
            Expr::Call(Function::ToUtc, _) => true,
            Expr::Awaited(..) => true,
            Expr::Call(function, _) if function.is_newer() => *function == Function::Match,
            Expr::Declared(..) => false,
            // A long value need not leave its data node.
            _ => {
                let mut is_cheaper = false;
                expr.each_child(&mut |child| {
                    is_cheaper |= matches!(child, Expr::Column(_, of) if of.is_long())
                });
                is_cheaper && !expr.compares()
            }
        };
        if !needs_query {
            return expr.map_children(&mut |child| Ok(lift(child, items, original))).unwrap_or(Expr::NULL);
        }
        let value = Expr::Column(items.len(), expr.bound_type());
        items.push(Output { expr, name: String::new(), ..*original });
        value
    }
    let has_average = select
        .group
        .iter()
        .flat_map(|group| &group.aggregates)
        .any(|aggregate| aggregate.kind == AggregateKind::Avg);
    let (mut items, mut values) = (Vec::new(), Vec::new());
    for item in std::mem::take(&mut select.output) {
        // An item is rounded to its scale, which would change a computation with an average.
        if item.expr.is_volatile()
            || needs_statement(&item.expr)
            || (has_average || !select.windows.is_empty()) && !item.expr.is_constant()
        {
            values.push(Expr::Column(items.len(), item.expr.bound_type()));
            items.push(item);
        } else {
            values.push(lift(item.expr.clone(), &mut items, &item));
        }
    }
    if items.is_empty() {
        items.push(Output {
            name: String::new(),
            expr: Expr::NULL,
            column: None,
            derivation: Derivation::LITERAL,
        });
    }
    select.output = items;
    values
}

fn misplaced_found_rows() -> SqlError {
    SqlError::new(codes::MISPLACED_OPTION, "Incorrect usage/placement of 'SQL_CALC_FOUND_ROWS'")
}
