//! Reads whole rows for the change stream's copy.

use twofold_proto::{
    ids::{Epoch, PartitionId, TableId},
    message::Image,
    prefetch,
};

use super::{COPIED_AHEAD, Store};
use crate::fragment::Group;

impl Store {
    /// Passes the rows of a partition's wanted tables to `visit`, each with its commit epoch, from a table and tag on. Expired rows are
    /// included. Stops after about `bytes`, and then returns where to continue. Cold rows must have been fetched.
    pub fn export<'s>(
        &'s self,
        partition: PartitionId,
        (first_table, first_tag): (TableId, u64),
        is_wanted: impl Fn(TableId) -> bool,
        mut bytes: usize,
        mut visit: impl FnMut(Image<'s>, Epoch),
    ) -> Option<(TableId, u64)> {
        let prefetch = |group: Group<'_>| {
            group.rows.iter().for_each(|entry| prefetch::lines(self.arena.cell(entry.row())))
        };
        for (table, fragment) in self.tables_from(partition, first_table).filter(|(id, _)| is_wanted(*id)) {
            let from = if table == first_table { first_tag } else { 0 };
            let mut ahead = fragment.groups(from);
            ahead.by_ref().take(COPIED_AHEAD).for_each(prefetch);
            for Group { tag, rows } in fragment.groups(from) {
                if bytes == 0 {
                    return Some((table, tag.into()));
                }
                ahead.next().into_iter().for_each(prefetch);
                for stored in rows.iter().map(|entry| self.or_fetched(self.arena.row(entry.row()))) {
                    let (key, body, schema_version) =
                        (stored.key(), stored.body(), stored.schema_version() as u16);
                    bytes = bytes.saturating_sub(Image::HEADER_BYTES + key.len() + body.len());
                    visit(
                        Image { table, schema_version, tag, key, row: Some((stored.expiry(), body)) },
                        stored.version().epoch,
                    );
                }
            }
        }
        None
    }
}
