//! The rules by which active-active sites converge.

use twofold_proto::{
    catalog::{
        Column, DeclaredType, Table,
        replication::{Stamp, stamps_table},
        schema::{ColumnType, Schema},
    },
    error::Error,
    message::Catalog,
    operation::change::{Notes, RowChange, row_changes},
    row::{RowRef, encode_body_with},
    time::ClusterTime,
};

use super::refusal;
use crate::rows;

/// A row's expiry time and its body in the local table's newest layout; `None` if it is deleted.
pub(super) type Content = Option<(ClusterTime, Vec<u8>)>;

/// The changes that were made at this site. Replicated writes and purges have no stamp in their notes.
pub(super) fn local_writes(rows: &[u8]) -> Result<Vec<u8>, Error> {
    let mut own = Vec::new();
    for change in row_changes(rows) {
        let change = change?;
        if change.notes.stamp != Stamp::NONE {
            change.encode(&mut own);
        }
    }
    Ok(own)
}

/// Whether a remote write and the local version were made without knowledge of each other.
///
/// Only the local version's own site counts a conflict. Elsewhere, writes of different sites also arrive out of order.
pub(super) fn is_conflict(local: Stamp, remote: &Notes<'_>, site: u8) -> bool {
    local.site() == site && remote.stamp.site() != site && remote.previous < local
}

/// A source's table and its local counterpart.
#[derive(Debug)]
pub(super) struct Pair {
    pub source: Schema,
    pub local: Schema,
    pub stamps: Schema,
}

impl Pair {
    /// The local table can have more columns, because sites add them one after the other.
    pub fn new(source: &Table, catalog: &Catalog) -> Result<Pair, Error> {
        let name = &source.name;
        let local = catalog.table(name);
        let active = local
            .and_then(|table| catalog.replication.active.get(&table.id))
            .filter(|active| active.is_ready);
        let Some((local, active)) = local.zip(active) else {
            return Err(refusal(format!(
                "table `{name}` has changes at the source, but is not active-active at this site; enable it here, or \
                 run `twofold replication resync` if the source has since dropped or disabled it"
            )));
        };
        let present = |at: usize| local.columns.get(at).filter(|column| column.since <= local.version);
        let mut columns = source.columns.iter().enumerate();
        if let Some((_, column)) =
            columns.find(|(at, column)| present(*at).is_none_or(|own| !accepts(own, column)))
        {
            return Err(refusal(format!(
                "column `{}` of table `{name}` is missing or different at this site",
                column.name
            )));
        }
        if let Some((column, _)) = local.columns.iter().zip(&source.columns).find(|(own, other)| {
            own.since > 1 && other.since > 1 && own.initial_value() != other.initial_value()
        }) {
            return Err(refusal(format!(
                "column `{}` of table `{name}` was added with another default at the source, so older rows differ; \
                 disable the table at every site, and add the column again with one default",
                column.name
            )));
        }
        if source.primary_key != local.primary_key {
            return Err(refusal(format!("table `{name}` has a different primary key at this site")));
        }
        let mut local = local.clone();
        local.columns.retain(|column| column.since <= local.version);
        let stamps = rows::schema(stamps_table(&local, active.stamps))?;
        Ok(Pair { source: rows::schema(source.clone())?, local: rows::schema(local)?, stamps })
    }

    pub fn remote_content(&self, change: &RowChange<'_>) -> Result<Content, Error> {
        self.content(change.row(&self.source)?, change.image.row.unwrap_or_default().0)
    }

    /// Columns that the row lacks get the value that they have at its site once they are added there.
    pub fn content(&self, row: Option<RowRef<'_>>, expiry: ClusterTime) -> Result<Content, Error> {
        let Some(row) = row else { return Ok(None) };
        let value = |column: u16| match usize::from(column) {
            at if at < row.schema().columns.len() => row.value(column),
            at => Ok(self.local.columns[at].initial_value()),
        };
        let mut body = Vec::with_capacity(row.body().len());
        encode_body_with(&self.local, value, &mut body)
            .map_err(|refusal| refusal.error(&self.local, Some(row.key())))?;
        Ok(Some((expiry, body)))
    }
}

/// Whether every value of the source's column means the same in the local one.
fn accepts(local: &Column, source: &Column) -> bool {
    use ColumnType::{Binary, Text};
    let is_wide_enough = match (local.column_type, source.column_type) {
        (own @ Text { .. }, other @ Text { .. }) | (own @ Binary { .. }, other @ Binary { .. }) => {
            own.length_max() >= other.length_max()
        }
        (own, other) => own == other,
    };
    accepts_sql_type(&local.declared_type, &source.declared_type)
        && is_wide_enough
        && (&local.name, local.collation, local.nullable) == (&source.name, source.collation, source.nullable)
}

/// Compares what two declarations add to the stored type, such as a DECIMAL's scale. UNSIGNED does not count.
fn accepts_sql_type(local: &DeclaredType, source: &DeclaredType) -> bool {
    use DeclaredType::*;
    let is_narrower_than_stored = |of: &DeclaredType| {
        let is_temporal = matches!(of, DateTime(_) | Time(_) | Timestamp(_) | Year);
        is_temporal
            || matches!(
                of,
                Binary(_) | Bit(_) | Decimal { .. } | Enum(_) | Json | Integer { bytes: 3, .. } | Set(_)
            )
    };
    match (local, source) {
        // The local column can have more members.
        (Enum(own), Enum(other)) | (Set(own), Set(other)) => own.starts_with(other),
        (Decimal { precision, scale, .. }, Decimal { precision: digits, scale: decimals, .. }) => {
            (precision, scale) == (digits, decimals)
        }
        (Integer { bytes: 3, zerofill: own, .. }, Integer { bytes: 3, zerofill: other, .. }) => own == other,
        _ => local == source || !is_narrower_than_stored(local) && !is_narrower_than_stored(source),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_that_are_stored_alike_can_differ_in_meaning() {
        let type_of = DeclaredType::named;
        for (local, source, expected) in [
            ("int", "", true),
            ("text", "varchar(9)", true),
            ("datetime(3)", "datetime(3)", true),
            ("enum('a (b)','c')", "enum('a (b)')", true),
            ("enum('a (b)')", "enum('a (b)','c')", false),
            ("enum('a''b')", "enum('a')", false),
            ("set('a')", "varchar(1)", false),
            ("decimal(5,2)", "decimal(5,1)", false),
            ("bigint", "time", false),
            ("json", "longtext", false),
            ("datetime", "datetime(6)", false),
        ] {
            assert_eq!(
                accepts_sql_type(&type_of(local), &type_of(source)),
                expected,
                "{local} from {source}"
            );
        }
    }
}
