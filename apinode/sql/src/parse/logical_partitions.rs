//! PARTITION BY RANGE and LIST, and the clauses of ALTER TABLE that manage such partitions.
//!
//! These partitions do not place rows. Each is only a condition on a row's values.

use std::fmt;

use super::{
    Parse, Parser,
    scanner::{Scanner, string},
    text::quoted,
};
use crate::{
    error::{SqlError, codes},
    sql_mode::SqlMode,
};

pub(crate) const MAXVALUE: &str = "MAXVALUE";
/// As in MySQL.
pub(crate) const PARTITIONS_MAX: usize = 8192;

/// All expressions and values are SQL text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LogicalPartitions {
    pub is_list: bool,
    /// COLUMNS: the keys are columns of any type, and not one integer expression.
    pub has_columns: bool,
    pub keys: Vec<String>,
    pub partitions: Vec<Partition>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Partition {
    pub name: String,
    pub is_list: bool,
    /// The tuples of a list, or the one that is the exclusive upper bound of a range.
    pub tuples: Vec<Vec<String>>,
    pub comment: String,
}

/// What a statement does to the partitions of its table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PartitionChange {
    Define(LogicalPartitions),
    Add(Vec<Partition>),
    Drop(Vec<String>),
    /// `None` for ALL.
    Truncate(Option<Vec<String>>),
    Reorganize(Vec<String>, Vec<Partition>),
}

impl LogicalPartitions {
    /// Reads what it displays.
    pub fn parse(text: &str) -> Result<LogicalPartitions, SqlError> {
        let mut parser = Parser::new(Scanner::of(text), SqlMode::default());
        parser.expect("PARTITION BY")?;
        parser.logical_partitions()
    }

    pub fn method(&self) -> String {
        format!(
            "{}{}",
            if self.is_list { "LIST" } else { "RANGE" },
            if self.has_columns { " COLUMNS" } else { "" }
        )
    }

    /// Holds for the rows of the partition at this position.
    pub fn condition(&self, position: usize) -> String {
        let tuples = &self.partitions[position].tuples;
        match position.checked_sub(1) {
            _ if self.is_list => self.among(tuples.iter()),
            None => self.below(&tuples[0]),
            Some(before) => format!(
                "{} AND NOT {}",
                self.below(&tuples[0]),
                self.below(&self.partitions[before].tuples[0])
            ),
        }
    }

    /// Holds for the rows of any partition; `None` if that is every row.
    pub fn coverage(&self) -> Option<String> {
        if self.is_list {
            return Some(self.among(self.partitions.iter().flat_map(|partition| &partition.tuples)));
        }
        let last = &self.partitions.last()?.tuples[0];
        (last[0] != MAXVALUE).then(|| self.below(last))
    }

    /// The result is never NULL, here and in [`LogicalPartitions::below`].
    fn among<'t>(&self, tuples: impl Iterator<Item = &'t Vec<String>>) -> String {
        let (mut alternatives, mut listed) = (Vec::new(), Vec::new());
        for tuple in tuples {
            if tuple.iter().any(|value| value.eq_ignore_ascii_case("NULL")) {
                let equal = self.keys.iter().zip(tuple).map(|(key, value)| format!("{key} <=> {value}"));
                alternatives.push(equal.collect::<Vec<_>>().join(" AND "));
            } else {
                listed.push(format!("({})", tuple.join(",")));
            }
        }
        if !listed.is_empty() {
            let known: String = self.keys.iter().map(|key| format!("{key} IS NOT NULL AND ")).collect();
            alternatives.push(format!("{known}({}) IN ({})", self.keys.join(","), listed.join(",")));
        }
        format!("({})", alternatives.join(" OR "))
    }

    /// NULL is below every value.
    fn below(&self, bound: &[String]) -> String {
        self.keys.iter().zip(bound).rev().fold("FALSE".to_owned(), |later, (key, value)| match &**value {
            MAXVALUE => "TRUE".to_owned(),
            _ if later == "FALSE" => format!("({key} IS NULL OR {key} < {value})"),
            _ => format!("({key} IS NULL OR {key} < {value} OR {key} = {value} AND {later})"),
        })
    }
}

impl Partition {
    /// Its values, as `information_schema.PARTITIONS` has them.
    pub fn description(&self) -> String {
        let tuple = |tuple: &Vec<String>| {
            if self.is_list && tuple.len() > 1 { format!("({})", tuple.join(",")) } else { tuple.join(",") }
        };
        self.tuples.iter().map(tuple).collect::<Vec<_>>().join(",")
    }
}

impl fmt::Display for LogicalPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PARTITION BY {} ({})", self.method(), self.keys.join(","))?;
        for (position, partition) in self.partitions.iter().enumerate() {
            write!(
                f,
                "{}PARTITION {} VALUES ",
                if position == 0 { "\n(" } else { ",\n " },
                quoted(&partition.name)
            )?;
            match partition.description() {
                values if self.is_list => write!(f, "IN ({values})")?,
                values if values == MAXVALUE && !self.has_columns => write!(f, "LESS THAN {MAXVALUE}")?,
                values => write!(f, "LESS THAN ({values})")?,
            }
            if !partition.comment.is_empty() {
                write!(f, " COMMENT = '{}'", partition.comment.replace('\\', "\\\\").replace('\'', "''"))?;
            }
        }
        f.write_str(")")
    }
}

impl Parser<'_> {
    /// `{RANGE | LIST} {(expression) | COLUMNS (column, …)} [PARTITIONS count] (partition, …)`
    pub(super) fn logical_partitions(&mut self) -> Parse<LogicalPartitions> {
        let method = self.expect_one(&["RANGE", "LIST"])?;
        let has_columns = self.take_any(&["COLUMNS", "FIELDS"]);
        let keys = match has_columns {
            true => self.parenthesized_list(|parser| Ok(quoted(&parser.name()?)))?,
            false => vec![self.parenthesized(Self::expression_source)?],
        };
        self.after("PARTITIONS", Self::literal)?;
        self.refuse(&["SUBPARTITION"], "SUBPARTITION BY")?;
        if !self.is("(") {
            let text = format!("For {method} partitions each partition must be defined");
            return Err(SqlError::new(codes::PARTITIONS_UNDEFINED, text));
        }
        Ok(LogicalPartitions {
            is_list: method == "LIST",
            has_columns,
            keys,
            partitions: self.partition_list()?,
        })
    }

    /// Passes an expression, and returns its text.
    pub(super) fn expression_source(&mut self) -> Parse<String> {
        let (start, placeholders) = (self.scanner, self.parsed.placeholders());
        self.expr()?;
        if self.parsed.placeholders() > placeholders {
            return Err(start.wanted("an expression without placeholders"));
        }
        Ok(string(self.since(start.start)))
    }

    fn partition_list(&mut self) -> Parse<Vec<Partition>> {
        self.parenthesized_list(|parser| {
            parser.expect("PARTITION")?;
            let name = parser.name()?;
            if !parser.is("VALUES") {
                return Err(SqlError::not_supported("a partition without VALUES"));
            }
            let is_list = parser.expect_one(&["VALUES IN", "VALUES LESS THAN"])? == "VALUES IN";
            let value = |parser: &mut Self| {
                if parser.take(MAXVALUE) { Ok(MAXVALUE.to_owned()) } else { parser.expression_source() }
            };
            let tuple = |parser: &mut Self| {
                if parser.is("(") { parser.parenthesized_list(value) } else { Ok(vec![value(parser)?]) }
            };
            let tuples = if is_list { parser.parenthesized_list(tuple)? } else { vec![tuple(parser)?] };
            let mut comment = String::new();
            while let Some(option) = parser.take_one(&["STORAGE ENGINE", "ENGINE", "COMMENT"]) {
                parser.take("=");
                let value = parser.name_or_string()?;
                if option == "COMMENT" {
                    comment = value;
                }
            }
            parser.refuse_named(
                "partition option ",
                &["DATA", "INDEX", "MAX_ROWS", "MIN_ROWS", "TABLESPACE", "NODEGROUP"],
            )?;
            Ok(Partition { name, is_list, tuples, comment })
        })
    }

    /// ADD, DROP, TRUNCATE or REORGANIZE PARTITION, if one comes next.
    pub(super) fn partition_change(&mut self) -> Parse<Option<PartitionChange>> {
        let names = |parser: &mut Self| parser.list(|parser| parser.name());
        Ok(Some(
            match self.take_one(&[
                "ADD PARTITION",
                "DROP PARTITION",
                "TRUNCATE PARTITION",
                "REORGANIZE PARTITION",
            ]) {
                None => return Ok(None),
                Some(clause @ ("ADD PARTITION" | "REORGANIZE PARTITION")) if self.is_at_end() => {
                    return Err(SqlError::not_supported(format_args!("{clause} without partitions")));
                }
                Some("ADD PARTITION") => {
                    self.refuse(&["PARTITIONS"], "ADD PARTITION PARTITIONS")?;
                    PartitionChange::Add(self.partition_list()?)
                }
                Some("DROP PARTITION") => PartitionChange::Drop(names(self)?),
                Some("TRUNCATE PARTITION") => {
                    PartitionChange::Truncate(if self.take("ALL") { None } else { Some(names(self)?) })
                }
                Some(_) => {
                    let old = names(self)?;
                    self.expect("INTO")?;
                    PartitionChange::Reorganize(old, self.partition_list()?)
                }
            },
        ))
    }
}
