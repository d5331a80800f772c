//! Tells eviction about the pages of a value, which the sweeper frees after its head row is deleted.

use twofold_proto::ids::TableId;
use twofold_redis::value::head::{KeyHead, KeyType};
use twofold_storage::place::Place;

use super::Redis;
use crate::worker::context::Context;

/// The pages of one value.
#[derive(Clone, Copy, Debug)]
pub(in crate::worker) struct ValuePages {
    head: Place,
    generation: u64,
    /// An estimate of their memory.
    pub bytes: u64,
}

impl Redis {
    pub fn page_table(&self, heads: TableId) -> Option<TableId> {
        self.database(heads).map(|database| database.pages.id)
    }

    /// The pages of a row, if it is a head row that has any.
    pub fn pages_of(&self, cx: &Context, place: Place, body: &[u8]) -> Option<ValuePages> {
        let table = self.page_table(place.table)?;
        let head = KeyHead::of_body(body).ok().filter(|head| head.generation != 0)?;
        let all = cx.store.unsorted_fragments(place.partition).find(|fragment| fragment.table == table)?;
        let bytes = match head.kind {
            KeyType::String => head.len,
            _ => head.last_page.min(2 * head.len) * (all.bytes / all.rows.max(1)),
        };
        Some(ValuePages { head: place, generation: head.generation, bytes: bytes.min(all.bytes) })
    }

    /// Whether the sweeper has yet to delete some of these pages.
    pub fn awaits_sweep(&self, ValuePages { head, generation, .. }: ValuePages) -> bool {
        let database = self.database(head.table);
        database.is_some_and(|database| self.sweeper.has((database.number, head.partition), generation))
    }
}
