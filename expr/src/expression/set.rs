//! The values of a subquery, and how a value compares with them.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use twofold_proto::collation::Collation;

use super::{Binary, Context, Quantified, evaluate::binary};
use crate::{
    budget::{Kept, KeptRows, size},
    error::SqlError,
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
            Datum::Text(_) | Datum::Binary(_) => Some(Class::String),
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
pub struct Sorted(pub Datum);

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

/// Values, each once.
#[derive(Debug)]
pub struct Set {
    values: Vec<Datum>,
    /// Of values of one class, what compares by its bytes as they do.
    sorted: Option<(Class, BTreeSet<Sorted>)>,
    has_null: bool,
    /// By what texts compare.
    collation: Collation,
    _kept: Kept,
}

impl Set {
    /// Of the values in these rows, of which texts compare so.
    ///
    /// # Errors
    /// As [`Kept::more`].
    pub fn new(all: KeptRows, collation: Collation) -> Result<Set, SqlError> {
        let KeptRows { rows, mut kept } = all;
        let mut has_null = false;
        let mut values: Vec<Datum> = Vec::new();
        kept.less(rows.len() * size(&[]));
        for datum in rows.into_iter().flatten() {
            match datum {
                Datum::Null => has_null = true,
                other => values.push(other),
            }
        }
        let class = values.first().and_then(Class::of);
        let class = class.filter(|class| values.iter().all(|value| Class::of(value) == Some(*class)));
        // Bytes among texts compare by bytes.
        let mixed = !collation.is_binary() && values.iter().any(|value| matches!(value, Datum::Binary(_)));
        let Some(class) = class.filter(|_| !mixed) else {
            return Ok(Set { values, sorted: None, has_null, collation, _kept: kept });
        };
        let by_key = |value: Datum| {
            let key = value.folded(collation);
            kept.more(key.bytes())?;
            Ok((Sorted(key), value))
        };
        let sorted: BTreeMap<Sorted, Datum> =
            values.into_iter().map(by_key).collect::<Result<_, SqlError>>()?;
        let (sorted, values) = sorted.into_iter().unzip();
        Ok(Set { values, sorted: Some((class, sorted)), has_null, collation, _kept: kept })
    }

    /// The values but for NULL.
    pub fn values(&self) -> &[Datum] {
        &self.values
    }

    /// Whether it compares so with any, or with all; NULL if that is not known.
    ///
    /// # Errors
    /// Those of comparisons.
    pub fn compare(
        &self,
        value: &Datum,
        quantified: &Quantified,
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        let Quantified { operator, all, .. } = quantified;
        if self.values.is_empty() && !self.has_null {
            return Ok((*all).into());
        }
        if value.is_null() {
            return Ok(Datum::Null);
        }
        let unless_null = |found: bool| if self.has_null { Datum::Null } else { found.into() };
        let mixed = !self.collation.is_binary() && matches!(value, Datum::Binary(_));
        match &self.sorted {
            Some((class, sorted)) if Class::of(value) == Some(*class) && !mixed => match (operator, all) {
                (Binary::Equal, false) | (Binary::NotEqual, true) => {
                    let found = sorted.contains(&Sorted(value.folded(self.collation)));
                    return Ok(if found { (!all).into() } else { unless_null(*all) });
                }
                _ => {}
            },
            _ => {}
        }
        let around = context.collation.replace(self.collation);
        let mut found = Ok(unless_null(*all));
        for other in &self.values {
            match binary(*operator, value, other, context) {
                Ok(holds) if (holds == Datum::from(true)) == *all => continue,
                Ok(_) => found = Ok((!all).into()),
                Err(error) => found = Err(error),
            }
            break;
        }
        context.collation.set(around);
        found
    }
}
