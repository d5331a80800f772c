//! A worker's part in the change stream: it dates catalog changes, exports rows and relays reads of redo. See
//! `docs/internals/change-stream.md`.

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::replication::{Role, Stamp},
    error::{Error, ErrorCode},
    ids::{Epoch, TableId},
    link::links::LinkId,
    message::{Export, Image, Kind, StreamReply, StreamRequest, StreamResult, control},
    operation::{
        change::{Notes, RowChange, key_note},
        evaluate::CurrentRow,
    },
    wire::Malformed,
};

use crate::{
    disk::{RelayedRead, ToDisk},
    worker::{
        Effect, Worker,
        cold::{Cold, Waiter},
        context::Context,
        replica::{Redo, WriteSets},
    },
};

/// The rows that one export request examines.
const EXPORT_BYTES: usize = 256 << 10;

/// A *mark* says that a primary uses a catalog version in an epoch. The earliest mark of a version dates it in the stream.
#[derive(Debug, Default)]
pub(in crate::worker) struct CatalogMarks {
    /// The version that this worker has marked itself.
    own: u64,
    /// The highest version of any mark.
    highest: u64,
    /// The logged marks of epochs that are not complete, as the highest version by epoch.
    recent: BTreeMap<Epoch, u64>,
}

impl CatalogMarks {
    /// Marks the adopted catalog, before this worker can stamp a write set under it.
    pub fn mark_catalog(&mut self, cx: &mut Context, redo: &mut Redo) {
        let version = cx.tables.catalog_version();
        if self.own >= version || !cx.has_lease() || !redo.is_loaded() {
            return;
        }
        if self.highest < version {
            // The writes that came before the change stay in an earlier epoch.
            cx.epoch = cx.epoch.next();
        }
        self.own = version;
        self.publish_mark(cx, redo, cx.epoch, version, true);
    }

    pub fn on_catalog_mark(&mut self, cx: &mut Context, redo: &mut Redo, (epoch, version): (Epoch, u64)) {
        if self.recent.range(..=epoch).all(|(_, known)| *known < version) && epoch > cx.complete {
            // If the sender fails, this worker may pass its write sets to a replica that never got the mark.
            self.publish_mark(cx, redo, epoch, version, false);
        }
    }

    /// Logs a mark, and sends it to the workers of the buddies or of all nodes. An epoch is not complete before they have it.
    fn publish_mark(&mut self, cx: &mut Context, redo: &mut Redo, epoch: Epoch, version: u64, to_all: bool) {
        self.recent.retain(|marked, _| *marked > cx.complete);
        let known = self.recent.entry(epoch).or_default();
        (*known, self.highest) = (version.max(*known), version.max(self.highest));
        redo.log_catalog(cx, epoch, version);
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::KeepCatalogMarks) {
            return;
        }
        for (to, &link) in cx.peers.data_links() {
            let is_buddy = to.node != cx.own.node
                && cx.membership.view().group_of(&cx.config, to.node) == cx.membership.group();
            if let Some(link) = cx.links.get_mut(link).filter(|_| to_all || is_buddy) {
                link.send_control(Kind::CatalogMarkOrd, &(epoch, version));
            }
        }
    }

    fn stream_head(&self, cx: &Context, redo: &Redo) -> StreamResult {
        let (durable, catalog) = (redo.durable(), cx.tables.catalog_version().max(self.highest));
        if !cx.has_lease() || durable.restart() != cx.membership.view().restart {
            return Err(Error::new(ErrorCode::NotServing, format!("node {} is not serving", cx.own.node)));
        }
        Ok((StreamReply::Head { durable, catalog }, Vec::new()))
    }
}

impl Worker {
    pub(in crate::worker) fn on_stream_req(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let (request, asked) = control(body)?;
        let result = match (asked, self.check_load(client)) {
            (StreamRequest::Catalog(_), _) => return Err(Malformed("StreamReq")),
            (_, Err(error)) => Err(error),
            (StreamRequest::Head(_), _) => self.marks.stream_head(&self.cx, &self.redo),
            (StreamRequest::Export(export), _) => {
                match await_export(&mut self.cx, &mut self.cold, client, &export, body) {
                    Ok(Some(_)) => return Ok(()),
                    awaited => awaited.and_then(|_| export_rows(&self.cx, &self.write_sets, &export)),
                }
            }
            (StreamRequest::Log(_, read), _) => {
                self.steps.note_stream_read(self.cx.now);
                let relayed = RelayedRead { worker: self.cx.own.worker, client, request, read };
                self.cx.effects.push(Effect::Disk(ToDisk::ReadLog(Box::new(relayed))));
                return Ok(());
            }
        };
        answer_stream(&mut self.cx, client, request, &result);
        Ok(())
    }
}

pub(in crate::worker) fn answer_stream(
    cx: &mut Context,
    client: LinkId,
    request: u32,
    result: &StreamResult,
) {
    if let Some(link) = cx.client_link(client) {
        link.send_stream_conf(request, result);
    }
}

/// Fetches the cold rows of an export. Returns a ticket if the request has to wait for them.
fn await_export(
    cx: &mut Context,
    cold: &mut Cold,
    client: LinkId,
    export: &Export,
    body: &[u8],
) -> Result<Option<u64>, Error> {
    cx.check_serving(export.partition)?;
    if cx.store.cold_usage().stubs > 0 {
        cx.store.require_rows(
            export.partition,
            export.cursor,
            EXPORT_BYTES,
            |id| export.tables.contains(&id),
            |_| true,
        );
    }
    cold.await_rows(cx, false, || Waiter::Request {
        client,
        kind: Kind::StreamReq,
        snapshot: None,
        body: body.to_vec(),
    })
}

fn export_rows(cx: &Context, write_sets: &WriteSets, export: &Export) -> StreamResult {
    let &Export { partition, unchanged_since, cursor, ref tables } = export;

    if write_sets.unapplied().has(partition) {
        return Err(Error::new(
            ErrorCode::NotServing,
            format!("partition {partition} is applying a large commit"),
        ));
    }
    if tables.last().is_some_and(|table| table.0 >= cx.tables.next_table()) {
        return Err(Error::new(
            ErrorCode::StaleSchema,
            format!("node {} has not received the latest schema change", cx.own.node),
        ));
    }
    // By the ID of an active-active table or of its stamps, if those are wanted: both IDs.
    let mut stamped = BTreeMap::<TableId, (TableId, TableId)>::new();
    for schema in cx.tables.with_upkeep().map(|plan| &plan.schema) {
        if let Role::Active { stamps, .. } = schema.role()
            && tables.contains(&stamps)
        {
            stamped.extend([schema.id, stamps].map(|id| (id, (schema.id, stamps))));
        }
    }
    let mut out = Vec::new();
    let next = cx.store.export(
        partition,
        cursor,
        |id| tables.contains(&id),
        EXPORT_BYTES,
        |image, epoch| {
            if epoch > unchanged_since {
                return;
            }
            let Some(&(table, stamps)) = stamped.get(&image.table) else { return image.encode(&mut out) };
            let find = |table| cx.store.row(table, partition, image.tag, image.key);
            let stamp = find(stamps).map(|row| CurrentRow::stored(&cx.tables[stamps], row).row);
            let notes = Notes {
                stamp: stamp.and_then(|row| Stamp::of(&row).ok()).unwrap_or_default(),
                ..Notes::default()
            };
            if image.table == table {
                RowChange { image, notes }.encode(&mut out);
            } else if find(table).is_none() {
                let key_values = &stamp.and_then(|row| key_note(&row).ok()).unwrap_or_default();
                RowChange {
                    image: Image { table, row: None, ..image },
                    notes: Notes { key_values, ..notes },
                }
                .encode(&mut out);
            }
        },
    );
    #[cfg(feature = "mutations")]
    if cx.mutated(crate::mutation::Mutation::EndCopyEarly) {
        return Ok((StreamReply::Export { next, epoch: unchanged_since }, out));
    }
    Ok((StreamReply::Export { next, epoch: cx.epoch }, out))
}
