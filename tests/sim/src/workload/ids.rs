//! Ids: a transaction raises a counter and stores what it got as a row that must not be there.

use std::collections::BTreeSet;

use twofold_cluster_client::request::{Answer, End, Isolation, Options, Request};
use twofold_proto::{
    catalog::{Table, schema::ColumnType},
    error::ErrorCode,
    message::TransactionState,
    operation::Change,
    row::value::ValueRef,
};

use super::{
    Step, rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{self, Verdict, unique_ids::Handout},
    history::{Handle, Outcome, SystemRestart},
};

const COUNTERS: &str = "counters";
const IDS: &str = "ids";

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// The counter is being put; it may be there.
    Creating,
    /// The counter is being raised in this transaction.
    Drawing(Handle),
    /// What was drawn is being stored: the place of the handout.
    Storing(usize),
}

/// The workload.
#[derive(Debug, Default)]
pub struct Ids {
    handouts: Vec<(Handle, Handout)>,
    created: bool,
}

impl Work for Ids {
    type Waits = Waits;
    const ASKS_AT_ONCE: bool = true;

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(COUNTERS, ColumnType::U64), rows::table(IDS, ColumnType::U64)]
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(COUNTERS);
        let options = Options::default();
        if !self.created {
            let operations = rows::operations(&[rows::insert(&schema, 0, ValueRef::UInt(0))]);
            return user.ask(Waits::Creating, Request::Independent { operations, options });
        }
        let transaction = user.begin(Isolation::ReadCommitted);
        // Whoever has failed is as young as all others.
        user.take_age();
        let raise = rows::update(&schema, 0, Change::Add(ValueRef::UInt(1)));
        user.statement(Waits::Drawing(transaction), &[raise], End::Stay, options)
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        match (waits, answer) {
            // That it is there already is as good.
            (Waits::Creating, Answer::Operations(results)) => self.created |= results.get(0).is_ok(),
            (Waits::Creating, _) => {}
            (Waits::Drawing(transaction), Answer::Statement { results, .. }) => {
                let bytes = results.get(0).expect("what an open transaction read is there");
                let after = rows::result(&user.schema(COUNTERS), bytes).after;
                let id = rows::number(&after.expect("the row was asked for"));
                let by = user.transaction().id;
                self.handouts.push((transaction, Handout { id, by, outcome: Outcome::Unknown }));
                let insert = rows::insert(&user.schema(IDS), id, ValueRef::UInt(id));
                let waits = Waits::Storing(self.handouts.len() - 1);
                return user.statement(waits, &[insert], End::Commit, Options::default());
            }
            (Waits::Drawing(_), Answer::Failed(failure)) if failure.state == TransactionState::Open => {
                return user.roll_back();
            }
            (Waits::Drawing(_), _) => _ = user.ended(answer, &[]),
            // An aborted transaction that drew the same ID can still hold the row's lock.
            (Waits::Storing(place), Answer::Failed(failure))
                if failure.state == TransactionState::Open
                    && matches!(failure.error.code, ErrorCode::LockWaitTimeout | ErrorCode::DiskFull) =>
            {
                self.handouts[place].1.outcome = Outcome::Aborted;
                return user.roll_back();
            }
            (Waits::Storing(place), _) => self.handouts[place].1.outcome = user.ended(answer, &[]),
        }
        Step::Rest
    }

    fn learned(&mut self, transaction: Handle, outcome: Outcome) {
        let of = self.handouts.iter_mut().filter(|(of, _)| *of == transaction);
        of.for_each(|(_, handout)| handout.outcome = outcome);
    }

    fn restarted(&mut self, restart: SystemRestart) {
        self.created = false;
        // What was drawn and lost is drawn again.
        self.handouts.retain(|(_, handout)| match handout.outcome {
            Outcome::Committed { epoch: Some(epoch) } => !restart.lost(epoch),
            _ => true,
        });
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let handouts: Vec<Handout> = self.handouts.iter().map(|(_, handout)| *handout).collect();
        let stored: BTreeSet<u64> = evidence.rows[IDS].keys().copied().collect();
        checkers::unique_ids::check(&handouts, &stored)
    }
}
