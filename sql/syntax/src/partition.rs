//! The PARTITION BY clause of a table, and the clauses that select or manage its partitions.

use twofold_expr::error::{SqlError, codes};
use twofold_sql_accounts::name::quoted;

use super::{
    Parse, Parser,
    logical_partitions::{LogicalPartitions, MAXVALUE, PARTITIONS_MAX, Partition, PartitionChange, Scheme},
    scanner::{Scanner, string},
};

/// PARTITION BY KEY or HASH.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Partitioning {
    /// The columns that place a row; empty for the whole primary key.
    pub columns: Vec<String>,
    /// Whether it is HASH, which has one column.
    pub is_hash: bool,
}

impl LogicalPartitions {
    /// KEY, and HASH of one column, also place the rows.
    pub fn placement(&self) -> Option<Partitioning> {
        let column = |key: &String| {
            let mut scanner = Scanner::of(key);
            scanner.name().ok().filter(|_| scanner.is_at_end())
        };
        let columns = self.keys.iter().map(column).collect::<Option<_>>().filter(|_| self.is_hashed())?;
        Some(Partitioning { columns, is_hash: !self.has_columns })
    }
}

impl Parser<'_> {
    /// `scheme [PARTITIONS count] [SUBPARTITION BY scheme [SUBPARTITIONS count]] [(partition, …)]`
    pub(super) fn logical_partitions(&mut self) -> Parse<LogicalPartitions> {
        let mut all = self.partition_scheme("PARTITIONS")?;
        if let Some(sub) = self.after("SUBPARTITION BY", |parser| parser.partition_scheme("SUBPARTITIONS"))? {
            if all.is_hashed() || !sub.is_hashed() {
                let text = "It is only possible to mix RANGE/LIST partitioning with HASH/KEY partitioning for subpartitioning";
                return Err(SqlError::new(codes::SUBPARTITION_SCHEME, text));
            }
            all.subpartitions = Some(Box::new(sub));
        }
        if self.is("( PARTITION") {
            all.partitions = self.partition_list()?;
        } else if !all.is_hashed() {
            let text = format!(
                "For {} partitions each partition must be defined",
                if all.is_list() { "LIST" } else { "RANGE" }
            );
            return Err(SqlError::new(codes::PARTITIONS_UNDEFINED, text));
        }
        Ok(all)
    }

    /// `{RANGE | LIST} {(expression) | COLUMNS (column, …)}` or `[LINEAR] {HASH (expression) | KEY ([column, …])}`, and a count.
    fn partition_scheme(&mut self, count_word: &str) -> Parse<LogicalPartitions> {
        let is_linear = self.take("LINEAR");
        let methods: &[&str] = if is_linear { &["KEY", "HASH"] } else { &["RANGE", "LIST", "KEY", "HASH"] };
        let (scheme, has_columns) = match self.expect_one(methods)? {
            "RANGE" => (Scheme::Range, self.take_any(&["COLUMNS", "FIELDS"])),
            "LIST" => (Scheme::List, self.take_any(&["COLUMNS", "FIELDS"])),
            method => (Scheme::Hash { is_linear }, method == "KEY"),
        };
        let column = |parser: &mut Self| Ok(quoted(&parser.name()?));
        let keys = match (scheme, has_columns) {
            (Scheme::Hash { .. }, true) => {
                self.after("ALGORITHM =", Self::literal)?;
                self.parenthesized_items(column)?
            }
            (_, true) => self.parenthesized_list(column)?,
            (_, false) => vec![self.parenthesized(Self::expression_source)?],
        };
        let partitions = (0..self.after(count_word, Self::partition_count)?.unwrap_or(1))
            .map(Partition::numbered)
            .collect();
        Ok(LogicalPartitions { scheme, has_columns, keys, partitions, subpartitions: None })
    }

    fn partition_count(&mut self) -> Parse<usize> {
        let count = string(self.token()).parse().map_err(|_| self.wanted("a number of partitions"))?;
        self.advance();
        match count {
            0 => Err(SqlError::new(codes::NO_PARTITIONS, "Number of partitions = 0 is not an allowed value")),
            1..=PARTITIONS_MAX => Ok(count),
            _ => Err(SqlError::not_supported("more than 8192 partitions")),
        }
    }

    /// `[PARTITION (name, …)]` after a table.
    pub(super) fn partition_selection(&mut self) -> Parse<Vec<String>> {
        Ok(self
            .after("PARTITION", |parser| parser.parenthesized_list(|parser| parser.name_or_string()))?
            .unwrap_or_default())
    }

    /// Passes an expression, and returns its text.
    pub(super) fn expression_source(&mut self) -> Parse<String> {
        let (start, placeholders) = (self.scanner, self.parsed.placeholders);
        self.expr()?;
        if self.parsed.placeholders > placeholders {
            return Err(start.wanted("an expression without placeholders"));
        }
        Ok(string(self.since(start.start)))
    }

    fn partition_list(&mut self) -> Parse<Vec<Partition>> {
        self.parenthesized_list(|parser| {
            parser.expect("PARTITION")?;
            let name = parser.name()?;
            let values = parser.take_one(&["VALUES IN", "VALUES LESS THAN"]);
            let is_list = values == Some("VALUES IN");
            let value = |parser: &mut Self| {
                if parser.take(MAXVALUE) { Ok(MAXVALUE.to_owned()) } else { parser.expression_source() }
            };
            let tuple = |parser: &mut Self| {
                if parser.is("(") { parser.parenthesized_list(value) } else { Ok(vec![value(parser)?]) }
            };
            let tuples = match values {
                None => Vec::new(),
                Some(_) if is_list => parser.parenthesized_list(tuple)?,
                Some(_) => vec![tuple(parser)?],
            };
            let mut comment = String::new();
            while let Some(option) =
                parser.take_one(&["STORAGE ENGINE", "ENGINE", "COMMENT", "MAX_ROWS", "MIN_ROWS"])
            {
                parser.take("=");
                match option {
                    "COMMENT" => comment = parser.name_or_string()?,
                    // These are only hints in MySQL too.
                    "MAX_ROWS" | "MIN_ROWS" => drop(parser.literal()?),
                    _ => drop(parser.name_or_string()?),
                }
            }
            parser.refuse_named("partition option ", &["DATA", "INDEX", "TABLESPACE", "NODEGROUP"])?;
            parser.refuse(&["( SUBPARTITION"], "definitions of single subpartitions")?;
            Ok(Partition { name, is_list, tuples, comment })
        })
    }

    /// `{ALL | name, …}`; `None` for ALL.
    pub(super) fn partition_names(&mut self) -> Parse<Option<Vec<String>>> {
        if self.take("ALL") { Ok(None) } else { self.list(|parser| parser.name()).map(Some) }
    }

    /// A clause of ALTER TABLE that manages partitions, if one comes next.
    pub(super) fn partition_change(&mut self) -> Parse<Option<PartitionChange>> {
        let names = |parser: &mut Self| parser.list(|parser| parser.name());
        Ok(Some(
            match self.take_one(&[
                "ADD PARTITION",
                "DROP PARTITION",
                "TRUNCATE PARTITION",
                "REORGANIZE PARTITION",
                "COALESCE PARTITION",
                "EXCHANGE PARTITION",
                "REBUILD PARTITION",
            ]) {
                None => return Ok(None),
                Some(clause @ ("ADD PARTITION" | "REORGANIZE PARTITION")) if self.is_at_end() => {
                    return Err(SqlError::not_supported(format_args!("{clause} without partitions")));
                }
                Some("ADD PARTITION") if self.take("PARTITIONS") => {
                    PartitionChange::Resize(self.partition_count()? as isize)
                }
                Some("ADD PARTITION") => PartitionChange::Add(self.partition_list()?),
                Some("COALESCE PARTITION") => PartitionChange::Resize(-(self.partition_count()? as isize)),
                Some("REBUILD PARTITION") => PartitionChange::Maintain(self.partition_names()?),
                Some("EXCHANGE PARTITION") => {
                    let name = self.name()?;
                    self.expect("WITH TABLE")?;
                    let other = self.object_name()?;
                    // A row cannot be in another partition than its values say, so the rows are always checked.
                    self.take_any(&["WITH VALIDATION", "WITHOUT VALIDATION"]);
                    PartitionChange::Exchange(name, other)
                }
                Some("DROP PARTITION") => PartitionChange::Drop(names(self)?),
                Some("TRUNCATE PARTITION") => PartitionChange::Truncate(self.partition_names()?),
                Some(_) => {
                    let old = names(self)?;
                    self.expect("INTO")?;
                    PartitionChange::Reorganize(old, self.partition_list()?)
                }
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use crate::{Syntax, parse};

    #[test]
    fn the_clause_names_columns_of_a_key_or_hash() {
        let by = |clause: &str| {
            let parsed = parse(&format!("CREATE TABLE t (a INT, b INT, PRIMARY KEY (a, b)) {clause}"));
            let Syntax::CreateTable(table) = parsed.map_err(|error| error.number())?.statement else {
                panic!("{clause}")
            };
            let found = table.partitions.and_then(|partitions| partitions.placement());
            Ok(found.map(|found| (found.columns.join(","), found.is_hash)))
        };
        assert_eq!(by(""), Ok(None));
        assert_eq!(by("ENGINE=NDB PARTITION BY KEY (`a`, b)"), Ok(Some(("a,b".into(), false))));
        assert_eq!(by("partition by key ()"), Ok(Some((String::new(), false))));
        assert_eq!(by("PARTITION BY HASH (a) PARTITIONS 4"), Ok(Some(("a".into(), true))));
        assert_eq!(by("PARTITION BY LINEAR KEY (a)"), Ok(Some(("a".into(), false))));
        assert_eq!(by("PARTITION BY HASH (a + 1)"), Ok(None));
        assert_eq!((by("PARTITION BY KEY"), by("PARTITION BY KEY (a")), (Err(1064), Err(1064)));
    }
}
