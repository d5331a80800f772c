//! What the binary log and a way back to MySQL require of a schema change.

use std::sync::Arc;

use twofold_cluster_client::request::{Operations, Options};
use twofold_expr::{
    charset::Charset,
    collation::{self, UTF8MB4},
    error::{SqlError, codes},
    expression::Context,
    sql_mode::SqlMode,
    types::SqlType,
};
use twofold_proto::{
    Durability,
    catalog::{
        Column, Table,
        mysql_replication::{LogPoint, REBUILDS_TABLE},
        schema::{ColumnType, Schema},
        way_back::WayBack,
    },
    error::Error,
    row::value::Value,
    time::ClusterTime,
};
use twofold_sql_bind::{TableAlteration, WriterZones, keeps_meaning, table_text::TableText};
use twofold_sql_syntax::logical_partitions::LogicalPartitions;

use super::{SchemaChange, rebuild::Rebuild};
use crate::catalog::ensure;

/// How long the description of a rebuild is kept, in milliseconds.
const REBUILD_NOTE_MS: u64 = 30 * 86_400_000;

fn rebuilds_table() -> Table {
    let columns = vec![
        Column::new("table_id", ColumnType::U32),
        // Pairs of 16-bit positions: a column, and the old column that it was copied from.
        Column::new("copied", ColumnType::Binary { max_bytes: 8192 }),
    ];
    Table::new(REBUILDS_TABLE, columns, vec![0])
}

/// Whether a replica, which alters tables in UTC and without a strict mode, gives a column the values that it has here.
///
/// An old server must have them exactly, so it is trusted only with values that stay as they are.
fn is_reproducible(old: Option<&Column>, new: &Column, way_back: Option<&WayBack>, is_strict: bool) -> bool {
    let to = SqlType::of(new);
    let is_instant = |of: SqlType| matches!(of, SqlType::Timestamp(_));
    if new.is_hidden {
        return true;
    }
    if let Some(generated) = &new.generated {
        // MariaDB stores our values if it lacks a function.
        return !(is_instant(to) || way_back.is_some_and(|it| generated.is_stored || it.is_mariadb));
    }
    let Some(old) = old else {
        return !(new.auto_increment || new.default_now || new.default_expression.is_some());
    };
    let (from, loses_nulls) = (SqlType::of(old), old.nullable && !new.nullable);
    let depends_on_clock = is_instant(from) != is_instant(to)
        || is_instant(to) && loses_nulls
        || matches!(from, SqlType::Time(_)) && to.is_temporal();
    let (old_charset, charset) =
        (collation::charset(old.collation).name, collation::charset(new.collation).name);
    let keeps_values = keeps_meaning(old, new)
        && old.generated.is_none()
        && (charset == old_charset || charset == UTF8MB4.name)
        && (is_strict || !loses_nulls);
    (old.auto_increment || !new.auto_increment) && !depends_on_clock && (keeps_values || way_back.is_none())
}

/// What an old server may copy a table to change: its columns, options and partitioning, except for the ranges and lists.
fn layout(table: &Table) -> impl PartialEq + use<> {
    let TableText { columns, options, partitioning, .. } = TableText::new(table, &Default::default());
    let columns: Vec<String> = columns.into_iter().map(|column| column.text).collect();
    let mut logical = table.partitioning.as_deref().and_then(|text| LogicalPartitions::parse(text).ok());
    if let Some(logical) = logical.as_mut().filter(|logical| !logical.is_hashed()) {
        logical.partitions.clear();
    }
    let placement = partitioning.filter(|_| logical.is_none());
    (columns, table.storage, options, logical, placement)
}

/// Whether a table's first column may be a generated invisible key. MySQL keeps that first, even when a column is added FIRST.
fn starts_with_row_id(table: &Table) -> bool {
    let first = table.shown_columns().next();
    first.is_some_and(|(_, column)| column.name.eq_ignore_ascii_case("my_row_id") && column.is_invisible)
}

impl SchemaChange<'_> {
    /// Whether a change moves a table to an old server that lacks its rows.
    fn enters_way_back(&self, old: &Schema, new: &Table) -> bool {
        !old.is_hidden()
            && self.handle().tables().definitions().way_backs().is_entered_by(&old.name, &new.name)
    }

    /// Refuses a table whose rows an old server could not hold. Its fixed-size columns are estimated from below, so that none of its own is refused.
    pub(crate) fn check_row_size(&self, table: &Table) -> Result<(), SqlError> {
        const ROW_BYTES_MAX: u64 = 65_535;
        if self.handle().tables().definitions().way_backs().of_table(&table.name).is_none() {
            return Ok(());
        }
        let bytes = |column: &Column| match SqlType::of(column) {
            SqlType::Char(length) | SqlType::Varchar(length) => {
                let charset =
                    Charset::from_name(collation::charset(column.collation).name).unwrap_or_default();
                u64::from(length) * u64::from(charset.char_bytes())
            }
            SqlType::Binary(length) | SqlType::Varbinary(length) => length.into(),
            SqlType::Integer { bytes, .. } => bytes.into(),
            _ => 1,
        };
        if table.shown_columns().map(|(_, column)| bytes(column)).sum::<u64>() <= ROW_BYTES_MAX {
            return Ok(());
        }
        let text = format!(
            "Row size too large. While the database has a way back to MySQL, a row can have {ROW_BYTES_MAX} bytes, not counting TEXT and BLOB"
        );
        Err(SqlError::new(codes::ROW_TOO_LARGE, text))
    }

    /// Whether an ALTER TABLE must rebuild its table, so that the log can carry the rows. A replica computes stored generated
    /// columns again whenever it copies a table, which it does for many changes that are made in place here.
    pub(crate) fn must_rebuild_for_log(&self, alteration: &TableAlteration) -> bool {
        let TableAlteration { old, new, .. } = alteration;
        self.enters_way_back(old, new)
            || (old.has_way_back() || old.is_logged() && WriterZones::of(old).is_some())
                && new.has_stored_generated()
                && (alteration.may_validate_rows() || layout(old.table()) != layout(new))
    }

    /// Whether the log has to carry the rows of a rebuilt table, because a replica that runs the same ALTER TABLE could get others.
    pub(super) fn must_log_rows(&self, rebuild: &Rebuild, context: &Context<'_>) -> bool {
        let Rebuild { old, new, copied, .. } = rebuild;
        let source = |at: u16| copied.iter().find(|(new, _)| *new == at).map(|&(_, from)| old.column(from));
        let way_backs = self.handle().tables().definitions().way_backs();
        let is_strict = context.sql_mode.has(SqlMode::STRICT);
        let mut columns = (0..).zip(&new.columns);
        // The cutover relies on this to replace documents and negative zeros that the old server would not find again.
        let may_differ = |column: &Column, is_mariadb: bool| match SqlType::of(column) {
            SqlType::Json => !is_mariadb,
            SqlType::Float | SqlType::Double => is_mariadb,
            _ => false,
        };
        let is_found_by_such_values = new.is_keyless()
            && way_backs
                .of_table(&old.name)
                .is_some_and(|it| new.columns.iter().any(|column| may_differ(column, it.is_mariadb)));
        self.enters_way_back(old, new)
            || is_found_by_such_values
            || old.is_logged() && Schema::new(new.clone()).is_ok_and(|new| WriterZones::of(&new).is_some())
            || old.is_logged() && starts_with_row_id(old.table()) && !starts_with_row_id(new)
            || old.is_logged()
                && !columns.all(|(at, column)| {
                    is_reproducible(source(at), column, way_backs.of_table(&old.name), is_strict)
                })
    }

    /// Waits until the log has the changes of a locked table that is about to be replaced or dropped, if its old server needs that.
    /// The writer reads the large values that an update has kept from the table itself.
    pub(super) async fn await_large_values(&mut self, table: &Schema) -> Result<(), SqlError> {
        if table.has_way_back() && table.parts().is_some() {
            let handle = self.handle().clone();
            // A log that makes no progress must not keep the statement from freeing memory.
            _ = self.patiently(handle.log_status(LogPoint::Acknowledged)).await?;
        }
        Ok(())
    }

    /// Records where the columns of a rebuilt table come from, which the two definitions do not say.
    pub(super) async fn note_rebuild(&self, rebuild: &Rebuild, shadow: &Arc<Schema>) -> Result<(), SqlError> {
        let handle = self.handle();
        let pairs = rebuild.copied.iter().flat_map(|&(new, old)| [new, old]).flat_map(u16::to_le_bytes);
        let row = [Value::UInt(shadow.id.0.into()), Value::Binary(pairs.collect::<Vec<_>>().into())];
        let mut write = twofold_stream::rows::write(&*ensure(handle, rebuilds_table).await?, &row)?;
        write.expiry = Some(ClusterTime(handle.cluster_time().0 + REBUILD_NOTE_MS));
        let options = Options { durability: Some(Durability::Disk), ..Options::default() };
        let results = handle.execute(Operations::encode(&[write]), options).await;
        results.get(0).map(drop).map_err(|failure| Error::clone(&failure.error).into())
    }
}
