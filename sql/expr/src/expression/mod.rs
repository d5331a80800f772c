//! Expressions: what is computed of a row, of a group of rows, or of nothing.

pub mod arithmetic;
mod binding;
pub mod cast;
mod collate;
pub mod compare;
pub mod convert;
pub mod declaration;
pub mod evaluate;
pub mod function;
pub mod json;
mod long_list;
mod numeric;
pub mod pattern;
mod predicate;
mod regex_engine;
pub mod set;
mod small;
pub mod store;
pub mod stored_call;
pub mod string;
mod time;
pub mod tree;
pub mod typing;
pub mod user_lock;
pub mod variable;
pub mod vector;
mod xml;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use twofold_proto::row::collation::Collation;

use super::{
    budget::Kept,
    error::{Code, SqlError},
    sql_mode::SqlMode,
    time_zone::TimeZone,
    value::Datum,
};
pub use convert::Conversion;
pub use function::Function;
use pattern::Pattern;
pub use set::Set;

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

    /// Whether the cluster version lets an ENUM store [`Datum::invalid_member`].
    pub stores_invalid_members: bool,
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
    pub searches: crate::search::Searches,
    /// The work of functions that take much longer than the size of their arguments suggests, in units of about 10 ns.
    work: Cell<u64>,
    /// The values that are given, of all that the statement keeps.
    kept: Kept,
    /// The regular expression that was asked for last.
    pattern: RefCell<Option<Pattern>>,
    long_lists: long_list::LongLists,
}

impl<'a> Context<'a> {
    /// Forgets the assignments to user variables and the random numbers of a failed attempt at the statement.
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

            stores_invalid_members: false,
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
            work: Cell::default(),
            kept,
            pattern: RefCell::default(),
            long_lists: Default::default(),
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

            stores_invalid_members: self.stores_invalid_members,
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
    pub fn given_set(&self, expr: &tree::Expr) -> Option<&Set> {
        let tree::Expr::Among(quantified, index) = expr else { return None };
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
