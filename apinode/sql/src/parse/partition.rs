//! The PARTITION BY clause of a table.

use super::{Parse, Parser};
use crate::error::SqlError;

/// PARTITION BY KEY or HASH.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Partitioning {
    /// The columns that place a row; empty for the whole primary key.
    pub columns: Vec<String>,
    /// Whether it is HASH, which has one column.
    pub is_hash: bool,
}

impl Parser<'_> {
    /// `[PARTITION BY {KEY ([column, …]) | HASH (column)} [PARTITIONS count]]`. The cluster decides the count.
    pub(super) fn partition_by(&mut self) -> Parse<()> {
        if !self.take("PARTITION BY") {
            return Ok(());
        }
        if self.is_any(&["RANGE", "LIST"]) {
            self.parsed.mysql.partitions =
                Some(super::logical_partitions::PartitionChange::Define(self.logical_partitions()?));
            return Ok(());
        }
        self.refuse_named("PARTITION BY ", &["LINEAR", "KEY ALGORITHM"])?;
        let is_hash = self.expect_one(&["KEY", "HASH"])? == "HASH";
        if is_hash && self.is("(") && !(self.advanced().is_name() && self.advanced().advanced().is(")")) {
            return Err(SqlError::not_supported("PARTITION BY HASH of anything but one column"));
        }
        let columns = self.parenthesized_items(|parser| parser.name())?;
        self.after("PARTITIONS", Self::literal)?;
        self.refuse(&["SUBPARTITION"], "SUBPARTITION BY")?;
        self.refuse(&["( PARTITION"], "definitions of single partitions")?;
        self.parsed.partition_by = Some(Partitioning { columns, is_hash });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::parse::parse;

    #[test]
    fn the_clause_names_columns_of_a_key_or_hash() {
        let by = |clause: &str| {
            let parsed = parse(&format!("CREATE TABLE t (a INT, b INT, PRIMARY KEY (a, b)) {clause}"));
            let found = parsed.map_err(|error| error.number())?.partition_by;
            Ok(found.map(|found| (found.columns.join(","), found.is_hash)))
        };
        assert_eq!(by(""), Ok(None));
        assert_eq!(by("ENGINE=NDB PARTITION BY KEY (`a`, b)"), Ok(Some(("a,b".into(), false))));
        assert_eq!(by("partition by key ()"), Ok(Some((String::new(), false))));
        assert_eq!(by("PARTITION BY HASH (a) PARTITIONS 4"), Ok(Some(("a".into(), true))));
        for refused in ["LINEAR KEY (a)", "HASH (a + 1)", "HASH (a) (PARTITION p)"] {
            assert_eq!(by(&format!("PARTITION BY {refused}")), Err(1235), "{refused}");
        }
        assert_eq!((by("PARTITION BY KEY"), by("PARTITION BY KEY (a")), (Err(1064), Err(1064)));
    }
}
