//! Compares the stored pages with those that the head rows refer to.

use std::collections::BTreeMap;

use twofold_redis::{
    layout,
    tree::{buffer::with_buffer, page},
    value::{KeyType, head::KeyHead},
};

use crate::world::{World, process::Process};

/// The keys and bodies of a table's rows at their primaries.
fn rows(world: &World, name: &str) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let client = world.processes().iter().find_map(Process::client_machine).expect("a client runs");
    let table = client.catalog().table(name).map(|table| table.id);
    world.primary_rows().filter(|row| Some(row.table) == table).map(|row| (row.key, row.body)).collect()
}

/// Returns how many pages of an idle cluster are unreachable, or will be once their keys are purged.
///
/// # Panics
/// Panics if a page is missing, or a length differs from the number of elements.
pub fn garbage(world: &World, db: u8) -> usize {
    let mut pages = rows(world, &layout::pages_name(db));
    for (key, body) in rows(world, &layout::heads_name(db)) {
        let (head, name) =
            (KeyHead::of_body(&body).expect("heads are intact"), String::from_utf8_lossy(&key));
        if head.kind == KeyType::String || name == super::connection::EXPIRING_KEY {
            continue;
        }
        // Only in a sorted set does the head count the second tree.
        let roots = [
            (head.root, Some(head.len)),
            (head.member_root, (head.kind == KeyType::SortedSet).then_some(head.len)),
        ];
        let mut open: Vec<_> = roots
            .into_iter()
            .filter(|(root, _)| !root.is_empty())
            .map(|(root, len)| (root.to_vec(), len))
            .collect();
        while let Some((data, expected)) = open.pop() {
            let children = page::children(&data).expect("pages are intact");
            let below = children.iter().map(|child| u64::from(child.count)).sum();
            let found = if children.is_empty() { page::entries(&data).count() as u64 } else { below };
            assert_eq!(found, expected.unwrap_or(found), "a count in key {name} of database {db} is wrong");
            for (child, entry) in children.into_iter().zip(page::entries(&data).flatten()) {
                let mut page_key = Vec::new();
                layout::put_page_key(&key, head.generation, child.page, &mut page_key);
                let body = pages
                    .remove(&page_key)
                    .unwrap_or_else(|| panic!("key {name} of database {db} has lost {child:?}"));
                let below = layout::parse_page_body(&body).expect("pages are intact");
                let below = with_buffer(below, entry.buffer()).expect("buffers match their pages");
                open.push((below.into_owned(), Some(child.count.into())));
            }
        }
    }
    pages.len()
}
