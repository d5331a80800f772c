//! Logical partitions as a MySQL replica can have them. MySQL refuses many definitions that Twofold allows.

use std::collections::BTreeSet;

use twofold_expr::expression::Binary;
use twofold_expr::types::SqlType;
use twofold_proto::catalog::Table;
use twofold_sql_accounts::name::quoted;
use twofold_sql_syntax::{
    ast::{Expr as Ast, Literal, Prefix},
    logical_partitions::{LogicalPartitions, Partition, Scheme},
    parse_expression,
};

use super::define::find_column;

const KEYS_MAX: usize = 16;
const KEY_BYTES_MAX: u32 = 3072;
const NAME_CHARS_MAX: usize = 64;

const OF_DATES: [&str; 12] = [
    "datediff",
    "day",
    "dayofmonth",
    "dayofweek",
    "dayofyear",
    "month",
    "quarter",
    "to_days",
    "to_seconds",
    "weekday",
    "year",
    "yearweek",
];
const OF_TIMES: [&str; 5] = ["hour", "microsecond", "minute", "second", "time_to_sec"];
const OF_NUMBERS: [&str; 5] = ["abs", "ceil", "ceiling", "floor", "mod"];

/// The partitions of a table, which MySQL accepts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PortablePartitions {
    all: LogicalPartitions,
    /// The name of a column that every unique key has.
    column: String,
}

/// Finds the columns of a partitioning. Each method returns `None` for something that MySQL refuses.
struct Inspector<'t> {
    table: &'t Table,
    columns: Vec<u16>,
}

impl Inspector<'_> {
    fn column(&mut self, expr: &Ast) -> Option<SqlType> {
        let at = find_column(&self.table.columns, expr.unnested().word()?)?;
        self.columns.push(at as u16);
        Some(SqlType::of(&self.table.columns[at]))
    }

    fn number(&mut self, expr: &Ast) -> Option<()> {
        let is_date = |of| matches!(of, SqlType::Date | SqlType::DateTime(_));
        let is_time = |of| matches!(of, SqlType::Time(_) | SqlType::DateTime(_));
        match expr.unnested() {
            Ast::Literal(Literal::Number(_)) => Some(()),
            Ast::Name(_) => {
                let of = self.column(expr)?;
                let is_exact = matches!(of, SqlType::Decimal { .. } | SqlType::Year | SqlType::Bit(_));
                (of.is_integer() || is_exact).then_some(())
            }
            Ast::Unary(Prefix::Minus | Prefix::Plus, of) => self.number(of),
            Ast::Binary(
                left,
                Binary::Add | Binary::Subtract | Binary::Multiply | Binary::Remainder | Binary::IntegerDivide,
                right,
            ) => self.number(left).and(self.number(right)),
            Ast::Extract(unit, of) => {
                let of = self.column(of)?;
                match &**unit {
                    "week" => false,
                    "year" | "year_month" | "quarter" | "month" | "day" => is_date(of),
                    _ if unit.starts_with("day_") => matches!(of, SqlType::DateTime(_)),
                    _ => is_time(of),
                }
                .then_some(())
            }
            Ast::Call(function) => {
                let (name, known) = (function.name.to_string().to_lowercase(), self.columns.len());
                for argument in &function.arguments {
                    let is_allowed = match &*name {
                        name if OF_NUMBERS.contains(&name) => self.number(argument).is_some(),
                        "yearweek" if self.columns.len() > known => matches!(argument, Ast::Literal(_)),
                        name if OF_DATES.contains(&name) => is_date(self.column(argument)?),
                        name if OF_TIMES.contains(&name) => is_time(self.column(argument)?),
                        "unix_timestamp" => matches!(self.column(argument)?, SqlType::Timestamp(_)),
                        _ => false,
                    };
                    is_allowed.then_some(())?;
                }
                (self.columns.len() > known).then_some(())
            }
            _ => None,
        }
    }

    fn level(&mut self, level: &LogicalPartitions) -> Option<()> {
        let (mut bytes, known) = (0, self.columns.len());
        for key in &level.keys {
            let (_, expr) = parse_expression(key).ok()?;
            if level.has_columns {
                bytes += match self.column(&expr)? {
                    SqlType::Text(_) | SqlType::Blob(_) | SqlType::Json => return None,
                    SqlType::Char(length) | SqlType::Varchar(length) => {
                        let column = &self.table.columns[usize::from(*self.columns.last()?)];
                        let charset = twofold_expr::collation::charset(column.collation).name;
                        length
                            * twofold_expr::charset::Charset::from_name(charset)
                                .map_or(4, |it| it.char_bytes())
                    }
                    SqlType::Binary(length) | SqlType::Varbinary(length) => length,
                    _ => 8,
                };
            } else {
                self.number(&expr)?;
            }
        }
        if level.has_columns && level.keys.is_empty() {
            self.columns.extend(self.table.declared_key());
        }
        let own = &self.columns[known..];
        let is_unsigned = |&at: &u16| SqlType::of(&self.table.columns[usize::from(at)]).is_unsigned();
        let mut values = level.partitions.iter().flat_map(|partition| &partition.tuples).flatten();
        let has_sign = !own.iter().any(is_unsigned);
        let is_in_domain = |value: &String| match has_sign {
            true => value.parse::<u64>().is_err() || value.parse::<i64>().is_ok(),
            false => !value.starts_with('-'),
        };
        let fits = match level.has_columns {
            true => {
                own.len() <= KEYS_MAX && bytes <= KEY_BYTES_MAX && BTreeSet::from_iter(own).len() == own.len()
            }
            false => values.all(is_in_domain),
        };
        let is_name = |name: &str| name.chars().count() <= NAME_CHARS_MAX && !name.ends_with(' ');
        (fits && !own.is_empty() && level.partitions.iter().all(|partition| is_name(&partition.name)))
            .then_some(())
    }
}

impl PortablePartitions {
    /// The partitions with this text, if MySQL accepts them for the columns and indexes of a table. It accepts none for a table that
    /// takes part in a foreign key.
    pub fn new(table: &Table, text: &str) -> Option<PortablePartitions> {
        let (all, mut inspector) =
            (LogicalPartitions::parse(text).ok()?, Inspector { table, columns: Vec::new() });
        [&all]
            .into_iter()
            .chain(all.subpartitions.as_deref())
            .try_for_each(|level| inspector.level(level))?;
        let unique = table.shown_indexes().filter(|index| index.is_unique());
        let keys = unique
            .map(|index| (Some(index), &index.columns[..]))
            .chain([(table.primary_index(), table.declared_key())]);
        for (index, key) in keys.filter(|(_, key)| !key.is_empty()) {
            let is_whole = |at: &u16| {
                let position = key.iter().position(|own| own == at);
                position
                    .is_some_and(|position| index.is_none_or(|index| index.part(position).prefix.is_none()))
            };
            inspector.columns.iter().all(is_whole).then_some(())?;
        }
        let is_searched =
            table.shown_indexes().any(|index| crate::search_kind(index.search_method()).is_some());
        let is_spatial = table.columns.iter().any(|column| column.geometry_type().is_some());
        let column = table.columns[usize::from(*inspector.columns.first()?)].name.clone();
        (!is_searched && !is_spatial).then_some(PortablePartitions { all, column })
    }

    /// The clause of ALTER TABLE that gives a table these partitions, whichever it had.
    pub fn definition(&self) -> String {
        self.all.to_string()
    }

    /// A clause that succeeds for any rows of the table, whether it is partitioned or not, and leaves it partitioned.
    pub fn trivial_definition(&self) -> String {
        format!("PARTITION BY KEY ({}) PARTITIONS 1", quoted(&self.column))
    }

    /// The clause that turns them into `new` with the least copying. `is_purged` is whether `new` only lacks some partitions, which are empty.
    pub fn change_to(&self, new: &PortablePartitions, is_purged: bool) -> String {
        let (old, all) = (&self.all, &new.all);
        let has_same_keys = (old.scheme, old.has_columns, &old.keys, &old.subpartitions)
            == (all.scheme, all.has_columns, &all.keys, &all.subpartitions);
        if !has_same_keys || all.is_hashed() {
            return new.definition();
        }
        let names = |partitions: &mut dyn Iterator<Item = &Partition>| {
            partitions.map(|partition| quoted(&partition.name)).collect::<Vec<_>>().join(", ")
        };
        if is_purged {
            let kept: BTreeSet<&String> = all.partitions.iter().map(|partition| &partition.name).collect();
            return format!(
                "DROP PARTITION {}",
                names(&mut old.partitions.iter().filter(|it| !kept.contains(&it.name)))
            );
        }
        let equal = |(old, new): &(&Partition, &Partition)| old == new;
        let start = old.partitions.iter().zip(&all.partitions).take_while(equal).count();
        let (removed, added) = (&old.partitions[start..], &all.partitions[start..]);
        // The first range of the common end takes part, because its lower bound can have changed.
        let end = removed.iter().rev().zip(added.iter().rev()).take_while(equal).count().saturating_sub(1);
        let (removed, added) = (&removed[..removed.len() - end], &added[..added.len() - end]);
        let list = added.iter().map(|partition| all.clause_of(partition)).collect::<Vec<_>>().join(", ");
        match (removed.last(), added.last()) {
            (None, Some(_)) => format!("ADD PARTITION ({list})"),
            (Some(last), Some(new_last)) if all.scheme == Scheme::Range && last.tuples == new_last.tuples => {
                format!("REORGANIZE PARTITION {} INTO ({list})", names(&mut removed.iter()))
            }
            _ => new.definition(),
        }
    }
}
