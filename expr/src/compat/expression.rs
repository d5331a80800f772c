//! The released view of [`tree::Expr`].

#![deprecated = "a frozen view of an internal type, which lacks newer features"]

use std::fmt;

use twofold_proto::{
    collation::{Collation, Collator},
    stored_program::ProgramKey,
};

use super::{
    collation::{add_marks, take_marks},
    released::{Released, all_current},
};
use crate::{
    delegated,
    error::SqlError,
    expression::{
        Binary, Context, Conversion, Function, Set, Unary, evaluate, function::Repeated, set, tree, typing,
    },
    key,
    program::call_codec,
    released,
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};

released! {
    #[derive(Clone, PartialEq, Debug)]
    struct Quantified = tree::Quantified [|it| add_marks(&mut it.of, it.collation), |it| take_marks(&mut it.of, &mut it.collation)] {
        of => Expr,
        operator: Binary,
        all: bool,
        collation => Collation,
    }
}

/// An expression. The calls and collations that it has no variants for appear as they are encoded.
#[derive(Clone, PartialEq, Debug)]
pub enum Expr {
    Constant(Datum, SqlType),
    Parameter(usize),
    Column(usize, SqlType),
    Given(usize, SqlType),
    Among(Box<Quantified>, usize),
    Unary(Unary, Box<Expr>),
    Binary(Binary, Box<Expr>, Box<Expr>),
    All(Vec<Expr>),
    Any(Vec<Expr>),
    In(Box<Expr>, Vec<Expr>),
    Between(Box<Expr>, Box<(Expr, Expr)>),
    Like(Box<Expr>, Box<Expr>, Option<char>),
    Case(Option<Box<Expr>>, Vec<(Expr, Expr)>, Option<Box<Expr>>),
    Cast(Box<Expr>, SqlType),
    Call(Function, Vec<Expr>),
    Collated(Box<Expr>, Collation),
    SortKey(Box<Expr>, Collation),
    Convert(Box<Expr>, Conversion),
}

/// Matches `$expr` of the enum `$from`, and builds the same variant of `$to` with `$convert` applied to each operand.
macro_rules! same_variant {
    ($expr:expr, $from:ident, $to:ident, $convert:path, $($other:pat => $result:expr),*) => {
        match $expr {
            $($other => $result,)*
            $from::Constant(value, of) => $to::Constant(value.clone(), *of),
            $from::Parameter(index) => $to::Parameter(*index),
            $from::Column(index, of) => $to::Column(*index, *of),
            $from::Given(index, of) => $to::Given(*index, *of),
            $from::Among(quantified, set) => $to::Among($convert(quantified), *set),
            $from::Unary(operator, inner) => $to::Unary(*operator, $convert(inner)),
            $from::Binary(operator, left, right) => $to::Binary(*operator, $convert(left), $convert(right)),
            $from::All(parts) => $to::All($convert(parts)),
            $from::Any(parts) => $to::Any($convert(parts)),
            $from::In(of, list) => $to::In($convert(of), $convert(list)),
            $from::Between(of, bounds) => $to::Between($convert(of), $convert(bounds)),
            $from::Like(of, pattern, escape) => $to::Like($convert(of), $convert(pattern), *escape),
            $from::Case(of, cases, otherwise) => $to::Case($convert(of), $convert(cases), $convert(otherwise)),
            $from::Cast(inner, to) => $to::Cast($convert(inner), *to),
            $from::Call(function, arguments) => $to::Call(*function, $convert(arguments)),
            $from::Collated(inner, by) => $to::Collated($convert(inner), $convert(by)),
            $from::SortKey(inner, by) => $to::SortKey($convert(inner), $convert(by)),
            $from::Convert(inner, conversion) => $to::Convert($convert(inner), *conversion),
        }
    };
}

impl Released for Expr {
    type Current = tree::Expr;

    fn of(current: &tree::Expr) -> Expr {
        use tree::Expr as Current;
        let marked = |operand: &Current, by| {
            let mut operand = operand.clone();
            add_marks(&mut operand, by);
            Box::new(Expr::of(&operand))
        };
        same_variant!(current, Current, Expr, Released::of,
            Current::Named(..) | Current::Awaited(..) | Current::Declared(..) => {
                Expr::Call(Function::Stored, Released::of(&call_codec::flattened(current)))
            },
            Current::Collated(inner, by @ (Collator::AS_CI | Collator::AS_CS)) => Expr::Collated(marked(inner, *by), by.base()),
            Current::SortKey(inner, by @ (Collator::AS_CI | Collator::AS_CS)) => Expr::SortKey(marked(inner, *by), by.base())
        )
    }

    fn current(&self) -> tree::Expr {
        use tree::Expr as Current;
        let mut current = same_variant!(self, Expr, Current, Released::current,
            Expr::Call(Function::Stored, values) => call_codec::restored(values.current())
        );
        if let Current::Collated(operand, by) | Current::SortKey(operand, by) = &mut current {
            take_marks(operand, by);
        }
        current
    }
}

impl Expr {
    pub const NULL: Expr = Expr::Constant(Datum::Null, SqlType::Null);

    /// The part of this expression that corresponds to `part`, which is within `current`, its conversion.
    #[doc(hidden)]
    pub fn counterpart(&self, current: &tree::Expr, part: &tree::Expr) -> Option<&Expr> {
        if let Expr::SortKey(operand, Collation::Binary) = self
            && !matches!(current, tree::Expr::SortKey(_, Collator::BINARY))
        {
            return operand.counterpart(current, part);
        }
        if std::ptr::eq(current, part) {
            return Some(self);
        }
        let (mut own, mut converted) = (Vec::new(), Vec::new());
        self.each_child(&mut |child| own.push(child));
        current.each_child(&mut |child| converted.push(child));
        let skipped = if own.len() > converted.len() { call_codec::FIRST_ARGUMENT } else { 0 };
        own.into_iter()
            .skip(skipped)
            .zip(converted)
            .find_map(|(own, converted)| own.counterpart(converted, part))
    }

    /// Applies a function that returns a part of its argument.
    #[doc(hidden)]
    pub fn part(&self, find: impl FnOnce(&tree::Expr) -> &tree::Expr) -> &Expr {
        let current = self.current();
        self.counterpart(&current, find(&current)).unwrap_or(self)
    }

    pub fn each_child<'e>(&'e self, call: &mut dyn FnMut(&'e Expr)) {
        match self {
            Expr::Constant(..) | Expr::Parameter(_) | Expr::Column(..) | Expr::Given(..) => {}
            Expr::Among(quantified, _) => call(&quantified.of),
            Expr::Unary(_, inner)
            | Expr::Cast(inner, _)
            | Expr::Convert(inner, _)
            | Expr::Collated(inner, _)
            | Expr::SortKey(inner, _) => call(inner),
            Expr::Binary(_, left, right) | Expr::Like(left, right, _) => {
                [&**left, right].into_iter().for_each(call)
            }
            Expr::All(list) | Expr::Any(list) | Expr::Call(_, list) => list.iter().for_each(call),
            Expr::In(of, list) => [&**of].into_iter().chain(list).for_each(call),
            Expr::Between(of, bounds) => [&**of, &bounds.0, &bounds.1].into_iter().for_each(call),
            Expr::Case(of, cases, otherwise) => {
                let cases = cases.iter().flat_map(|(condition, result)| [condition, result]);
                of.as_deref().into_iter().chain(cases).chain(otherwise.as_deref()).for_each(call);
            }
        }
    }

    pub fn map_children(
        self,
        replace: &mut dyn FnMut(Expr) -> Result<Expr, SqlError>,
    ) -> Result<Expr, SqlError> {
        // The constants that identify a stored function are children here.
        if let Expr::Call(function, arguments) = self {
            return Ok(Expr::Call(function, arguments.into_iter().map(replace).collect::<Result<_, _>>()?));
        }
        Ok(Expr::of(&self.current().map_children(&mut |child| Ok(replace(Expr::of(&child))?.current()))?))
    }

    pub fn conjuncts(&self) -> &[Expr] {
        if let Expr::All(list) = self { list } else { std::slice::from_ref(self) }
    }

    pub fn sorted(&self) -> (&Expr, Collation) {
        (self.part(|key| key.split_sort_key().0), self.current().split_sort_key().1.base())
    }

    pub fn utc_operand(&self) -> Option<&Expr> {
        let current = self.current();
        self.counterpart(&current, current.utc_operand()?)
    }

    pub fn borrow<'v>(
        &'v self,
        row: &'v [Datum],
        context: &'v Context<'_>,
        computed: &'v mut Datum,
    ) -> Result<&'v Datum, SqlError> {
        match self {
            Expr::Constant(value, _) => Ok(value),
            Expr::Column(index, _) if let Some(value) = row.get(*index) => Ok(value),
            Expr::Parameter(index) if let Some(value) = context.parameters.get(*index) => Ok(value),
            _ => self.evaluate_into(row, context, computed).map(|()| &*computed),
        }
    }

    pub fn binary(operator: Binary, left: Expr, right: Expr) -> Expr {
        Expr::Binary(operator, Box::new(left), Box::new(right))
    }

    pub fn stored_call(key: &ProgramKey, returns: SqlType, arguments: Vec<Expr>) -> Expr {
        Expr::of(&tree::Expr::stored_call(key.clone(), None, returns, arguments.current()))
    }

    pub fn negated(self, negated: bool) -> Expr {
        Expr::of(&self.current().negated(negated))
    }

    pub fn collated(self, collation: Option<Collation>) -> Expr {
        Expr::of(&self.current().collated_by(collation.current()))
    }

    pub fn sort_key(self, collation: Collation) -> Expr {
        Expr::of(&self.current().sort_key_by(collation.into()))
    }

    pub fn converted(self, conversion: Conversion) -> Expr {
        Expr::of(&self.current().converted(conversion))
    }

    pub fn decoded(self) -> Expr {
        Expr::of(&self.current().decoded())
    }

    pub fn into_string(self) -> Expr {
        Expr::of(&self.current().into_string())
    }

    pub fn from_utc(self, zone: &TimeZone) -> Expr {
        Expr::of(&self.current().from_utc(zone))
    }

    pub fn to_utc(self, zone: &TimeZone, repeated: Repeated) -> Expr {
        Expr::of(&self.current().to_utc(zone, repeated))
    }

    pub fn with_columns(&self, place: &dyn Fn(usize, SqlType) -> Expr) -> Expr {
        Expr::of(&self.current().with_columns(&|index, of| place(index, of).current()))
    }

    pub fn without_columns_from(&self, end: usize) -> Option<Expr> {
        Released::of(&self.current().without_columns_from(end))
    }
}

delegated! {
    Expr {
        fn assigns() -> bool;
        fn bound_type() -> SqlType;
        fn calls_stored() -> bool;
        fn chooses_branch() -> bool;
        fn compares() -> bool;
        fn each_column(call: &mut dyn FnMut(usize));
        fn evaluate(row: &[Datum], context: &Context<'_>) -> Result<Datum, SqlError>;
        fn evaluate_into(row: &[Datum], context: &Context<'_>, value: &mut Datum) -> Result<(), SqlError>;
        fn holds(row: &[Datum], context: &Context<'_>) -> Result<bool, SqlError>;
        fn is_constant() -> bool;
        fn is_hex_literal() -> bool;
        fn is_volatile() -> bool;
        fn literal_value() -> Option<Datum>;
        fn placeholder() -> Option<usize>;
        fn size() -> usize;
        fn sql_type(parameters: &[Datum]) -> SqlType;
        fn truth(row: &[Datum], context: &Context<'_>) -> Result<Option<bool>, SqlError>;
    }
    Quantified {
        fn tests_membership() -> bool;
    }
}

impl fmt::Display for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current().fmt(f)
    }
}

impl Context<'_> {
    pub fn set_of(&self, expr: &Expr) -> Option<&Set> {
        self.given_set(&expr.current())
    }
}

impl Function {
    pub fn sql_type(self, types: &[SqlType], arguments: &[Expr]) -> SqlType {
        self.result_type(types, &all_current(arguments))
    }
}

impl Set {
    pub fn compare(
        &self,
        value: &Datum,
        quantified: &Quantified,
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        self.answer(value, &quantified.current(), context)
    }
}

pub fn decides<'v>(
    value: &Datum,
    quantified: &Quantified,
    others: impl IntoIterator<Item = &'v Datum>,
    collation: Collation,
    context: &Context<'_>,
) -> Result<bool, SqlError> {
    let quantified = quantified.current();
    set::any_decides(value, &quantified, others, quantified.collation.unless_changed(collation), context)
}

pub fn compares_as_numbers(of: &Expr, bounds: &(Expr, Expr), context: &Context<'_>) -> bool {
    evaluate::is_numeric_between(&of.current(), &bounds.current(), context)
}

pub fn merged_type<'e>(alternatives: impl IntoIterator<Item = &'e Expr>) -> SqlType {
    typing::type_of_alternatives(&all_current(alternatives))
}

pub fn written_second_digits(expr: Option<&Expr>, of: SqlType) -> u8 {
    typing::second_digits_of(expr.map(Expr::current).as_ref(), of)
}

pub fn written_time_digits(expr: Option<&Expr>, of: SqlType) -> u8 {
    typing::time_digits_of(expr.map(Expr::current).as_ref(), of)
}

pub fn rounded(expr: Expr, parameters: &[Datum]) -> Expr {
    Expr::of(&key::rounded_to_scale(expr.current(), parameters))
}
