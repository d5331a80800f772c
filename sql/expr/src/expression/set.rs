//! The values of a subquery, and how a value compares with them.

use std::cmp::Ordering;

use twofold_proto::row::collation::Collation;

use super::{Binary, Context, evaluate::binary, tree::Quantified};
use crate::{
    budget::Kept,
    error::{SqlError, codes},
    key::KeyTable,
    types::SqlType,
    value::Datum,
};

/// Values that compare with each other, and have an order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// Integers and decimals.
    Exact,
    /// Text and bytes.
    String,
    /// Days and times.
    Time,
}

impl Class {
    /// Of a value; `None` of floats, and of NULL.
    pub fn of(datum: &Datum) -> Option<Class> {
        match datum {
            Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Wide(_) => Some(Class::Exact),
            Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => Some(Class::String),
            Datum::Date(_) | Datum::DateTime(_) => Some(Class::Time),
            Datum::Null | Datum::Double(_) | Datum::Time(_) => None,
        }
    }

    /// Of the values of a type.
    pub fn of_type(sql_type: SqlType) -> Option<Class> {
        match sql_type {
            SqlType::Bool | SqlType::Integer { .. } | SqlType::Decimal { .. } => Some(Class::Exact),
            other if other.is_temporal() => Some(Class::Time),
            other if other.is_text() || other.is_binary() => Some(Class::String),
            _ => None,
        }
    }
}

/// A value in the order in which rows are sorted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Sorted(pub Datum);

impl Ord for Sorted {
    fn cmp(&self, other: &Sorted) -> Ordering {
        self.0.sort_order(&other.0)
    }
}

impl PartialOrd for Sorted {
    fn partial_cmp(&self, other: &Sorted) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Values that have one order and one hash function among themselves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Domain {
    Exact,
    Double,
    /// Text under a collation that is not binary.
    Text,
    Bytes,
    Date,
    Time,
}

impl Domain {
    /// `None` for NULL.
    pub fn of(value: &Datum, collation: Collation) -> Option<Domain> {
        Some(match value {
            Datum::Null => return None,
            Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Wide(_) => Domain::Exact,
            Datum::Double(_) => Domain::Double,
            Datum::Text(_) | Datum::Json(..) if !collation.is_binary() => Domain::Text,
            Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => Domain::Bytes,
            Datum::Date(_) | Datum::DateTime(_) => Domain::Date,
            Datum::Time(_) => Domain::Time,
        })
    }

    /// Whether its values keep their order when they are compared with a value of another domain.
    fn is_ordered_for(self, other: Domain) -> bool {
        match (self, other) {
            (Domain::Exact | Domain::Double, _) | (Domain::Date, Domain::Text | Domain::Bytes) => true,
            _ => self == other,
        }
    }
}

/// Values, each once.
#[derive(Debug)]
pub struct Set {
    values: Vec<Datum>,
    value_bytes: usize,
    /// The folded values, unless they are mixed.
    keys: KeyTable,
    /// The domain of the first value.
    domain: Option<Domain>,
    /// Whether a value has another domain. A comparison then has to try all values.
    is_mixed: bool,
    /// The least and the greatest value, each with its key. They decide every comparison except IN and NOT IN.
    extremes: Option<[(Datum, Datum); 2]>,
    /// Whether only the extremes are kept.
    is_reduced: bool,
    has_null: bool,
    /// By what texts compare.
    collation: Collation,
    kept: Kept,
}

impl Set {
    /// A set without values, whose texts compare under this collation.
    pub fn with_collation(kept: Kept, collation: Collation) -> Set {
        Set {
            values: Vec::new(),
            value_bytes: 0,
            keys: KeyTable::new(1),
            domain: None,
            is_mixed: false,
            extremes: None,
            is_reduced: false,
            has_null: false,
            collation,
            kept,
        }
    }

    /// Adds a value. [`Set::charge`] or [`Set::charge_if_spare`] must follow after at most a batch of values.
    pub fn insert(&mut self, value: Datum) {
        let Some(domain) = Domain::of(&value, self.collation) else {
            self.has_null = true;
            return;
        };
        self.is_mixed |= *self.domain.get_or_insert(domain) != domain;
        if !self.is_mixed {
            let key = value.folded_by(self.collation);
            let extremes =
                self.extremes.get_or_insert_with(|| [(); 2].map(|()| (key.clone(), value.clone())));
            for (extreme, beyond) in extremes.iter_mut().zip([Ordering::Less, Ordering::Greater]) {
                if key.sort_order(&extreme.0) == beyond {
                    *extreme = (key.clone(), value.clone());
                }
            }
            if self.is_reduced || !self.keys.insert(&[key]).1 {
                return;
            }
        }
        self.value_bytes += value.bytes();
        self.values.push(value);
    }

    fn uncharged_bytes(&self) -> usize {
        let extremes = self.extremes.iter().flatten().map(|(key, value)| key.bytes() + value.bytes());
        (self.value_bytes + self.keys.bytes() + extremes.sum::<usize>()).saturating_sub(self.kept.bytes())
    }

    /// Charges the values to the statement.
    ///
    /// # Errors
    /// As [`Kept::more`].
    pub fn charge(&mut self) -> Result<(), SqlError> {
        self.kept.more(self.uncharged_bytes())
    }

    /// Charges the values if the statement has memory to spare. Returns whether it has.
    pub fn charge_if_spare(&mut self) -> bool {
        self.kept.more_to_spare(self.uncharged_bytes())
    }

    /// Keeps only the least and the greatest value from now on, if the values have an order. The set then no longer supports
    /// comparisons that [test membership](Quantified::tests_membership).
    pub fn reduce(&mut self) {
        if !self.is_mixed && !self.is_reduced {
            (self.values, self.value_bytes, self.keys) = (Vec::new(), 0, KeyTable::new(1));
            (self.kept, self.is_reduced) = (self.kept.another(), true);
        }
    }

    /// The values but for NULL.
    pub fn values(&self) -> &[Datum] {
        &self.values
    }

    /// Like IN, where `Some(None)` is NULL; `None` if the value would have to be compared with each one.
    pub(super) fn contains(&self, value: &Datum) -> Option<Option<bool>> {
        let Some(domain) = Domain::of(value, self.collation) else { return Some(None) };
        (self.domain == Some(domain) && !self.is_mixed && !self.is_reduced).then_some(())?;
        let is_found = self.keys.find(&[value.folded_by(self.collation)]).is_some();
        Some((is_found || !self.has_null).then_some(is_found))
    }

    /// Whether it compares so with any, or with all; NULL if that is not known.
    ///
    /// # Errors
    /// Those of comparisons.
    pub fn answer(
        &self,
        value: &Datum,
        quantified: &Quantified,
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        let all = quantified.all;
        let undecided = if self.has_null { Datum::Null } else { all.into() };
        let Some(own) = self.domain else { return Ok(undecided) };
        let Some(other) = Domain::of(value, self.collation) else { return Ok(Datum::Null) };
        let is_decided = match (quantified.tests_membership(), self.is_mixed) {
            (true, false) if own == other && !self.is_reduced => {
                self.keys.find(&[value.folded_by(self.collation)]).is_some()
            }
            (false, false) if own.is_ordered_for(other) => {
                let extremes = self.extremes.iter().flatten().map(|(_, extreme)| extreme);
                any_decides(value, quantified, extremes, self.collation, context)?
            }
            _ if self.is_reduced => {
                let text = "Out of sort memory: the values of a subquery must fit in query_memory if they are \
                            compared with another type";
                return Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text));
            }
            _ => any_decides(value, quantified, &self.values, self.collation, context)?,
        };
        Ok(if is_decided { (!all).into() } else { undecided })
    }
}

impl Quantified {
    /// Whether it is IN or NOT IN, which are `= ANY` and `<> ALL`.
    pub fn tests_membership(&self) -> bool {
        matches!((self.operator, self.all), (Binary::Equal, false) | (Binary::NotEqual, true))
    }
}

/// Whether one of `others` makes ANY true or ALL false. None of the values may be NULL.
///
/// # Errors
/// Those of comparisons.
pub fn any_decides<'v>(
    value: &Datum,
    quantified: &Quantified,
    others: impl IntoIterator<Item = &'v Datum>,
    collation: Collation,
    context: &Context<'_>,
) -> Result<bool, SqlError> {
    let results = others.into_iter().map(|other| binary(quantified.operator, value, other, context));
    let mut decisions = results.map(|holds| Ok((holds? == Datum::from(true)) != quantified.all));
    let decision =
        context.with_collation(collation, || decisions.find(|decision| !matches!(decision, Ok(false))));
    decision.unwrap_or(Ok(false))
}
