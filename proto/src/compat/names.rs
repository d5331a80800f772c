//! The functions that tell the purpose of a table by its name.

use crate::catalog::{Purpose, TableDef};

/// The owner of the table with this catalog name; `None` if the table is not hidden.
#[deprecated = "the purpose is part of the definition of a table"]
pub fn hidden_owner(name: &str) -> Option<u64> {
    Purpose::of(name).owner()
}

/// Whether the table with this catalog name is hidden.
#[deprecated = "the purpose is part of the definition of a table"]
pub fn is_hidden(name: &str) -> bool {
    Purpose::of(name).is_hidden()
}

/// Whether a table describes this cluster itself. Such a table is never replaced by a restore, and is writable on a standby.
#[deprecated = "the purpose is part of the definition of a table"]
pub fn is_cluster_local(name: &str) -> bool {
    Purpose::of(name).is_cluster_local()
}

/// For the head table of a Redis database, the name of its page table. A change of storage applies to both.
#[deprecated = "the purpose is part of the definition of a table"]
pub fn redis_pages_of(table: &str) -> Option<String> {
    TableDef::new(table, Vec::new(), Vec::new()).redis_pages()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hidden::hidden_name;

    #[test]
    fn only_generated_names_are_hidden() {
        let name = hidden_name(0xabc, 7);
        assert_eq!(name, "#sql-0000000000000abc-7");
        assert_eq!((hidden_owner(&name), hidden_owner(&format!("shop.{name}"))), (Some(0xabc), Some(0xabc)));
        for visible in
            ["shop.fruit", "shop.#sql-abc-7", "shop.#sql-0000000000000abc-07", "a.b.#sql-", "#sql-"]
        {
            assert!(!is_hidden(visible), "{visible}");
        }
    }

    #[test]
    fn internal_tables_are_known_by_their_names() {
        assert!(is_cluster_local("mysql.backups") && !is_cluster_local("mysql.user"));
        assert_eq!(
            ["redis.db3", "redis.internal"].map(redis_pages_of),
            [Some("redis.db3_pages".into()), None]
        );
    }
}
