//! What a write to one table needs. A plan is compiled when the table's schema is installed, and never changes.

use std::sync::Arc;

use twofold_proto::{
    catalog::{replication::Role, schema::Schema},
    error::Error,
    format::ClusterVersion,
    ids::TableId,
    message::LockOptions,
    operation::{
        OperationRef,
        evaluate::CurrentRow,
        metadata_lock::{Binding, Intent},
    },
    placement::Groups,
    row::{RowRef, large::parts_table},
};
use twofold_redis::{layout, operation::is_command};

use super::{
    constraints::{Checks, PurgedRows},
    rules::Rules,
    way_back::MysqlLimits,
};
use crate::worker::context::Context;

/// Which single-row autocommit writes of a table can be [batched](super::batch).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::worker) enum Batching {
    All,
    /// Redis commands, which never write references to large values, and check the rest of their table themselves.
    Commands,
    None,
}

/// A table's schema, and the steps that its writes take besides locking, evaluating and staging a row.
#[derive(Debug)]
pub(in crate::worker) struct WritePlan {
    pub schema: Arc<Schema>,
    /// The schema version by which new rows are laid out.
    pub version: u32,
    /// The oldest one by which a request may number columns.
    pub oldest_version: u32,
    /// Whether the table holds the entries, copies, large values or stamps of another.
    pub is_internal: bool,
    /// Whether it refuses locks and writes, because ALTER TABLE is replacing it or dropping a column.
    pub is_closed: bool,
    /// Whether it is read-only, or its writes are [stamped](super::stamps).
    pub role: Role,
    /// Whether only SQL may insert and update its rows.
    pub has_generated_columns: bool,
    pub checks: Checks,
    pub purged_rows: Option<PurgedRows>,
    pub mysql_limits: Option<Box<MysqlLimits>>,
    /// Whether it is the parent or the child of a foreign key.
    pub has_foreign_keys: bool,
    pub has_entry_tables: bool,
    /// The table of its copies, if it is fully replicated.
    pub copies: Option<TableId>,
    /// Whether its rows can refer to parts that must be deleted with them.
    pub has_large_values: bool,
    /// Whether all of the checks and follow-ups above are absent.
    pub is_plain: bool,
    /// They concern only some writers, so a table with them can still be plain.
    pub rules: Option<Box<Rules>>,
    /// Whether a write can change the spelling of a key, which the change stream must then be told.
    pub has_collated_key: bool,
    /// Whether its writes note their before-images while the binary log is enabled.
    pub is_logged: bool,
    /// Whether a row may have to be fetched from disk first.
    pub has_cold_rows: bool,
    /// Whether its rows are evicted. A standby receives its source's evictions, and a hidden table is still being filled.
    pub is_cache: bool,
    /// The Redis database whose head rows it holds, going by its name.
    pub redis_database: Option<u8>,
    pub batching: Batching,
    /// The memory to reserve for a new row's entries in ordered indexes; see [`index_bytes`].
    pub index_units: u16,
}

/// An entry takes 16 bytes, in a leaf that may be half empty.
const INDEX_ENTRY_BYTES: usize = 32;
/// A posting takes 8 bytes, and some of a row's terms are new to the index.
const POSTING_BYTES: usize = 24;

/// Reservations for indexes are counted in entries, so that they take little room in a pending write.
pub(in crate::worker) fn index_bytes(units: u16) -> usize {
    usize::from(units) * INDEX_ENTRY_BYTES
}

/// Whether an operation with this binding comes from a SQL statement.
#[inline]
pub(super) fn is_of_sql(binding: Option<Binding>) -> bool {
    binding.is_some_and(|binding| binding.intent != Intent::Checked)
}

impl WritePlan {
    /// `had_cold_rows` is that of the plan which this one replaces: rows stay on disk whatever later schemas say.
    pub fn compile(schema: Arc<Schema>, is_internal: bool, had_cold_rows: bool) -> WritePlan {
        let is_closed = schema.is_closed();
        let role = if schema.is_frozen() || schema.is_link_target() { Role::ReadOnly } else { schema.role() };
        // Internal tables inherit the columns of their owner, but nobody computes their values.
        let has_generated_columns = !is_internal && schema.next().unwrap_or(&schema).has_generated_columns();
        let purge = schema.purge.as_ref().filter(|_| !is_internal);
        let mysql_limits = MysqlLimits::compile(&schema).map(Box::new);
        let is_plain = !(schema.is_followed()
            || schema.owns_parts()
            || schema.resolved_constraints().is_some()
            || purge.is_some()
            || mysql_limits.is_some()
            || has_generated_columns);
        // A backup applies a batched write before its primary does.
        let batching = if is_closed
            || role != Role::Ordinary
            || schema.reads_backups()
            // A batch is paced by its number of rows, and finding a row's terms takes much longer than writing it.
            || !schema.search_indexes().is_empty()
        {
            Batching::None
        } else if is_plain && schema.parts().is_none() {
            Batching::All
        } else {
            Batching::Commands
        };
        WritePlan {
            version: schema.version,
            oldest_version: schema.oldest_version(),
            is_internal,
            is_closed,
            role,
            has_generated_columns,
            checks: Checks::compile(&schema),
            purged_rows: purge.map(|purge| PurgedRows::compile(purge, &schema)),
            mysql_limits,
            has_foreign_keys: schema.constraints().has_relations(),
            has_entry_tables: schema.has_entry_tables(),
            copies: schema.copies,
            has_large_values: schema.owns_parts(),
            is_plain,
            rules: Rules::compile(&schema).filter(|_| !is_internal).map(Box::new),
            has_collated_key: schema.has_collated_key(),
            is_logged: if is_internal {
                schema.name == parts_table(schema.id).name
            } else {
                schema.is_logged()
            },
            has_cold_rows: had_cold_rows || schema.is_on_disk(),
            is_cache: schema.is_cache() && role == Role::Ordinary && !schema.is_hidden(),
            redis_database: layout::database_of(&schema.name),
            batching,
            index_units: schema.indexes.len() as u16,
            schema,
        }
    }

    /// The memory to reserve in all indexes for a new row of this size.
    pub fn index_units_for(&self, row_bytes: usize) -> u16 {
        let terms = self.schema.search_indexes().iter().map(|index| index.terms_estimate(row_bytes));
        let postings = terms.sum::<usize>() * POSTING_BYTES / INDEX_ENTRY_BYTES;
        self.index_units.saturating_add(postings.try_into().unwrap_or(u16::MAX))
    }

    /// Whether background work can concern the table: the backfill of an entry table or of copies, eviction, the sweep of Redis
    /// pages or the export of stamps. Such work never looks at other tables, however many there are.
    pub fn needs_upkeep(&self) -> bool {
        self.schema.indexes.iter().any(|index| index.entry_table_id().is_some() && !index.is_public())
            || self.copies.is_some()
            || self.is_cache
            || self.schema.purpose.is_redis()
            || matches!(self.schema.role(), Role::Active { .. })
    }

    /// Whether a client that knows this schema version can use the table.
    #[inline]
    pub fn accepts(&self, version: u32) -> bool {
        (self.oldest_version..=self.version).contains(&version)
    }

    /// Checks the [`Rules`] for a write that replaces `before` by the body `after`. Earlier cluster versions have API nodes that
    /// fire no triggers for row operations.
    pub fn check_rules(
        &self,
        cx: &Context,
        (operation, binding): (&OperationRef<'_>, Option<Binding>),
        options: LockOptions,
        (before, after): (Option<&CurrentRow<'_>>, Option<&[u8]>),
    ) -> Result<(), Error> {
        let is_exempt = is_of_sql(binding) || options.applies_sql_rules || options.is_verbatim;
        let Some(rules) = self.rules.as_ref().filter(|_| !is_exempt && cx.version >= ClusterVersion::V25)
        else {
            return Ok(());
        };
        let before = before.filter(|row| row.is_live(cx.time)).map(|row| &row.row);
        let after =
            after.map(|body| RowRef::new(&self.schema, self.version, operation.key, body)).transpose()?;
        rules.admit(&self.schema, operation, (before, after.as_ref()), options.skips_triggers)
    }

    #[inline]
    pub fn can_batch(&self, write: &OperationRef<'_>) -> bool {
        self.batching == Batching::All || self.batching == Batching::Commands && is_command(write)
    }

    /// Whether a write has to change rows elsewhere: entries of unique or global indexes, built or not, copies, the parts of large values, or
    /// the other side of a foreign key. Even an autocommit write then needs a coordinator.
    pub fn needs_coordinator(&self, groups: &Groups) -> bool {
        self.has_entry_tables
            || self.has_foreign_keys
            || self.schema.parts().is_some()
            || self.copies.is_some() && groups.are_several()
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::catalog::{Column, Generated, Table, schema::ColumnType};

    use super::*;

    fn table() -> Table {
        let columns = vec![Column::new("id", ColumnType::U64), Column::new("balance", ColumnType::I64)];
        Table { id: TableId(1), ..Table::new("accounts", columns, vec![0]) }
    }

    fn plan(schema: Schema) -> WritePlan {
        WritePlan::compile(Arc::new(schema), false, false)
    }

    #[test]
    fn only_open_and_plain_tables_batch_all_writes() {
        let plain = || Schema::new(table()).unwrap();
        assert_eq!(plan(plain()).batching, Batching::All);
        assert_eq!(plan(plain().with_closed(true)).batching, Batching::None);
        assert_eq!(plan(plain().with_role(Role::ReadOnly)).batching, Batching::None);
        assert_eq!(plan(plain().with_parts(Some(TableId(2)))).batching, Batching::Commands);
        let replicated = Schema::new(Table { copies: Some(TableId(2)), ..table() }).unwrap();
        assert_eq!(plan(replicated).batching, Batching::Commands);
    }

    #[test]
    fn generated_columns_of_internal_tables_do_not_count() {
        let mut table = table();
        let generated = Some(Generated { expression: "`id` + 1".into(), is_stored: true });
        table.columns[1].generated = generated;
        let schema = Arc::new(Schema::new(table).unwrap());
        let [declared, internal] =
            [false, true].map(|is_internal| WritePlan::compile(schema.clone(), is_internal, false));
        assert_eq!((declared.has_generated_columns, declared.batching), (true, Batching::Commands));
        assert_eq!((internal.has_generated_columns, internal.batching), (false, Batching::All));
    }

    #[test]
    fn a_table_that_had_cold_rows_keeps_them() {
        let schema = Arc::new(Schema::new(table()).unwrap());
        assert!(!WritePlan::compile(schema.clone(), false, false).has_cold_rows);
        assert!(WritePlan::compile(schema, false, true).has_cold_rows);
    }
}
