//! The tree of an expression, and the walks over it.

use std::{fmt, sync::Arc};

use twofold_proto::row::collation::Collation;

use super::{Binary, Context, Conversion, Function, Unary, declaration::Declaration, stored_call::Awaited};
use crate::{error::SqlError, types::SqlType, value::Datum};

/// How a value is compared with a set.
#[derive(Clone, PartialEq, Debug)]
pub struct Quantified {
    /// The value.
    pub of: Expr,
    /// How.
    pub operator: Binary,
    /// With all, not with any.
    pub all: bool,
    /// By what texts compare.
    pub collation: Collation,
}

/// An expression, its names resolved.
#[derive(Clone, PartialEq, Debug)]
pub enum Expr {
    /// A value that the statement says, and its type.
    Constant(Datum, SqlType),
    /// The value of a placeholder.
    Parameter(usize),
    /// A column of the input.
    Column(usize, SqlType),
    /// A value that is given to the query, and its type.
    Given(usize, SqlType),
    /// How a value compares with a set that is given.
    Among(Box<Quantified>, usize),
    /// An operator of one operand.
    Unary(Unary, Box<Expr>),
    /// An operator of two.
    Binary(Binary, Box<Expr>, Box<Expr>),
    /// `AND` of all.
    All(Vec<Expr>),
    /// `OR` of all. A context recognizes a long list by its address.
    Any(Arc<Vec<Expr>>),
    /// `IN` a list. A context recognizes a long list by its address.
    In(Box<Expr>, Arc<Vec<Expr>>),
    /// `BETWEEN` two.
    Between(Box<Expr>, Box<(Expr, Expr)>),
    /// `LIKE` a pattern, with a character that escapes.
    Like(Box<Expr>, Box<Expr>, Option<char>),
    /// `CASE`: what conditions have to be equal to, unless they only have to hold; conditions and results; the result of `ELSE`.
    Case(Option<Box<Expr>>, Vec<(Expr, Expr)>, Option<Box<Expr>>),
    /// `CAST` to a type.
    Cast(Box<Expr>, SqlType),
    /// A function.
    Call(Function, Vec<Expr>),
    /// A comparison by a collation, or a text that is to be compared by it.
    Collated(Box<Expr>, Collation),
    /// What compares by its bytes as a value does by a collation.
    SortKey(Box<Expr>, Collation),
    /// An implicit conversion.
    Convert(Box<Expr>, Conversion),
    /// A call that the executor waits for, such as that of a stored function.
    Awaited(Box<Awaited>, Vec<Expr>),
    /// The value of a program's variable or result, whose declared type says more than an [`SqlType`].
    Declared(Box<Expr>, Box<Declaration>),
}

impl Expr {
    /// `OR` of these.
    pub fn any(parts: Vec<Expr>) -> Expr {
        Expr::Any(parts.into())
    }

    /// NULL.
    pub const NULL: Expr = Expr::Constant(Datum::Null, SqlType::Null);

    /// An expression of this operator.
    pub fn binary(operator: Binary, left: Expr, right: Expr) -> Expr {
        Expr::Binary(operator, Box::new(left), Box::new(right))
    }

    /// The same, negated if it is said so.
    pub fn negated(self, negated: bool) -> Expr {
        if negated { Expr::Unary(Unary::Not, Box::new(self)) } else { self }
    }

    /// Whether it compares texts, and is one of them or of others.
    pub fn compares(&self) -> bool {
        match self {
            Expr::Call(function, _) => function.compares(),
            Expr::Case(operand, ..) => operand.is_some(),
            _ => false,
        }
    }

    /// The arguments, if it is a call of this function.
    #[inline]
    pub fn arguments_of(&self, function: Function) -> Option<&[Expr]> {
        match self {
            Expr::Call(called, arguments) if *called == function => Some(arguments),
            _ => None,
        }
    }

    /// Whether it is a call of any kind of function, or has a declaration.
    pub fn is_call(&self) -> bool {
        matches!(self, Expr::Call(..) | Expr::Awaited(..) | Expr::Declared(..))
    }

    /// Calls with all expressions right within this one.
    pub fn each_child<'e>(&'e self, call: &mut dyn FnMut(&'e Expr)) {
        self.visit_children(call);
    }

    /// Like [`Expr::each_child`] without an indirect call, for the walks that every execution makes.
    #[inline]
    pub(crate) fn visit_children<'e>(&'e self, mut call: impl FnMut(&'e Expr)) {
        match self {
            Expr::Constant(..) | Expr::Parameter(_) | Expr::Column(..) | Expr::Given(..) => {}
            Expr::Among(quantified, _) => call(&quantified.of),
            Expr::Unary(_, inner)
            | Expr::Cast(inner, _)
            | Expr::Convert(inner, _)
            | Expr::Collated(inner, _)
            | Expr::Declared(inner, _)
            | Expr::SortKey(inner, _) => call(inner),
            Expr::Binary(_, left, right) | Expr::Like(left, right, _) => {
                call(left);
                call(right);
            }
            Expr::Any(list) => list.iter().for_each(call),
            Expr::All(list) | Expr::Call(_, list) | Expr::Awaited(_, list) => list.iter().for_each(call),
            Expr::In(of, list) => {
                call(of);
                list.iter().for_each(call);
            }
            Expr::Between(of, bounds) => {
                call(of);
                call(&bounds.0);
                call(&bounds.1);
            }
            Expr::Case(operand, cases, otherwise) => {
                operand.iter().for_each(|operand| call(operand));
                for (condition, result) in cases {
                    call(condition);
                    call(result);
                }
                otherwise.iter().for_each(|otherwise| call(otherwise));
            }
        }
    }

    /// Replaces all expressions right within this one.
    ///
    /// # Errors
    /// The first that `replace` gives.
    pub fn map_children(
        self,
        replace: &mut dyn FnMut(Expr) -> Result<Expr, SqlError>,
    ) -> Result<Expr, SqlError> {
        let list = |list: Vec<Expr>, replace: &mut dyn FnMut(Expr) -> Result<Expr, SqlError>| {
            list.into_iter().map(replace).collect::<Result<Vec<Expr>, SqlError>>()
        };
        Ok(match self {
            Expr::Constant(..) | Expr::Parameter(_) | Expr::Column(..) | Expr::Given(..) => self,
            Expr::Among(quantified, set) => {
                let of = replace(quantified.of)?;
                Expr::Among(Box::new(Quantified { of, ..*quantified }), set)
            }
            Expr::Unary(operator, inner) => Expr::Unary(operator, Box::new(replace(*inner)?)),
            Expr::Cast(inner, sql_type) => Expr::Cast(Box::new(replace(*inner)?), sql_type),
            Expr::Convert(inner, conversion) => Expr::Convert(Box::new(replace(*inner)?), conversion),
            Expr::Collated(inner, collation) => Expr::Collated(Box::new(replace(*inner)?), collation),
            Expr::SortKey(inner, collation) => Expr::SortKey(Box::new(replace(*inner)?), collation),
            Expr::Binary(operator, left, right) => Expr::binary(operator, replace(*left)?, replace(*right)?),
            Expr::Like(of, pattern, escape) => {
                Expr::Like(Box::new(replace(*of)?), Box::new(replace(*pattern)?), escape)
            }
            Expr::All(parts) => Expr::All(list(parts, replace)?),
            Expr::Any(parts) => Expr::any(list(Arc::unwrap_or_clone(parts), replace)?),
            Expr::Call(function, arguments) => Expr::Call(function, list(arguments, replace)?),
            Expr::Awaited(call, arguments) => Expr::Awaited(call, list(arguments, replace)?),
            Expr::Declared(inner, declaration) => Expr::Declared(Box::new(replace(*inner)?), declaration),
            Expr::In(of, parts) => {
                Expr::In(Box::new(replace(*of)?), list(Arc::unwrap_or_clone(parts), replace)?.into())
            }
            Expr::Between(of, bounds) => {
                let bounds = Box::new((replace(bounds.0)?, replace(bounds.1)?));
                Expr::Between(Box::new(replace(*of)?), bounds)
            }
            Expr::Case(operand, cases, otherwise) => {
                let operand = operand.map(|operand| replace(*operand).map(Box::new)).transpose()?;
                let mut replaced = Vec::with_capacity(cases.len());
                for (condition, result) in cases {
                    replaced.push((replace(condition)?, replace(result)?));
                }
                let otherwise = otherwise.map(|otherwise| replace(*otherwise).map(Box::new)).transpose()?;
                Expr::Case(operand, replaced, otherwise)
            }
        })
    }

    /// How many expressions it consists of. A long string counts as many as would take the same memory.
    pub fn size(&self) -> usize {
        let mut size =
            if let Expr::Constant(value, _) = self { 1 + value.bytes() / size_of::<Expr>() } else { 1 };
        self.each_child(&mut |child| size += child.size());
        size
    }

    /// Calls with the columns of the input that it reads.
    #[inline]
    pub fn each_column(&self, call: &mut dyn FnMut(usize)) {
        #[inline(never)]
        fn of_operands(expr: &Expr, call: &mut dyn FnMut(usize)) {
            expr.visit_children(|child| child.each_column(call));
        }
        match self {
            Expr::Column(index, _) => call(*index),
            Expr::Constant(..) | Expr::Parameter(_) => {}
            _ => of_operands(self, call),
        }
    }

    /// The same of a row that has other columns: each is replaced by what `place` makes of it.
    #[must_use]
    pub fn with_columns(&self, place: &dyn Fn(usize, SqlType) -> Expr) -> Expr {
        fn replaced(expr: Expr, place: &dyn Fn(usize, SqlType) -> Expr) -> Result<Expr, SqlError> {
            match expr {
                Expr::Column(index, sql_type) => Ok(place(index, sql_type)),
                other => other.map_children(&mut |child| replaced(child, place)),
            }
        }
        // Nothing here fails.
        replaced(self.clone(), place).unwrap_or(Expr::NULL)
    }

    /// Whether it reads no column and is not [volatile](Expr::is_volatile).
    pub fn is_constant(&self) -> bool {
        let mut constant = match self {
            Expr::Column(..) | Expr::Awaited(..) => return false,
            Expr::Constant(..) | Expr::Parameter(_) => return true,
            Expr::Call(function, _) => !function.is_volatile(),
            _ => true,
        };
        self.visit_children(|child| constant = constant && child.is_constant());
        constant
    }

    /// Whether each evaluation can give another value, as with RAND.
    pub fn is_volatile(&self) -> bool {
        let mut volatile = matches!(self, Expr::Call(function, _) if function.is_volatile())
            || matches!(self, Expr::Awaited(..));
        self.each_child(&mut |child| volatile = volatile || child.is_volatile());
        volatile
    }

    /// The parts of which all have to hold.
    pub fn conjuncts(&self) -> &[Expr] {
        match self {
            Expr::All(list) => list,
            other => std::slice::from_ref(other),
        }
    }

    /// Its value, if it consists of literals and operators alone and can be computed.
    pub fn literal_value(&self) -> Option<Datum> {
        fn is_literal(expr: &Expr) -> bool {
            let mut literal =
                !matches!(expr, Expr::Parameter(_) | Expr::Column(..) | Expr::Given(..) | Expr::Among(..))
                    && !expr.is_call();
            expr.each_child(&mut |child| literal = literal && is_literal(child));
            literal
        }
        is_literal(self).then(|| self.evaluate(&[], &Context::default()).ok())?
    }
}

/// For golden tests, and for EXPLAIN.
impl fmt::Display for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, list: &[Expr], by: &str| -> fmt::Result {
            for (index, expr) in list.iter().enumerate() {
                write!(f, "{}{expr}", if index > 0 { by } else { "" })?;
            }
            Ok(())
        };
        let call = |f: &mut fmt::Formatter<'_>, name: &str, arguments: &[Expr]| -> fmt::Result {
            write!(f, "{name}(")?;
            list(f, arguments, ", ")?;
            f.write_str(")")
        };
        match self {
            Expr::Constant(
                datum @ (Datum::Text(_)
                | Datum::Json(..)
                | Datum::Date(_)
                | Datum::DateTime(_)
                | Datum::Time(_)),
                _,
            ) => {
                write!(f, "'{}'", datum.text())
            }
            Expr::Constant(datum, _) => f.write_str(&datum.text()),
            Expr::Parameter(index) => write!(f, "?{index}"),
            Expr::Column(index, _) => write!(f, "#{index}"),
            Expr::Given(index, _) => write!(f, "!{index}"),
            Expr::Among(quantified, index) => {
                let Quantified { of, operator, all, .. } = &**quantified;
                write!(f, "{operator:?}{}({of}: !{index})", if *all { "All" } else { "Any" })
            }
            Expr::Unary(operator, inner) => write!(f, "{operator:?}({inner})"),
            Expr::Binary(operator, left, right) => write!(f, "{operator:?}({left}, {right})"),
            Expr::All(parts) => {
                f.write_str("All(")?;
                list(f, parts, ", ")?;
                f.write_str(")")
            }
            Expr::Any(parts) => {
                f.write_str("Any(")?;
                list(f, parts, ", ")?;
                f.write_str(")")
            }
            Expr::In(of, parts) => {
                write!(f, "In({of}: ")?;
                list(f, parts, ", ")?;
                f.write_str(")")
            }
            Expr::Between(of, bounds) => write!(f, "Between({of}: {}, {})", bounds.0, bounds.1),
            Expr::Like(of, pattern, _) => write!(f, "Like({of}, {pattern})"),
            Expr::Case(operand, cases, otherwise) => {
                f.write_str("Case(")?;
                if let Some(operand) = operand {
                    write!(f, "{operand} = ")?;
                }
                for (condition, result) in cases {
                    write!(f, "{condition}: {result}, ")?;
                }
                match otherwise {
                    Some(otherwise) => write!(f, "{otherwise})"),
                    None => f.write_str("NULL)"),
                }
            }
            Expr::Cast(inner, sql_type) => write!(f, "Cast({inner}: {sql_type})"),
            Expr::Collated(inner, _)
            | Expr::SortKey(inner, _)
            | Expr::Convert(inner, _)
            | Expr::Declared(inner, _) => inner.fmt(f),
            Expr::Call(function, arguments) => call(f, function.name(), arguments),
            Expr::Awaited(awaited, arguments) => call(f, awaited.callee.name(), arguments),
        }
    }
}
