//! By which collation texts of a statement compare.

use twofold_expr::{
    charset::{Charset, Encoding},
    collation::{Derivation, binary_of, illegal},
    error::SqlError,
    expression::{
        Conversion, Function,
        function::{Argument, Strings},
        tree::Expr,
    },
    types::SqlType,
};
use twofold_proto::row::collation::{Collation, Repertoire};

use super::{
    local::result_collation,
    names::{AGGREGATES, Names},
    subquery::Given,
    variable::variable_collation,
};
use crate::{
    Binder, WINDOWS,
    tree::BoundTable,
    tree::{Made, Rows, Select, Source, What, WindowFunction},
};

impl Select {
    /// Whether MySQL makes an ordinary column of this item when it materializes the query: an aggregate, or a function's result.
    pub(crate) fn materializes(&self, item: usize) -> bool {
        let value = match (&self.output[item].expr, &self.group) {
            (Expr::Column(at, _), Some(group)) => group.keys.get(*at),
            (expr, _) => Some(expr),
        };
        !self.is_mergeable() && value.is_none_or(|value| result_collation(value).is_some())
    }
}

impl Names<'_> {
    /// Why an expression compares as it does.
    ///
    /// # Errors
    /// 1267 where COLLATE says different things of it.
    pub fn derivation(&self, expr: &Expr) -> Result<Derivation, SqlError> {
        use Derivation::*;
        match expr.sql_type(&[]) {
            SqlType::Json if !matches!(expr, Expr::Collated(..)) => {
                return Ok(Implicit(Collation::PaddedBinary));
            }
            sql_type if !sql_type.is_text() => return Ok(Ignorable),
            _ => {}
        }
        let made = match expr {
            Expr::Collated(inner, _) if inner.compares() => self.derivation(inner)?,
            Expr::Collated(_, collation) => Explicit(*collation),
            Expr::Column(index, _) => self.derivation_of_column(*index)?,
            Expr::Given(index, _) => match self.frame.map(|frame| frame.given.borrow()) {
                Some(given) => match (given.get(*index), self.frame.and_then(|frame| frame.parent)) {
                    (Some(Given::Outer(expr)), Some(parent)) => parent.derivation(expr)?,
                    (Some(Given::Subquery(subquery)), _) => subquery.select.output[0].derivation,
                    _ => Derivation::LITERAL,
                },
                None => Derivation::LITERAL,
            },
            Expr::Case(_, cases, otherwise) => {
                self.of_all(cases.iter().map(|(_, result)| result).chain(otherwise.as_deref()))?
            }
            _ if let Some(own) = variable_collation(expr) => UserVariable(own),
            Expr::Call(Function::Assign, arguments) => self.of_all(arguments.get(1))?,
            _ if let Some(own) = result_collation(expr) => Coercible(Some(own)),
            // A variable of a stored program.
            Expr::Convert(inner, Conversion::Declare(_)) if matches!(**inner, Expr::Collated(..)) => {
                Implicit(inner.split_collated().1)
            }
            Expr::Convert(inner, _) => self.derivation(inner)?,
            Expr::Call(Function::Recode, arguments) => {
                let charset = arguments.get(1).and_then(Expr::literal_value).unwrap_or_default().text();
                Implicit(Encoding::from(Charset::from_name(&charset).unwrap_or_default()).collation)
            }
            Expr::Call(function, arguments) => match function.strings() {
                Strings::Connection | Strings::Binary => Derivation::LITERAL,
                Strings::Json => Coercible(Some(Collation::PaddedBinary)),
                Strings::First => self.of_all(arguments.first())?,
                Strings::All => self.of_all(strings_of(*function, arguments))?,
            },
            _ => Derivation::LITERAL,
        };
        Ok(match made {
            // Text that is made of numbers is as good as a literal.
            Ignorable => Derivation::LITERAL,
            // Text that is computed from conflicting collations sorts and groups by code point.
            Mixed(first, second) if matches!(expr, Expr::Call(..) | Expr::Case(..)) => {
                Mixed(binary_of(first), second)
            }
            other => other,
        })
    }

    pub(super) fn of_all<'e>(&self, all: impl IntoIterator<Item = &'e Expr>) -> Result<Derivation, SqlError> {
        all.into_iter().try_fold(Derivation::Ignorable, |before, expr| before.and(self.derivation(expr)?))
    }

    /// Whether it is a cast, or a column of JSON_TABLE or a system view. These take precedence over literals of any collation.
    fn is_connection_text(&self, expr: &Expr) -> bool {
        let is_computed = |source: &Source| {
            source.is_mysql_system_table()
                || matches!(source.rows, Rows::Made(Made { what: What::Json(..) | What::Supplied, .. }))
        };
        // A lateral JSON_TABLE is bound as a derived table.
        let is_lateral = |source: &Source| {
            source
                .derived()
                .is_some_and(|select| matches!(&select.from.sources[..], [only] if is_computed(only)))
        };
        matches!(expr, Expr::Cast(..))
            || self.referenced(expr).is_some_and(|(source, _)| is_computed(source) || is_lateral(source))
    }

    fn derivation_of_column(&self, index: usize) -> Result<Derivation, SqlError> {
        if let Some(source) = self.sources.iter().find(|source| source.range().contains(&index)) {
            return Ok(source.derivation(index - source.offset));
        }
        if let (Some(place), Some(frame)) = (index.checked_sub(WINDOWS), self.frame) {
            return match frame.windows.borrow().get(place).map(|window| &window.function) {
                Some(WindowFunction::Shifted { value, default, .. }) => self.of_all([value, default]),
                function => self.of_all(function.and_then(WindowFunction::argument)),
            };
        }
        if let Some(place) = index.checked_sub(AGGREGATES) {
            let aggregates = self.aggregates.map(|aggregates| aggregates.borrow());
            let argument = aggregates.as_ref().and_then(|all| all.get(place)?.argument.as_ref());
            return argument.map_or(Ok(Derivation::LITERAL), |argument| self.derivation(argument));
        }
        // Behind the columns are answers of subqueries, or the row that was to be inserted.
        let width = self.sources.last().map_or(0, |source| source.range().end);
        if self.new_row {
            return self.derivation_of_column(index - width);
        }
        let applied = self.frame.map(|frame| (frame.applied.borrow(), frame.first_answer()));
        let answer = applied.as_ref().and_then(|(applied, width)| applied.get(index.checked_sub(*width)?));
        Ok(answer.map_or(Derivation::LITERAL, |apply| apply.subquery.select.output[0].derivation))
    }
}

impl Binder<'_> {
    /// By what a value compares with others like it.
    pub(crate) fn collation(&self, derivation: Derivation) -> Collation {
        self.session.collation_for_cluster(derivation.collation(self.session.collation()))
    }

    /// By what the values of a group key compare. An ENUM's position 0 equals its member `''` in every collation but the binary one.
    pub(crate) fn grouping_collation(
        &self,
        key: &Expr,
        derivation: Derivation,
        names: &Names<'_>,
    ) -> Collation {
        let has_empty_member = |(table, at): (&BoundTable, usize)| {
            !table.columns[at].is_set && table.schema.column(at).members().iter().any(String::is_empty)
        };
        match matches!(key.bound_type(), SqlType::Enum(_)) && names.origin(key).is_some_and(has_empty_member)
        {
            true => Collation::Binary,
            false => self.collation(derivation),
        }
    }

    /// Keeps the columns of a system view case-insensitive where the connection's literals are not.
    pub(crate) fn with_system_collation(&self, mut source: Source) -> Source {
        if self.session.collation().is_case_sensitive() && source.is_mysql_system_table() {
            let of_column = |at| match source.derivation(at) {
                Derivation::LITERAL => Derivation::Implicit(Collation::Mb3GeneralCi),
                other => other,
            };
            source.derivations = (0..source.width()).map(of_column).collect();
        }
        source
    }

    /// A derivation as a select list records it.
    pub(crate) fn recorded(&self, derivation: Derivation) -> Derivation {
        match derivation {
            Derivation::LITERAL => Derivation::Coercible(self.recorded_for_literals()),
            other => other,
        }
    }

    fn recorded_for_literals(&self) -> Option<Collation> {
        let own = self.session.collation();
        if !self.within.is_some_and(|within| within.changes_collation) {
            None
        } else if own.repertoire() == Repertoire::Unicode {
            Some(own)
        } else {
            // Text is not narrowed to the view's character set, whose collations equate all characters outside it.
            own.is_case_sensitive().then_some(Collation::PaddedBinary)
        }
    }

    /// By what values compare with each other; `None` if there are not two texts among them.
    ///
    /// # Errors
    /// 1267 if they do not.
    pub(crate) fn together(
        &self,
        all: impl IntoIterator<Item = Derivation>,
    ) -> Result<Option<Collation>, SqlError> {
        let texts = all.into_iter().filter(|one| *one != Derivation::Ignorable);
        let (count, together) = texts.fold((0, Ok(Derivation::Ignorable)), |(count, before), one| {
            (count + 1, before.and_then(|before: Derivation| before.and(one)))
        });
        match together? {
            _ if count < 2 => Ok(None),
            Derivation::Mixed(a, b) => Err(illegal(a, b, "IMPLICIT")),
            together => Ok(Some(self.collation(together))),
        }
    }

    /// By what these compare with each other; `None` if there are not two texts among them.
    ///
    /// # Errors
    /// 1267 if they do not.
    pub(super) fn collation_of<'e>(
        &self,
        operands: impl IntoIterator<Item = &'e Expr>,
        names: &Names<'_>,
    ) -> Result<Option<Collation>, SqlError> {
        let (mut all, mut has_connection_text, mut declared) = (Vec::new(), false, None);
        for operand in operands {
            let derivation = names.derivation(operand)?;
            has_connection_text |= derivation == Derivation::LITERAL && names.is_connection_text(operand);
            declared =
                declared.or(result_collation(operand).filter(|own| own.repertoire() == Repertoire::Unicode));
            all.push(derivation);
        }
        let are_literals =
            all.iter().all(|one| matches!(one, Derivation::Coercible(_) | Derivation::Ignorable));
        Ok(self.together(all)?.map(|common| match declared {
            _ if are_literals && has_connection_text => self.session.collation(),
            // MySQL refuses a conflict between a function's result and a literal.
            Some(declared) if are_literals && !common.is_by_code_point() => declared,
            _ => common,
        }))
    }
}

/// The arguments from which a function's strings take their character set and collation.
pub(super) fn strings_of(function: Function, arguments: &[Expr]) -> impl Iterator<Item = &Expr> {
    let is_string =
        move |index: usize| matches!(function.argument(index), Argument::Text | Argument::Alternative);
    arguments.iter().enumerate().filter(move |(index, _)| is_string(*index)).map(|(_, argument)| argument)
}
