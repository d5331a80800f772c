//! The description of a suite: its tables, data and queries at a given scale.

use std::{fmt, str::FromStr};

use serde::Serialize;

use super::{orders, tpch};

/// The size of the data. At scale 1, TPC-H has 6 million line items and `orders` has 4 million order lines.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Scale(f64);

impl Scale {
    pub const DEFAULT: Scale = Scale(0.1);

    /// The scale factor.
    pub fn factor(self) -> f64 {
        self.0
    }

    /// The size of a table that has `base` rows at scale 1.
    pub fn rows(self, base: u64) -> u64 {
        (base as f64 * self.0) as u64
    }

    /// Memory in MiB that holds the rows and indexes of both suites on any of the servers. `scripts/compare` uses
    /// the same formula for `data_memory`.
    pub fn memory_mib(self) -> u64 {
        1024 + self.rows(4096)
    }
}

impl FromStr for Scale {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Scale, Self::Err> {
        match text.parse() {
            Ok(factor) if (0.01..=100.0).contains(&factor) => Ok(Scale(factor)),
            _ => Err("expected a number from 0.01 to 100"),
        }
    }
}

impl fmt::Display for Scale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The available suites.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum SuiteName {
    /// 22 analytical queries derived from TPC-H
    Tpch,
    /// Reports and lookups of an order-entry application
    Orders,
}

impl SuiteName {
    /// The suite at this scale.
    ///
    /// # Errors
    /// If the suite has no valid data at this scale.
    pub fn at(self, scale: Scale) -> Result<Suite, String> {
        match self {
            SuiteName::Tpch => tpch::suite(scale),
            SuiteName::Orders => Ok(orders::suite(scale)),
        }
    }
}

/// A set of queries and the data that they read.
pub struct Suite {
    pub name: &'static str,
    pub scale: Scale,
    pub tables: &'static [Table],
    /// The queries to measure.
    pub queries: Vec<Query>,
    /// The query that runs in a loop while point reads are measured.
    pub heavy_query: Query,
    /// A SELECT of one row that lacks only the value of the primary key.
    pub point_read: &'static str,
    /// Every key from 1 to this one exists.
    pub point_read_keys: u64,
}

impl Suite {
    /// The database name includes the scale, so several scales can be loaded side by side.
    pub fn database(&self) -> String {
        format!("{}_{}", self.name, self.scale).replace('.', "_")
    }
}

/// A query whose result has a fully determined order.
#[derive(Clone, Debug)]
pub struct Query {
    pub name: String,
    pub text: String,
}

/// Generated rows. Each field is followed by `|`, as in the files of TPC-H's dbgen.
pub type Lines = Box<dyn Iterator<Item = String> + Send>;

/// A table and its data generator.
pub struct Table {
    pub name: &'static str,
    /// Names and types. All columns are NOT NULL.
    pub columns: &'static [(&'static str, &'static str)],
    pub primary_key: &'static str,
    /// The column list of each secondary index.
    pub indexes: &'static [&'static str],
    /// The column by which Twofold distributes rows, if not by the whole primary key.
    pub partition_key: Option<&'static str>,
    pub generate: fn(Scale) -> Lines,
}

impl Table {
    /// The CREATE TABLE statement.
    pub fn create(&self, collation: &str, partitioned: bool) -> String {
        let columns = self.columns.iter().map(|(name, sql_type)| format!("{name} {sql_type} NOT NULL"));
        let primary_key = format!("PRIMARY KEY ({})", self.primary_key);
        let indexes = self.indexes.iter().map(|list| format!("KEY {} ({list})", list.replace(", ", "_")));
        let parts: Vec<String> = columns.chain([primary_key]).chain(indexes).collect();
        let partitioning = match self.partition_key {
            Some(column) if partitioned => format!(" PARTITION BY KEY ({column})"),
            _ => String::new(),
        };
        format!(
            "CREATE TABLE {} ({}) DEFAULT CHARSET = utf8mb4 COLLATE = {collation}{partitioning}",
            self.name,
            parts.join(", ")
        )
    }

    /// One INSERT statement for these generated rows.
    pub fn insert(&self, lines: &[String]) -> String {
        let is_number = |sql_type: &str| sql_type == "INT" || sql_type.starts_with("DECIMAL");
        let numeric: Vec<bool> = self.columns.iter().map(|(_, sql_type)| is_number(sql_type)).collect();
        let mut statement = format!("INSERT INTO {} VALUES ", self.name);
        for (row, line) in lines.iter().enumerate() {
            statement += if row == 0 { "(" } else { ",(" };
            // The generators produce neither quotes nor backslashes, so nothing needs escaping.
            for (column, field) in line.split_terminator('|').enumerate() {
                let quote = if numeric.get(column) == Some(&true) { "" } else { "'" };
                statement.extend([if column == 0 { "" } else { "," }, quote, field, quote]);
            }
            statement.push(')');
        }
        statement
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: Table = Table {
        name: "t",
        columns: &[("a", "INT"), ("b", "DECIMAL(15,2)"), ("c", "DATE")],
        primary_key: "a, b",
        indexes: &["c, b"],
        partition_key: Some("a"),
        generate: |_| Box::new(std::iter::empty()),
    };

    #[test]
    fn partitioning_is_the_only_difference_between_schemas() {
        let plain = TABLE.create("utf8mb4_bin", false);
        assert_eq!(
            plain,
            "CREATE TABLE t (a INT NOT NULL, b DECIMAL(15,2) NOT NULL, c DATE NOT NULL, PRIMARY KEY (a, b), \
             KEY c_b (c, b)) DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin"
        );
        assert_eq!(TABLE.create("utf8mb4_bin", true), plain + " PARTITION BY KEY (a)");
    }

    #[test]
    fn insert_quotes_everything_but_numbers() {
        let lines = ["1|-0.50|1995-01-02|".into(), "2|3|1996-03-04|".into()];
        assert_eq!(TABLE.insert(&lines), "INSERT INTO t VALUES (1,-0.50,'1995-01-02'),(2,3,'1996-03-04')");
    }

    #[test]
    fn scale_is_validated_and_names_the_database() {
        for text in ["0", "0.001", "101", "NaN", "-1", "big"] {
            assert!(text.parse::<Scale>().is_err(), "{text}");
        }
        let database = |text: &str| SuiteName::Tpch.at(text.parse().unwrap()).unwrap().database();
        assert_eq!([database("0.10"), database("1.0")], ["tpch_0_1", "tpch_1"]);
    }
}
