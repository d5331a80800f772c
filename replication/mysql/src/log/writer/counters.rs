//! Gives the old servers the AUTO_INCREMENT counters that they cannot infer from rows, such as those after a rollback.
//!
//! A counter is often ahead of the rows for a moment, and each statement costs the old server a commit. The statements are therefore
//! written in rounds, with pauses between them.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use twofold_binlog::write::{Audience, definitions::alter_table};
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::{Table, schema::Schema},
    ids::{Epoch, TableId},
    operation::change::RowChange,
    row::value::{Value, ValueRef},
};
use twofold_sql_accounts::name::TableName;
use twofold_stream::{
    replication::counters::{NEXT, definition},
    rows,
};

use super::{Output, catalog::Tables};
use crate::Result;

/// The pause after a round, and the further pause for each of its statements.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
const STATEMENT_PAUSE: Duration = Duration::from_millis(50);

/// A counter that an old server may lack.
struct Owed {
    since: Epoch,
    /// `None` if it has to be read.
    next: Option<u64>,
}

pub(super) struct Counters {
    schema: Schema,
    owed: BTreeMap<TableId, Owed>,
    next_round: Instant,
}

fn number(value: &ValueRef<'_>) -> u64 {
    value.as_integer().unwrap_or(0) as u64
}

impl Counters {
    pub fn new() -> Result<Counters> {
        Ok(Counters {
            schema: rows::schema(definition())?,
            owed: BTreeMap::new(),
            next_round: Instant::now(),
        })
    }

    /// Notes that a table's counter may differ from that of its old server.
    pub fn owe(&mut self, table: TableId, since: Epoch, next: Option<u64>) {
        self.owed.entry(table).or_insert(Owed { since, next }).next = next;
    }

    /// Takes a change of the table of counters.
    pub fn add(&mut self, change: &RowChange<'_>, epoch: Epoch, tables: &Tables) -> Result<()> {
        if let Some(row) = change.row(&self.schema)? {
            let table = TableId(number(&row.get(0)?) as u32);
            if tables.is_carried(table) {
                self.owe(table, epoch, Some(number(&row.get(NEXT)?)));
            }
        }
        Ok(())
    }

    /// Runs at the end of an epoch, after its rows.
    pub async fn write(&mut self, handle: &Handle, tables: &mut Tables, output: &mut Output) -> Result<()> {
        let (is_due, mut written) = (Instant::now() >= self.next_round, 0);
        for (id, mut owed) in std::mem::take(&mut self.owed) {
            let table = tables.logged(id)?.filter(|table| table.id_column.is_some() && tables.is_carried(id));
            let Some(table) = table else { continue };
            if owed.next.is_none()
                && let Some(counters) = tables.counters_table()
            {
                let schema = rows::schema(Table { id: counters, ..definition() })?;
                let row = rows::read(handle, &schema, &[Value::UInt(id.0.into())]).await?;
                owed.next = row.map(|row| number(&row[usize::from(NEXT)]));
            }
            match owed.next.filter(|next| table.next_id.get() != Some(*next)) {
                Some(next) if is_due => {
                    let name = TableName::from_catalog(&table.schema.name);
                    output
                        .define(&[(
                            Audience::WayBack,
                            alter_table(&name, &format!("AUTO_INCREMENT = {next}")),
                        )])
                        .await?;
                    table.next_id.set(Some(next));
                    written += 1;
                    self.next_round = Instant::now() + ROUND_PAUSE + written * STATEMENT_PAUSE;
                }
                Some(_) => _ = self.owed.insert(id, owed),
                None => {}
            }
        }
        *output.counters_owed_from() = self.owed.values().map(|owed| owed.since.0).min();
        Ok(())
    }
}
