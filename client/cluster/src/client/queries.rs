//! Steps of query scans. A step goes to the one worker that is the primary of all its partitions. If there is no such
//! worker, it is answered with the current primaries, and [`crate::query::Streams`] splits it.

use twofold_proto::{
    link::links::LinkId,
    message::{QueryConf, QueryRef, QueryTarget, TransactionState},
    partition_set::PartitionSet,
    wire::{Malformed, Reader},
};

use super::{
    Client,
    calls::{Owner, Stage, Within, Work},
};
use crate::request::{Answer, QueryStep};

/// Whether one of the `primaries` has all partitions of an encoded step.
pub(super) fn has_one_primary(step: &[u8], primaries: &[PartitionSet]) -> bool {
    let partitions = PartitionSet::parse(&mut Reader::new(step, "step")).expect("encoded by QueryStep::new");
    primaries.iter().any(|primary| partitions.first_outside(primary).is_none())
}

impl Client {
    pub(super) fn submit_primaries(&mut self, token: u64, within: Within) {
        match self.partitions() {
            Ok(_) => self.answer(token, Answer::Primaries(self.routes_within(within).partitions.clone())),
            Err(error) => self.answer_error(token, error),
        }
    }

    pub(super) fn submit_query(&mut self, token: u64, step: QueryStep, within: Within) {
        let QueryStep { target, partition, body } = step;
        self.fans_out = true;
        let (work, terms) = (Work::Query(target), self.terms(None, within));
        let opened = self
            .partitions()
            .and_then(|_| self.open_call(work, Owner::Request(token), terms, partition, |call| *call = body));
        match opened {
            Ok(slot) => self.launch(slot),
            Err(error) => self.answer_error(token, error),
        }
    }

    /// Ends the call of a step with this answer.
    pub(super) fn conclude_query(&mut self, slot: u32, answer: Answer) {
        let owner = std::mem::replace(&mut self.calls.get_mut(slot).owner, Owner::Nobody);
        let basis = self.basis(slot, TransactionState::Aborted);
        self.release(slot);
        if let Owner::Request(token) = owner {
            self.answer_on(token, answer, basis);
        }
    }

    fn check_query_call(&self, link: LinkId, request: u32) -> Result<(), Malformed> {
        match self.calls.answered(request, Stage::Sent(link))?.work {
            Work::Query(_) => Ok(()),
            _ => Err(Malformed("response: not for a query scan")),
        }
    }

    pub(super) fn on_query_conf(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let conf = QueryConf::parse(body)?;
        self.check_query_call(link, conf.request)?;
        match self.room_for_results(self.calls.get(conf.request).owner, body.len()) {
            Ok(()) => self.conclude_query(conf.request, Answer::Query(conf)),
            Err(error) => self.conclude_failed(conf.request, error, None, TransactionState::Aborted),
        }
        Ok(())
    }

    pub(super) fn on_query_ref(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let QueryRef { request, target, error } = QueryRef::parse(body)?;
        self.check_query_call(link, request)?;
        self.calls.get_mut(request).work = Work::Query(target);
        self.refused(request, error, None, TransactionState::Aborted);
        Ok(())
    }

    /// Whether the client's catalog has the target, so that a worker that lacks it is merely behind.
    pub(super) fn knows_target(&self, target: QueryTarget) -> bool {
        self.catalog.table_by_id(target.table).is_some_and(|table| {
            (table.oldest_version()..=table.version).contains(&target.schema_version)
                && target.index.is_none_or(|id| table.indexes.iter().any(|index| index.id == id))
        })
    }
}
