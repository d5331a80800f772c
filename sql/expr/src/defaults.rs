//! The values that SQL supplies for the columns that a write omits. All frontends and the language bindings apply these rules.

use twofold_proto::{
    catalog::Column,
    row::value::{Value, ValueRef},
};

use crate::{declared::Declared, temporal, time_zone::TimeZone, types::SqlType};

/// The source of a column's value in a new row that omits it.
#[derive(Clone, PartialEq, Debug)]
pub enum Omitted<'c> {
    /// The counter of an AUTO_INCREMENT column or a hidden key.
    Counter,
    /// A default expression, or that of a generated column.
    Expression,
    /// The [current time](current_time).
    CurrentTime,
    /// The declared default, or NULL.
    Constant(ValueRef<'c>),
    /// The first member of a NOT NULL ENUM. It is no default: the keyword DEFAULT does not select it.
    FirstMember(&'c str),
    /// The column needs a value.
    Missing,
}

impl<'c> Omitted<'c> {
    /// That of a column with this declaration.
    #[inline]
    pub fn of(column: &'c Column, declared: &Declared) -> Omitted<'c> {
        let is_enum = matches!(declared.sql_type, SqlType::Enum(_)) && !declared.is_set;
        if declared.auto_increment || declared.is_hidden {
            Omitted::Counter
        } else if declared.computed.is_some() {
            Omitted::Expression
        } else if declared.default_now {
            Omitted::CurrentTime
        } else if column.default.is_some() || column.nullable {
            Omitted::Constant(column.default_value())
        } else if is_enum && let Some(first) = column.members().first() {
            Omitted::FirstMember(first)
        } else {
            Omitted::Missing
        }
    }
}

/// The instant `now` as a column of this type holds it: a TIMESTAMP in UTC, and a DATETIME in the session's time zone.
pub fn clock_for(sql_type: SqlType, now: i64, zone: &TimeZone) -> i64 {
    if matches!(sql_type, SqlType::DateTime(_)) { zone.local(now) } else { now }
}

/// The time `now`, in microseconds, truncated to a column's precision.
pub fn current_time(now: i64, sql_type: SqlType) -> Value {
    ValueRef::Int(temporal::truncate(now, sql_type.decimals()))
}

/// The columns with ON UPDATE CURRENT_TIMESTAMP that follow an update by key, with their types. Those of the key cannot.
pub fn updated_columns<'c>(
    columns: impl IntoIterator<Item = &'c Declared>,
    primary_key: &[u16],
    is_assigned: impl Fn(u16) -> bool,
) -> impl Iterator<Item = (u16, SqlType)> {
    let follows = move |(at, declared): &(u16, &Declared)| {
        declared.update_now && !primary_key.contains(at) && !is_assigned(*at)
    };
    (0..).zip(columns).filter(follows).map(|(at, declared)| (at, declared.sql_type))
}
