//! Fetches a damaged row from the other replicas, one after the other. The row's file is then compacted, which finds and
//! replaces any other damage in it.

use serde::{Deserialize, Serialize};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, PartitionId, TableId, Version},
    link::links::LinkId,
    message::{Kind, control_with_tail, put_control},
    view::MemberState,
    wire::{Malformed, Writer},
};
use twofold_storage::{lock::LockKey, place::Place};

use super::{Cold, fetch::State};
use crate::{disk::row_file_name, worker::context::Context};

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

impl Cold {
    pub(super) fn begin_repair(&mut self, cx: &mut Context, id: u64, cause: &str) {
        let stub = &self.fetches.all[&id].stub;
        let (Place { table, partition, tag }, address) = (stub.place, stub.address());
        let damage = format!(
            "{} is damaged on node {}, in {} at byte {}: {cause}",
            cx.row_text(&LockKey { table, partition, tag, key: stub.key() }),
            cx.own.node,
            row_file_name(address.file),
            address.offset,
        );
        let untried =
            cx.membership.map().replicas(partition).iter().map(|replica| replica.endpoint).rev().collect();
        let repair = Repair { damage, asked: LinkId::NONE, untried, has_changed: false };
        self.fetches.all.get_mut(&id).expect("just seen").state = State::Repairing(Box::new(repair));
        self.files.note_damage(address.file);
        self.ask_next_replica(cx, id);
    }

    fn ask_next_replica(&mut self, cx: &mut Context, id: u64) {
        let fetch = &mut **self.fetches.all.get_mut(&id).expect("it is being repaired");
        let State::Repairing(repair) = &mut fetch.state else { return };
        let Place { table, partition, tag } = fetch.stub.place;
        while let Some(replica) = repair.untried.pop() {
            if let Some(&asked) = cx.peers.data_links().get(&replica)
                && let Some(link) = cx.links.get_mut(asked)
            {
                repair.asked = asked;
                return link.send(Kind::RepairReq as u8, 0, |out| {
                    put_control(out, &RepairReq { id, table, partition, tag, version: fetch.stub.version() });
                    out.put(fetch.stub.key());
                });
            }
        }
        #[cfg(feature = "mutations")]
        if cx.mutation == Some(crate::mutation::Mutation::DropLostRows) {
            let image = twofold_proto::message::Image {
                table,
                schema_version: 0,
                tag,
                key: fetch.stub.key(),
                row: None,
            };
            cx.store.apply(partition, Version { epoch: cx.epoch, number: 0 }, &image);
        }
        let (code, outcome) = match repair.has_changed {
            true => (ErrorCode::NotServing, "it is being replaced"),
            false => (ErrorCode::RowDamaged, "no running replica has an intact copy"),
        };
        let text = format!("{}; {outcome}", repair.damage);
        self.counts.damaged_rows += 1;
        self.counts.repaired_rows += u64::from(repair.has_changed);
        self.warn(cx, text.clone());
        self.finish_fetch(cx, id, Err(Error::new(code, text)));
    }

    /// Gives up on the replicas that have left the view.
    pub(super) fn redirect_repairs(&mut self, cx: &mut Context) {
        let is_stuck =
            |state: &State| matches!(state, State::Repairing(repair) if cx.links.get(repair.asked).is_none());
        let stuck = self.fetches.all.iter().filter(|(_, fetch)| is_stuck(&fetch.state));
        for id in stuck.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.ask_next_replica(cx, id);
        }
    }

    /// Never waits for a repair of this worker's own copy, which could be waiting for the sender.
    pub fn on_repair_req(&mut self, cx: &mut Context, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let (RepairReq { id, table, partition, tag, version }, key) = control_with_tail(body)?;
        if partition.0 >= cx.config.partitions {
            return Err(Malformed("RepairReq: partition"));
        }
        let is_current = |replica: &_| matches!(replica, &twofold_proto::placement::Replica { endpoint, state: MemberState::Up, .. } if endpoint == cx.own);
        let found = match cx.store.find_version(Place { table, partition, tag }, key, version) {
            None if cx.membership.map().replicas(partition).iter().any(is_current) => None,
            None => Some(Vec::new()),
            Some(Ok(body)) => Some(body.to_vec()),
            Some(Err(stub)) => {
                let mut reads = Vec::new();
                if let State::Reading(buddies) = &mut self.fetches.of(stub, &mut reads).state {
                    buddies.push((link, id));
                    self.start_reads(cx, reads);
                    return Ok(());
                }
                Some(Vec::new())
            }
        };
        answer_repair(cx, link, id, found.as_deref());
        Ok(())
    }

    pub fn on_repair_conf(&mut self, cx: &mut Context, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let (RepairConf { id, has_changed }, body) = control_with_tail(body)?;
        let Some(fetch) = self.fetches.all.get_mut(&id).map(|fetch| &mut **fetch) else { return Ok(()) };
        match &mut fetch.state {
            State::Repairing(repair) if fetch.stub.address().matches(body) => {
                let text = format!("{}; repaired from a buddy", repair.damage);
                self.counts.damaged_rows += 1;
                self.counts.repaired_rows += 1;
                self.warn(cx, text);
                self.finish_fetch(cx, id, Ok(body));
            }
            State::Repairing(repair) if repair.asked == link => {
                repair.has_changed |= has_changed;
                self.ask_next_replica(cx, id);
            }
            _ => {}
        }
        Ok(())
    }
}

/// `body` is empty if it is not available, and `None` if the row has changed.
pub(super) fn answer_repair(cx: &mut Context, link: LinkId, id: u64, body: Option<&[u8]>) {
    if let Some(link) = cx.links.get_mut(link) {
        link.send(Kind::RepairConf as u8, 0, |out| {
            put_control(out, &RepairConf { id, has_changed: body.is_none() });
            out.put(body.unwrap_or_default());
        });
    }
}
