//! Sends reads of READ_BACKUP tables to the replica in the client's availability zone.

use twofold_proto::{link::links::LinkId, operation::OperationRef, view::MemberState, wire::Reader};

use super::{
    Client,
    calls::{Within, Work},
};

impl Client {
    /// The link to a backup that is nearer than the primary, for the first attempt at such a read.
    pub(super) fn nearby_backup(&self, slot: u32) -> Option<LinkId> {
        let call = self.calls.get(slot);
        let is_plain_read = matches!(call.work, Work::Read) && !matches!(call.within, Within::Snapshot(_));
        if !is_plain_read || call.attempts > 0 || self.links.is_near(self.cluster.routes.link(call.partition))
        {
            return None;
        }
        let table = OperationRef::parse(&mut Reader::new(&call.body, "read")).ok()?.table;
        self.catalog.table_by_id(table).filter(|table| table.reads_backups())?;
        let up = self
            .cluster
            .map
            .replicas(call.partition)
            .iter()
            .filter(|replica| replica.state == MemberState::Up);
        up.filter_map(|replica| {
            self.links.to(replica.endpoint, self.cluster.view.member(replica.endpoint.node)?.incarnation)
        })
        .find(|&link| self.links.is_near(link))
    }
}
