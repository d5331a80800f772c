//! The named partitions of a table.
//!
//! These partitions do not place rows. Each is only a condition on a row's values.

use std::fmt;

use twofold_expr::{error::SqlError, sql_mode::SqlMode};
use twofold_sql_accounts::name::quoted;

use super::{Parser, ast::Name, scanner::Scanner};

/// The bound above all values.
pub const MAXVALUE: &str = "MAXVALUE";
/// As in MySQL.
pub const PARTITIONS_MAX: usize = 8192;

/// All expressions and values are SQL text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogicalPartitions {
    /// How rows are assigned to partitions.
    pub scheme: Scheme,
    /// COLUMNS or KEY: the keys are columns of any type, and not one integer expression.
    pub has_columns: bool,
    /// The expression, or the columns.
    pub keys: Vec<String>,
    /// The partitions in their order.
    pub partitions: Vec<Partition>,
    /// How each partition is divided further.
    pub subpartitions: Option<Box<LogicalPartitions>>,
}

/// See [`LogicalPartitions::scheme`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scheme {
    /// RANGE.
    Range,
    /// LIST.
    List,
    /// HASH of an expression, or KEY of columns.
    Hash {
        /// LINEAR.
        is_linear: bool,
    },
}

/// The definition of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// Its name.
    pub name: String,
    /// VALUES IN.
    pub is_list: bool,
    /// The tuples of a list, or the one that is the exclusive upper bound of a range. A hash partition has none.
    pub tuples: Vec<Vec<String>>,
    /// COMMENT.
    pub comment: String,
}

/// What a statement does to the partitions of its table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PartitionChange {
    /// PARTITION BY.
    Define(LogicalPartitions),
    /// ADD PARTITION.
    Add(Vec<Partition>),
    /// DROP PARTITION.
    Drop(Vec<String>),
    /// `None` for ALL.
    Truncate(Option<Vec<String>>),
    /// REORGANIZE PARTITION, with the old names and the new partitions.
    Reorganize(Vec<String>, Vec<Partition>),
    /// Adds this many hash partitions, or removes them if it is negative.
    Resize(isize),
    /// EXCHANGE PARTITION, with the other table.
    Exchange(String, Name),
    /// REBUILD, ANALYZE and the like, which act on the whole table.
    Maintain(Option<Vec<String>>),
}

impl LogicalPartitions {
    /// Reads what it displays.
    pub fn parse(text: &str) -> Result<LogicalPartitions, SqlError> {
        let mut parser = Parser::new(Scanner::of(text), SqlMode::default());
        parser.expect("PARTITION BY")?;
        parser.logical_partitions()
    }

    /// Whether it is LIST.
    pub fn is_list(&self) -> bool {
        self.scheme == Scheme::List
    }

    /// Whether it is HASH or KEY.
    pub fn is_hashed(&self) -> bool {
        matches!(self.scheme, Scheme::Hash { .. })
    }

    /// The keywords after PARTITION BY.
    pub fn method(&self) -> &'static str {
        match (self.scheme, self.has_columns) {
            (Scheme::Range, false) => "RANGE",
            (Scheme::Range, true) => "RANGE COLUMNS",
            (Scheme::List, false) => "LIST",
            (Scheme::List, true) => "LIST COLUMNS",
            (Scheme::Hash { is_linear: false }, false) => "HASH",
            (Scheme::Hash { is_linear: false }, true) => "KEY",
            (Scheme::Hash { is_linear: true }, false) => "LINEAR HASH",
            (Scheme::Hash { is_linear: true }, true) => "LINEAR KEY",
        }
    }

    /// The definition of one of its partitions.
    pub fn clause_of(&self, partition: &Partition) -> String {
        let values = match partition.description() {
            _ if self.is_hashed() => String::new(),
            values if self.is_list() => format!(" VALUES IN ({values})"),
            values if values == MAXVALUE && !self.has_columns => format!(" VALUES LESS THAN {MAXVALUE}"),
            values => format!(" VALUES LESS THAN ({values})"),
        };
        let mut text = format!("PARTITION {}{values}", quoted(&partition.name));
        if !partition.comment.is_empty() {
            text += &format!(" COMMENT = '{}'", partition.comment.replace('\\', "\\\\").replace('\'', "''"));
        }
        text
    }

    /// Holds for the rows of the partition at this position.
    pub fn condition(&self, position: usize) -> Result<String, SqlError> {
        let tuples = &self.partitions[position].tuples;
        Ok(match (self.scheme, position.checked_sub(1)) {
            (Scheme::List, _) => self.among(tuples.iter()),
            (Scheme::Range, None) => self.below(&tuples[0]),
            (Scheme::Range, Some(before)) => {
                format!(
                    "{} AND NOT {}",
                    self.below(&tuples[0]),
                    self.below(&self.partitions[before].tuples[0])
                )
            }
            // MySQL hashes the bytes of its own row format.
            (Scheme::Hash { .. }, _) if self.has_columns => {
                return Err(SqlError::not_supported("selecting a KEY partition"));
            }
            (Scheme::Hash { is_linear }, _) => format!("{} = {position}", self.hashed_position(is_linear)),
        })
    }

    /// As in MySQL, NULL hashes like the smallest BIGINT.
    fn hashed_position(&self, is_linear: bool) -> String {
        let (key, count) = (&self.keys[0], self.partitions.len());
        let mask = count.next_power_of_two() - 1;
        match is_linear {
            true => format!("IFNULL(IF({key} & {mask} < {count}, {key} & {mask}, {key} & {}), 0)", mask / 2),
            false => {
                format!("IFNULL(ABS(CAST({key} AS SIGNED) % {count}), {})", (i64::MIN % count as i64).abs())
            }
        }
    }

    /// An expression for the position of a row's partition.
    pub fn position(&self) -> Result<String, SqlError> {
        if let (Scheme::Hash { is_linear }, false) = (self.scheme, self.has_columns) {
            return Ok(self.hashed_position(is_linear));
        }
        let cases =
            (0..self.partitions.len()).map(|at| Ok(format!(" WHEN {} THEN {at}", self.condition(at)?)));
        Ok(format!("CASE{} END", cases.collect::<Result<String, SqlError>>()?))
    }

    /// Holds for the rows of any partition; `None` if that is every row.
    pub fn coverage(&self) -> Option<String> {
        if self.is_list() {
            return Some(self.among(self.partitions.iter().flat_map(|partition| &partition.tuples)));
        }
        let last = self.partitions.last()?.tuples.first()?;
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
    /// The hash partition that a mere count puts at this position.
    pub fn numbered(position: usize) -> Partition {
        Partition { name: format!("p{position}"), is_list: false, tuples: Vec::new(), comment: String::new() }
    }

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
        if let Some(sub) = &self.subpartitions {
            write!(
                f,
                "\nSUBPARTITION BY {} ({})\nSUBPARTITIONS {}",
                sub.method(),
                sub.keys.join(","),
                sub.partitions.len()
            )?;
        }
        if self.partitions.iter().enumerate().all(|(position, own)| *own == Partition::numbered(position)) {
            return write!(f, "\nPARTITIONS {}", self.partitions.len());
        }
        for (position, partition) in self.partitions.iter().enumerate() {
            write!(f, "{}{}", if position == 0 { "\n(" } else { ",\n " }, self.clause_of(partition))?;
        }
        f.write_str(")")
    }
}
