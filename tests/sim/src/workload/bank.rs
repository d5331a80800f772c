//! Transfers between accounts: with balances read under locks in any order, so that there are deadlocks, or in one
//! request with a condition. Audits read all accounts at once.

use twofold_cluster_client::request::{Answer, End, Isolation};
use twofold_proto::{
    catalog::{
        Table,
        schema::{ColumnType, Schema},
    },
    error::ErrorCode,
    message::TransactionState,
    operation::{Change, LockMode, Operation, filter::Comparison},
    row::value::ValueRef,
};

use super::{
    Step, rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{
        Verdict,
        bank::{Audit, Bank},
    },
    history::{Key, Outcome},
};

const TABLE: &str = "accounts";
const OPENING: i64 = 100;

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// A transfer in one request.
    Transfer,
    /// All balances.
    Audit,
    /// The balances are being read under locks: how much is to go from where to where.
    Reading(u64, u64, i64),
    /// They are being written.
    Writing,
}

/// The workload.
#[derive(Debug)]
pub struct Banking {
    accounts: u64,
    audits: Vec<Audit>,
    /// The table, once it is known.
    keys: Vec<Key>,
}

impl Banking {
    /// On so many accounts.
    pub fn new(accounts: u64) -> Banking {
        Banking { accounts, audits: Vec::new(), keys: Vec::new() }
    }

    fn transfer(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let (from, to, amount) = self.pick(user);
        user.begin(Isolation::ReadCommitted);
        let (enough, less) = (ValueRef::Int(amount), Change::Add(ValueRef::Int(-amount)));
        let take = rows::update_if(schema, from, Comparison::GreaterOrEqual, enough, less);
        let give = rows::update(schema, to, Change::Add(ValueRef::Int(amount)));
        let mut both = [take, give];
        user.random.shuffle(&mut both);
        user.ask_whole(Waits::Transfer, &both)
    }

    fn pick(&self, user: &mut User<'_, Waits>) -> (u64, u64, i64) {
        let from = user.random.below(self.accounts);
        let to = (from + user.random.between(1, self.accounts - 1)) % self.accounts;
        (from, to, user.random.between(1, 60) as i64)
    }

    fn read(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let (from, to, amount) = self.pick(user);
        user.begin(Isolation::ReadCommitted);
        let lock = |row| rows::read(schema, row, LockMode::Exclusive);
        let options = user.options();
        user.statement(Waits::Reading(from, to, amount), &[lock(from), lock(to)], End::Stay, options)
    }

    fn audit(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        user.begin(Isolation::Serializable);
        let mut all: Vec<u64> = (0..self.accounts).collect();
        user.random.shuffle(&mut all);
        all.sort_unstable();
        let all: Vec<_> = all.into_iter().map(|row| rows::read(schema, row, LockMode::None)).collect();
        user.ask_whole(Waits::Audit, &all)
    }

    /// What was read of all accounts, if nothing was lost with the TC.
    fn balances(&self, answer: &Answer, schema: &Schema) -> Option<Vec<(Key, Option<i64>)>> {
        let Answer::Statement { results, .. } = answer else { return None };
        let balance = |bytes| rows::result(schema, bytes).before.as_ref().map(rows::signed);
        let balances = self.keys.iter().zip(results.iter());
        balances.map(|(&key, result)| Some((key, balance(result.ok()?)))).collect()
    }
}

impl Work for Banking {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(TABLE, ColumnType::I64)]
    }

    fn opening(&mut self, user: &mut User<'_, Waits>) -> Vec<Operation> {
        let schema = user.schema(TABLE);
        self.keys = (0..self.accounts).map(|row| rows::key(&schema, row)).collect();
        (0..self.accounts).map(|row| rows::insert(&schema, row, ValueRef::Int(OPENING))).collect()
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        match user.random.below(8) {
            0 => self.audit(&schema, user),
            1..4 => self.transfer(&schema, user),
            _ => self.read(&schema, user),
        }
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        match (waits, answer) {
            // The balances are known: writes the new ones, or ends without.
            (Waits::Reading(from, to, amount), Answer::Statement { results, .. }) => {
                let balance = |place: usize| {
                    let bytes = results.get(place).expect("what an open transaction read is there");
                    rows::signed(&rows::result(&schema, bytes).before.expect("accounts stay"))
                };
                let (rich, poor) = (balance(0), balance(1));
                let set = |row, value| rows::update(&schema, row, Change::Set(ValueRef::Int(value)));
                let options = user.options();
                if rich < amount {
                    return user.statement(Waits::Writing, &[], End::Rollback, options);
                }
                let writes = [set(from, rich - amount), set(to, poor + amount)];
                return user.statement(Waits::Writing, &writes, End::Commit, options);
            }
            (Waits::Reading(..) | Waits::Writing, Answer::Failed(failure))
                if failure.state == TransactionState::Open =>
            {
                return user.roll_back();
            }
            (Waits::Transfer, _) => _ = user.ended(answer, &[ErrorCode::ConditionFalse]),
            (Waits::Audit, _) => {
                let by = user.transaction().id;
                if let Outcome::Committed { .. } = user.ended(answer, &[]) {
                    let balances = self.balances(answer, &schema);
                    self.audits.extend(balances.map(|balances| Audit { by, at: user.now, balances }));
                }
            }
            _ => _ = user.ended(answer, &[]),
        }
        Step::Rest
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        if evidence.opened {
            let found = &evidence.rows[TABLE];
            let balance = |key: &Key| (*key, found.get(&key.row).map(|row| rows::signed(&row.value)));
            let balances = self.keys.iter().map(balance).collect();
            self.audits.push(Audit { by: Default::default(), at: evidence.now, balances });
        }
        let opening = self.keys.iter().map(|&key| (key, OPENING)).collect();
        Bank { opening, overdraft: false }.check(&self.audits)
    }
}
