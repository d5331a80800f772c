//! Binds the relations that show Redis data.

use twofold_expr::{error::SqlError, types::SqlType};
use twofold_proto::{message::WhenLocked, operation::LockMode};
use twofold_redis::layout::{DATABASES, check_tables, heads_name, pages_name};
use twofold_sql_accounts::{
    name::TableName,
    privilege::{Privilege, Privileges},
};

use crate::{
    Binder,
    queries::from::Rows,
    redis::{DATABASE, Database, PREFIX, RedisSource, Relation, WITH_EXPIRY},
    refuse, row_expiry,
    tree::{BoundTable, Made, What},
};

impl Binder<'_> {
    /// The relation that has this name in `information_schema`, over the databases that the user may read.
    pub(super) fn redis_source(&self, table: &str) -> Result<Option<Made>, SqlError> {
        let Some(relation) = table.to_ascii_lowercase().strip_prefix(PREFIX).and_then(Relation::named) else {
            return Ok(None);
        };
        let mut databases = Vec::new();
        for number in 0..DATABASES {
            let [Some(heads), Some(pages)] =
                [heads_name(number), pages_name(number)].map(|name| (self.tables)(&name))
            else {
                continue;
            };
            let name = TableName::from_catalog(&heads.name);
            if self.may_read_redis(number) {
                check_tables(number, &heads, &pages)?;
                databases.push(Database { number, heads: BoundTable::new(name, None, heads), pages });
            }
        }
        let source = RedisSource { relation, databases, locking: (LockMode::None, WhenLocked::Wait) };
        Ok(Some(Made { columns: relation.columns(), what: What::Redis(source) }))
    }

    /// The rows of a table, with the [column of their expiry times](row_expiry) if it has one and the statement selects it.
    pub(super) fn table_rows(&self, table: BoundTable) -> Result<Rows, SqlError> {
        let definition = table.schema.table();
        if !(row_expiry::is_always_shown(definition) || self.session.is_dumping)
            || !self.parsed.selects_expiry
            || definition.column_index(row_expiry::COLUMN).is_some()
        {
            return Ok(Rows::Table(table));
        }
        refuse([(definition.purge.is_some(), "_expiry_ms while the rows of a partition are being deleted")])?;
        // Privileges on single columns are checked only for plain tables.
        self.require(Privilege::Select, &table.name)?;
        let stored =
            (0..table.columns.len()).map(|at| (table.column_name(at).to_owned(), table.sql_type(at)));
        let columns = stored.chain([(row_expiry::COLUMN.into(), SqlType::BIGINT)]).collect();
        let databases = vec![Database { number: 0, pages: table.schema.clone(), heads: table }];
        let source =
            RedisSource { relation: WITH_EXPIRY, databases, locking: (LockMode::None, WhenLocked::Wait) };
        Ok(Rows::Made(Made { columns, what: What::Redis(source) }))
    }

    /// The privileges on one of the Redis views that follow from SELECT on a Redis database.
    pub(crate) fn implied_by_redis(&self, name: &TableName) -> Privileges {
        (Privilege::Select | Privilege::ShowView).when(
            name.database == DATABASE
                && Relation::named(&name.table).is_some()
                && self.catalog_view(name).is_some_and(|view| view.invoker)
                && (0..DATABASES).any(|number| self.may_read_redis(number)),
        )
    }

    /// Checks that FOR UPDATE may lock the keys of a source.
    pub(crate) fn require_redis_locking(&self, source: &RedisSource) -> Result<(), SqlError> {
        let mut names = source.databases.iter().map(|database| &database.heads.name);
        match names.find(|name| !self.granted(name).intersects(Privileges::LOCKING)) {
            Some(name) => Err(self.session.table_denied("SELECT with locking clause", &name.table)),
            None => Ok(()),
        }
    }

    fn may_read_redis(&self, number: u8) -> bool {
        self.granted(&TableName::from_catalog(&heads_name(number))).contains(Privilege::Select)
    }
}
