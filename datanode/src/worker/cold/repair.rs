//! Fetches a damaged row from the other replicas, one after the other. The row's file is then compacted, which finds and
//! replaces any other damage in it.

use serde::{Deserialize, Serialize};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, PartitionId, TableId, Version},
    links::LinkId,
    message::{Kind, control_with_tail, put_control},
    view::MemberState,
    wire::{Malformed, Writer},
};
use twofold_storage::{lock::LockKey, store::Place};

use super::fetch::State;
use crate::{disk::row_file_name, worker::Worker};

/// The row's key follows.
#[derive(Serialize, Deserialize)]
struct RepairReq {
    id: u64,
    table: TableId,
    partition: PartitionId,
    tag: u32,
    version: Version,
}

/// The row's body follows, if the sender could read it.
#[derive(Serialize, Deserialize)]
struct RepairConf {
    id: u64,
    /// Whether the sender is up to date and has another version of the row, or none.
    has_changed: bool,
}

#[derive(Debug)]
pub(super) struct Repair {
    /// Names the row, the file and the fault.
    damage: String,
    asked: LinkId,
    untried: Vec<Endpoint>,
    has_changed: bool,
}

impl Worker {
    pub(super) fn begin_repair(&mut self, id: u64, cause: &str) {
        let stub = &self.cold.fetches.all[&id].stub;
        let (Place { table, partition, tag }, address) = (stub.place, stub.address());
        let damage = format!(
            "{} is damaged on node {}, in {} at byte {}: {cause}",
            self.row_text(&LockKey { table, partition, tag, key: stub.key() }),
            self.cx.own.node,
            row_file_name(address.file),
            address.offset,
        );
        let untried = self
            .cx
            .membership
            .map()
            .replicas(partition)
            .iter()
            .map(|replica| replica.endpoint)
            .rev()
            .collect();
        let repair = Repair { damage, asked: LinkId::NONE, untried, has_changed: false };
        self.cold.fetches.all.get_mut(&id).expect("just seen").state = State::Repairing(Box::new(repair));
        self.cold.files.note_damage(address.file);
        self.ask_next_replica(id);
    }

    fn ask_next_replica(&mut self, id: u64) {
        let fetch = &mut **self.cold.fetches.all.get_mut(&id).expect("it is being repaired");
        let State::Repairing(repair) = &mut fetch.state else { return };
        let Place { table, partition, tag } = fetch.stub.place;
        while let Some(replica) = repair.untried.pop() {
            if let Some(&asked) = self.cx.peers.data_links().get(&replica)
                && let Some(link) = self.cx.links.get_mut(asked)
            {
                repair.asked = asked;
                return link.send(Kind::RepairReq as u8, 0, |out| {
                    put_control(out, &RepairReq { id, table, partition, tag, version: fetch.stub.version() });
                    out.put(fetch.stub.key());
                });
            }
        }
        #[cfg(feature = "mutations")]
        if self.cx.mutation == Some(crate::mutation::Mutation::DropLostRows) {
            let image = twofold_proto::message::Image {
                table,
                schema_version: 0,
                tag,
                key: fetch.stub.key(),
                row: None,
            };
            self.cx.store.apply(partition, Version { epoch: self.cx.epoch, number: 0 }, &image);
        }
        let (code, outcome) = match repair.has_changed {
            true => (ErrorCode::NotServing, "it is being replaced"),
            false => (ErrorCode::RowDamaged, "no running replica has an intact copy"),
        };
        let text = format!("{}; {outcome}", repair.damage);
        self.cold.counts.damaged_rows += 1;
        self.cold.counts.repaired_rows += u64::from(repair.has_changed);
        self.warn(text.clone());
        self.finish_fetch(id, Err(Error::new(code, text)));
    }

    /// Gives up on the replicas that have left the view.
    pub(super) fn redirect_repairs(&mut self) {
        let is_stuck = |state: &State| matches!(state, State::Repairing(repair) if self.cx.links.get(repair.asked).is_none());
        let stuck = self.cold.fetches.all.iter().filter(|(_, fetch)| is_stuck(&fetch.state));
        for id in stuck.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.ask_next_replica(id);
        }
    }

    /// Never waits for a repair of this worker's own copy, which could be waiting for the sender.
    pub(in crate::worker) fn on_repair_req(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let (RepairReq { id, table, partition, tag, version }, key) = control_with_tail(body)?;
        if partition.0 >= self.cx.config.partitions {
            return Err(Malformed("RepairReq: partition"));
        }
        let is_current = |replica: &_| matches!(replica, &twofold_proto::placement::Replica { endpoint, state: MemberState::Up, .. } if endpoint == self.cx.own);
        let found = match self.cx.store.find_version(Place { table, partition, tag }, key, version) {
            None if self.cx.membership.map().replicas(partition).iter().any(is_current) => None,
            None => Some(Vec::new()),
            Some(Ok(body)) => Some(body.to_vec()),
            Some(Err(stub)) => {
                let mut reads = Vec::new();
                if let State::Reading(buddies) = &mut self.cold.fetches.of(stub, &mut reads).state {
                    buddies.push((link, id));
                    self.start_reads(reads);
                    return Ok(());
                }
                Some(Vec::new())
            }
        };
        self.answer_repair(link, id, found.as_deref());
        Ok(())
    }

    /// `body` is empty if it is not available, and `None` if the row has changed.
    pub(super) fn answer_repair(&mut self, link: LinkId, id: u64, body: Option<&[u8]>) {
        if let Some(link) = self.cx.links.get_mut(link) {
            link.send(Kind::RepairConf as u8, 0, |out| {
                put_control(out, &RepairConf { id, has_changed: body.is_none() });
                out.put(body.unwrap_or_default());
            });
        }
    }

    pub(in crate::worker) fn on_repair_conf(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let (RepairConf { id, has_changed }, body) = control_with_tail(body)?;
        let Some(fetch) = self.cold.fetches.all.get_mut(&id).map(|fetch| &mut **fetch) else { return Ok(()) };
        match &mut fetch.state {
            State::Repairing(repair) if fetch.stub.address().matches(body) => {
                let text = format!("{}; repaired from a buddy", repair.damage);
                self.cold.counts.damaged_rows += 1;
                self.cold.counts.repaired_rows += 1;
                self.warn(text);
                self.finish_fetch(id, Ok(body));
            }
            State::Repairing(repair) if repair.asked == link => {
                repair.has_changed |= has_changed;
                self.ask_next_replica(id);
            }
            _ => {}
        }
        Ok(())
    }
}
