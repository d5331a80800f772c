//! Expressions: what is computed of a row, of a group of rows, or of nothing.

pub mod arithmetic;
mod binding;
mod cast;
mod collate;
pub mod compare;
pub mod convert;
mod declaration;
pub mod evaluate;
pub mod function;
pub mod json;
#[doc(hidden)]
pub mod named_function;
mod numeric;
pub(crate) mod pattern;
mod predicate;
mod regex_engine;
pub mod set;
mod small;
pub mod store;
pub mod stored_call;
mod string;
mod time;
pub mod typing;
pub mod user_lock;
pub mod variable;
#[doc(hidden)]
pub mod vector;
mod xml;

use std::{
    cell::{Cell, RefCell},
    fmt,
    rc::Rc,
};

use super::{
    budget::Kept,
    error::{Code, SqlError},
    sql_mode::SqlMode,
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};
pub use convert::Conversion;
pub use function::Function;
use pattern::Pattern;
pub use set::Set;
use twofold_proto::collation::{Collation, Strength};
pub use typing::{common_type, datum_type};

/// Operators of two operands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Binary {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `DIV`
    IntegerDivide,
    /// `%`, `MOD`
    Remainder,
    /// `|`
    BitOr,
    /// `&`
    BitAnd,
    /// `^`
    BitXor,
    /// `<<`
    ShiftLeft,
    /// `>>`
    ShiftRight,
    /// `=`
    Equal,
    /// `<>`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
    /// `<=>`: `=`, and NULL is equal to NULL.
    NullSafeEqual,
    /// `XOR`
    Xor,
}

impl Binary {
    /// Whether it compares.
    #[inline]
    pub fn is_comparison(self) -> bool {
        use Binary::*;
        matches!(self, Equal | NotEqual | Less | LessOrEqual | Greater | GreaterOrEqual | NullSafeEqual)
    }

    /// Whether it is `+`, `-`, `*`, `/`, `DIV` or `%`.
    #[inline]
    pub fn is_arithmetic(self) -> bool {
        use Binary::*;
        matches!(self, Add | Subtract | Multiply | Divide | IntegerDivide | Remainder)
    }

    /// Whether it is `|`, `&`, `^` or a shift.
    pub fn is_bitwise(self) -> bool {
        self.is_shift() || matches!(self, Binary::BitOr | Binary::BitAnd | Binary::BitXor)
    }

    /// Whether it is `<<` or `>>`.
    pub fn is_shift(self) -> bool {
        matches!(self, Binary::ShiftLeft | Binary::ShiftRight)
    }

    /// The same with its operands the other way round, for comparisons.
    pub fn mirrored(self) -> Binary {
        match self {
            Binary::Less => Binary::Greater,
            Binary::LessOrEqual => Binary::GreaterOrEqual,
            Binary::Greater => Binary::Less,
            Binary::GreaterOrEqual => Binary::LessOrEqual,
            other => other,
        }
    }
}

/// Operators of one operand.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unary {
    /// `NOT`, `!`
    Not,
    /// `-`
    Negate,
    /// `~`
    BitNot,
    /// `IS NULL`
    IsNull,
    /// `IS TRUE`
    IsTrue,
    /// `IS FALSE`
    IsFalse,
}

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
    /// `OR` of all.
    Any(Vec<Expr>),
    /// `IN` a list.
    In(Box<Expr>, Vec<Expr>),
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
}

/// How bad a warning is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Level {
    /// To be known.
    Note,
    /// To be looked at.
    Warning,
    /// An error that was not one here.
    Error,
}

impl Level {
    /// As SHOW WARNINGS has it.
    pub fn name(self) -> &'static str {
        match self {
            Level::Note => "Note",
            Level::Warning => "Warning",
            Level::Error => "Error",
        }
    }
}

/// Warnings that are kept; of others it is known how many.
pub const WARNINGS_MAX: usize = 64;
/// Bytes that are kept of the text of a warning.
const WARNING_BYTES_MAX: usize = 512;

/// What a statement warns of.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Warnings {
    /// The first of them.
    pub kept: Vec<(Level, SqlError)>,
    /// How many there are.
    pub count: usize,
}

impl Warnings {
    /// Another one.
    pub fn push(&mut self, level: Level, mut error: SqlError) {
        self.count += 1;
        if self.kept.len() < WARNINGS_MAX {
            // It may tell a value of many megabytes, and is kept as long as the connection is idle.
            error.text.truncate(error.text.floor_char_boundary(WARNING_BYTES_MAX));
            error.text.shrink_to_fit();
            error.failure = None;
            self.kept.push((level, error));
        }
    }

    /// Those of another one, too.
    pub fn append(&mut self, other: Warnings) {
        self.count += other.count;
        let room = WARNINGS_MAX - self.kept.len();
        self.kept.extend(other.kept.into_iter().take(room));
    }

    /// How many, as results tell it.
    pub fn told(&self) -> u16 {
        self.count.min(u16::MAX.into()) as u16
    }
}

/// What is given to a query.
#[derive(Clone, Debug)]
pub enum GivenValue {
    /// A value.
    Value(Datum),
    /// The values of a subquery.
    Set(Rc<Set>),
}

/// What expressions are computed with, beside rows.
#[derive(Debug, Default)]
pub struct Context<'a> {
    /// The values of placeholders.
    pub parameters: &'a [Datum],
    /// What is given to the query.
    pub given: Vec<GivenValue>,
    /// Whether what makes no sense is an error, as where rows are written, and not a warning.
    pub strict: Cell<bool>,
    /// Whether a value that does not fit its column is adjusted with a warning, as under IGNORE.
    pub ignore: Cell<bool>,
    /// Whether NULL for a NOT NULL column is an error despite `ignore`, as in a single-row INSERT without a strict mode.
    pub rejects_null: Cell<bool>,
    /// For an INSERT that is a batch of LOAD DATA, the rows of the earlier batches.
    pub loaded_rows: Option<usize>,
    /// The session's `sql_mode`.
    pub sql_mode: SqlMode,
    /// Whether the cluster version is too old for columns to hold zero dates.
    pub lacks_zero_dates: bool,
    /// By what texts compare right now.
    pub collation: Cell<Collation>,
    /// Whether 0 is a value for AUTO_INCREMENT columns, and does not ask for the next number.
    pub no_auto_value_on_zero: bool,
    /// What was warned of.
    pub warnings: RefCell<Warnings>,
    /// Where a running statement keeps the value that it has given to `LAST_INSERT_ID()`.
    pub insert_id: Option<&'a Cell<Option<u64>>>,
    /// The user variables that a running statement has assigned.
    pub variables: Option<&'a variable::Assigned>,
    /// A running statement's calls of GET_LOCK and its relatives.
    pub user_locks: Option<&'a user_lock::Calls>,
    /// Present while the executor evaluates an expression that calls stored functions.
    pub stored_calls: RefCell<Option<Box<stored_call::Calls>>>,
    /// A running statement's source of random values.
    pub generators: Option<&'a function::Generators<'a>>,
    /// The session's time zone, in which TIMESTAMP values are stored and shown.
    pub time_zone: TimeZone,
    /// A running statement's full-text searches.
    #[doc(hidden)]
    pub searches: crate::search::Searches,
    /// The strength of `collation`.
    strength: Cell<Strength>,
    /// The work of functions that take much longer than the size of their arguments suggests, in units of about 10 ns.
    work: Cell<u64>,
    /// The values that are given, of all that the statement keeps.
    kept: Kept,
    /// The regular expression that was asked for last.
    pattern: RefCell<Option<Pattern>>,
}

impl<'a> Context<'a> {
    /// Forgets the assignments to user variables and the random numbers of a failed attempt at the statement.
    #[doc(hidden)]
    pub fn restart(&self) {
        self.variables.map(RefCell::take);
        self.generators.inspect(|generators| generators.restart());
    }

    /// With these values of placeholders, for a statement that keeps this.
    pub fn new(parameters: &'a [Datum], kept: Kept) -> Context<'a> {
        Context {
            parameters,
            given: Vec::new(),
            strict: Cell::default(),
            ignore: Cell::default(),
            rejects_null: Cell::default(),
            loaded_rows: None,
            sql_mode: SqlMode::default(),
            lacks_zero_dates: false,
            collation: Cell::default(),
            no_auto_value_on_zero: false,
            warnings: RefCell::default(),
            insert_id: None,
            variables: None,
            user_locks: None,
            stored_calls: RefCell::default(),
            generators: None,
            time_zone: TimeZone::default(),
            searches: Default::default(),
            strength: Cell::default(),
            work: Cell::default(),
            kept,
            pattern: RefCell::default(),
        }
    }

    /// For a query that is a part of another one, with what is given to it.
    ///
    /// # Errors
    /// As [`Kept::more`].
    pub fn within(&self, given: Vec<GivenValue>) -> Result<Context<'a>, SqlError> {
        let (strict, no_auto_value_on_zero) = (self.strict.clone(), self.no_auto_value_on_zero);
        let mut kept = self.keep();
        for given in &given {
            // Sets count for themselves.
            if let GivenValue::Value(value) = given {
                kept.more_for(value)?;
            }
        }
        Ok(Context {
            given,
            strict,
            ignore: self.ignore.clone(),
            rejects_null: self.rejects_null.clone(),
            loaded_rows: self.loaded_rows,
            sql_mode: self.sql_mode,
            lacks_zero_dates: self.lacks_zero_dates,
            no_auto_value_on_zero,
            insert_id: self.insert_id,
            variables: self.variables,
            user_locks: self.user_locks,
            generators: self.generators,
            time_zone: self.time_zone.clone(),
            searches: self.searches.within(),
            ..Context::new(self.parameters, kept)
        })
    }

    pub(crate) fn charge(&self, work: u64) {
        self.work.set(self.work.get() + work);
    }

    #[inline]
    pub(crate) fn work(&self) -> u64 {
        self.work.get()
    }

    /// The value that the statement has given to `LAST_INSERT_ID()`, if any.
    pub fn assigned_id(&self) -> Option<u64> {
        self.insert_id?.get()
    }

    /// Replaces [`Context::assigned_id`] and returns its previous value.
    pub fn assign_id(&self, id: Option<u64>) -> Option<u64> {
        self.insert_id?.replace(id)
    }

    /// For what else the statement keeps: nothing yet.
    pub fn keep(&self) -> Kept {
        self.kept.another()
    }

    /// The values that an operand has to be one of.
    pub fn set_of(&self, expr: &Expr) -> Option<&Set> {
        let Expr::Among(quantified, index) = expr else { return None };
        match self.given.get(*index) {
            Some(GivenValue::Set(set)) if quantified.operator == Binary::Equal && !quantified.all => {
                Some(set)
            }
            _ => None,
        }
    }

    /// Computes something while this value waits for it.
    ///
    /// # Errors
    /// Its own, and those of [`Kept::more`].
    pub fn beside<T>(
        &self,
        value: &Datum,
        compute: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        if !value.is_string() {
            return compute();
        }
        let mut waiting = self.keep();
        waiting.more(value.bytes())?;
        compute()
    }

    /// Computes values, of which the first wait for the last.
    ///
    /// # Errors
    /// Theirs, and those of [`Kept::more`].
    pub fn together(
        &self,
        values: impl Iterator<Item = Result<Datum, SqlError>>,
    ) -> Result<Vec<Datum>, SqlError> {
        let mut waiting = self.keep();
        let mut wait = |value: Datum| waiting.more(value.bytes()).map(|()| value);
        values.map(|value| value.and_then(&mut wait)).collect()
    }

    /// Warns, or fails where that is asked for.
    ///
    /// # Errors
    /// The warning.
    pub fn warn(&self, code: Code, text: impl Into<String>) -> Result<(), SqlError> {
        let error = SqlError::new(code, text);
        if self.strict.get() && !self.ignore.get() {
            return Err(error);
        }
        self.warnings.borrow_mut().push(Level::Warning, error);
        Ok(())
    }
}

impl Expr {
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

    /// The same by a collation, if there is one.
    #[deprecated(note = "lacks the accent-sensitive collations")]
    pub fn collated(self, collation: Option<Collation>) -> Expr {
        self.collated_by(collation.map(Into::into))
    }

    /// Whether it compares texts, and is one of them or of others.
    pub fn compares(&self) -> bool {
        match self.unmarked() {
            Expr::Call(function, _) => function.compares(),
            Expr::Case(operand, ..) => operand.is_some(),
            _ => false,
        }
    }

    /// What compares by its bytes as this does by a collation.
    #[deprecated(note = "lacks the accent-sensitive collations")]
    pub fn sort_key(self, collation: Collation) -> Expr {
        self.sort_key_by(collation.into())
    }

    /// Of what it is the sort key, and by which collation: else itself, by code points.
    #[deprecated(note = "lacks the accent-sensitive collations")]
    pub fn sorted(&self) -> (&Expr, Collation) {
        let (inner, collator) = self.split_sort_key();
        (inner, collator.base())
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
            | Expr::SortKey(inner, _) => call(inner),
            Expr::Binary(_, left, right) | Expr::Like(left, right, _) => {
                call(left);
                call(right);
            }
            Expr::All(list) | Expr::Any(list) | Expr::Call(_, list) => list.iter().for_each(call),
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
            Expr::Any(parts) => Expr::Any(list(parts, replace)?),
            Expr::Call(function, arguments) => Expr::Call(function, list(arguments, replace)?),
            Expr::In(of, parts) => Expr::In(Box::new(replace(*of)?), list(parts, replace)?),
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

    /// Those parts of which all have to hold that read columns before this one alone.
    pub fn without_columns_from(&self, end: usize) -> Option<Expr> {
        let is_before = |part: &&Expr| {
            let mut before = true;
            part.each_column(&mut |column| before &= column < end);
            before
        };
        let mut parts: Vec<Expr> = self.conjuncts().iter().filter(is_before).cloned().collect();
        if parts.len() > 1 { Some(Expr::All(parts)) } else { parts.pop() }
    }

    /// Whether it reads no column and is not [volatile](Expr::is_volatile).
    pub fn is_constant(&self) -> bool {
        let mut constant = match self {
            Expr::Column(..) => return false,
            Expr::Constant(..) | Expr::Parameter(_) => return true,
            Expr::Call(function, _) => !function.is_volatile() || self.as_named().is_some(),
            _ => true,
        };
        self.visit_children(|child| constant = constant && child.is_constant());
        constant
    }

    /// Whether each evaluation can give another value, as with RAND.
    pub fn is_volatile(&self) -> bool {
        let mut volatile =
            matches!(self, Expr::Call(function, _) if function.is_volatile() && self.as_named().is_none());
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
            let mut literal = !matches!(
                expr,
                Expr::Parameter(_) | Expr::Column(..) | Expr::Given(..) | Expr::Among(..) | Expr::Call(..)
            );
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
        match self {
            Expr::Constant(
                datum @ (Datum::Text(_) | Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_)),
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
            Expr::Collated(inner, _) | Expr::SortKey(inner, _) | Expr::Convert(inner, _) => inner.fmt(f),
            Expr::Call(function, arguments) => {
                write!(f, "{}(", function.name())?;
                list(f, arguments, ", ")?;
                f.write_str(")")
            }
        }
    }
}
