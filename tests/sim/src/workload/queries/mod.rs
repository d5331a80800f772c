//! Query scans in tiny steps, while rows come, go and change. A result row that exists throughout must be returned or
//! aggregated exactly once, and a scan must see every write that was acknowledged before it began.

mod plan;

use std::collections::{BTreeMap, BTreeSet};

use twofold_cluster_client::{
    query::{StepId, StepLimits, Streams},
    request::{Answer, Isolation, Options, Request},
};
use twofold_expr::{
    budget::Kept,
    expression::Context,
    group::{GroupTable, aggregate::Grouping},
    program::Reply,
    value::Datum,
};
use twofold_proto::{
    catalog::{
        Column, Index, Table,
        schema::{ColumnType, Schema},
    },
    error::{ErrorClass, ErrorCode},
    operation::{Change, Operation, OperationKind},
    row::{encode_row, value::ValueRef},
};

use super::{
    Step, rows,
    users::{Evidence, User, Work},
};
use crate::{checkers::Verdict, history::SystemRestart};
use plan::{GROUPS, Plan};

/// Has ordered indexes, and constant values.
const PARENTS: &str = "query parents";
/// Has no ordered index, and values that only grow.
const COUNTERS: &str = "query counters";
/// Placed with their parents. Stable children have even numbers and the value 0; the others come and go between them.
const CHILDREN: &str = "query children";

/// Rows with lower IDs are never deleted.
const STABLE_ROWS: u64 = 30;
/// No row has this ID or a higher one.
const ALL_ROWS: u64 = 40;
const CHILDREN_MAX: u64 = 5;

fn value_of(parent: u64) -> u64 {
    parent * 5 % 11
}

fn children_of(parent: u64) -> impl Iterator<Item = u64> {
    (0..parent % (CHILDREN_MAX + 1)).map(|child| 2 * child)
}

struct Tables {
    parents: Schema,
    counters: Schema,
    children: Schema,
}

impl Tables {
    fn new(user: &User<'_, Waits>) -> Tables {
        let [parents, counters, children] =
            [PARENTS, COUNTERS, CHILDREN].map(|name| (*user.schema(name)).clone());
        Tables { parents, counters, children }
    }

    fn child(&self, kind: OperationKind, parent: u64, number: u64) -> Operation {
        let values = [parent, number, number % 2].map(ValueRef::UInt);
        let (key, body) = encode_row(&self.children, &values).expect("the values fit");
        let mut operation = Operation::new(kind, &self.children, key).expect("the key is the table's");
        operation.row = (kind != OperationKind::Delete).then_some(body);
        operation
    }
}

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// A row to come or go.
    Change,
    /// These counters to grow.
    Increment([u64; 2]),
    /// The answer to a request of a scan.
    Scan(StepId, Box<Scan>),
}

/// A running scan.
#[derive(Debug)]
pub struct Scan {
    streams: Streams,
    plan: Plan,
    /// The counters' acknowledged values when the scan began.
    least: BTreeMap<u64, u64>,
    rows: Vec<Vec<Datum>>,
    examined: u64,
}

/// The workload.
#[derive(Debug)]
pub struct Queries {
    partitions: u16,
    /// The highest acknowledged value of each counter.
    counters: BTreeMap<u64, u64>,
}

impl Queries {
    /// For a cluster with so many partitions.
    pub fn new(partitions: u16) -> Queries {
        Queries { partitions, counters: BTreeMap::new() }
    }

    fn change(&self, user: &mut User<'_, Waits>) -> Step {
        let (tables, id) = (Tables::new(user), user.random.between(STABLE_ROWS, ALL_ROWS - 1));
        let (parent, child) = (user.random.below(STABLE_ROWS), 2 * user.random.below(CHILDREN_MAX) + 1);
        let operation = match user.random.below(6) {
            0 => rows::write(&tables.parents, id, ValueRef::UInt(value_of(id))),
            1 => rows::delete(&tables.parents, id),
            2 => rows::write(&tables.counters, id, ValueRef::UInt(0)),
            3 => rows::delete(&tables.counters, id),
            4 => tables.child(OperationKind::Write, parent, child),
            _ => tables.child(OperationKind::Delete, parent, child),
        };
        user.begin(Isolation::ReadCommitted);
        user.ask_whole(Waits::Change, &[operation])
    }

    fn increment(&self, user: &mut User<'_, Waits>) -> Step {
        let (schema, ids) = (user.schema(COUNTERS), [(); 2].map(|()| user.random.below(STABLE_ROWS)));
        let operations =
            rows::operations(&ids.map(|id| rows::update(&schema, id, Change::Add(ValueRef::UInt(1)))));
        user.begin(Isolation::ReadCommitted);
        let (isolation, options) = (Isolation::ReadCommitted, Options::default());
        user.ask(Waits::Increment(ids), Request::Transaction { operations, isolation, options })
    }

    fn begin_scan(&self, limits: StepLimits, user: &mut User<'_, Waits>) -> Step {
        let (query, plan) = plan::draw(&Tables::new(user), self.partitions, user.random);
        let streams = Streams::new(user.fresh(), query, self.partitions, limits).expect("the query is valid");
        let scan = Scan { streams, plan, least: self.counters.clone(), rows: Vec::new(), examined: 0 };
        Box::new(scan).proceed(user)
    }

    fn scanned(&self, id: StepId, mut scan: Box<Scan>, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        if matches!(answer, Answer::Primaries(_)) && !scan.rows.is_empty() {
            user.record.mark("a query scan was split after it had returned rows");
        }
        if matches!(answer, Answer::Query(conf) if conf.reply.is_empty()) {
            user.record.mark("a worker had not cached a program");
        }
        match scan.streams.on_answer(id, answer.clone()) {
            Ok(None) => {}
            Ok(Some(reply)) => {
                let reply = Reply::decode(&reply).expect("the program cannot fail");
                scan.rows.extend(reply.rows.rows().map(<[Datum]>::to_vec));
                scan.examined += reply.examined;
            }
            Err(failure) => {
                assert_eq!(failure.error.code.class(), ErrorClass::Temporary, "{failure:?}");
                return Step::Rest;
            }
        }
        scan.proceed(user)
    }
}

impl Scan {
    fn proceed(mut self: Box<Scan>, user: &mut User<'_, Waits>) -> Step {
        if let Some((id, request)) = self.streams.next_request() {
            return user.ask(Waits::Scan(id, self), request);
        }
        assert!(self.streams.is_finished());
        user.record.mark("a query scan was checked");
        if let Err(problem) = self.check() {
            user.record.blame("wrong query scan", format!("{problem} at {:?} in {:?}", user.now, self.plan));
        }
        Step::Rest
    }

    fn check(&self) -> Result<(), String> {
        if self.plan.examines_all && !(STABLE_ROWS..=ALL_ROWS).contains(&self.examined) {
            return Err(format!("{} rows were examined", self.examined));
        }
        match &self.plan.grouping {
            Some(grouping) => self.check_groups(grouping),
            None => self.check_rows(),
        }
    }

    fn check_rows(&self) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for row in &self.rows {
            let (id, child) = (integer(&row[0]).expect("IDs are not NULL"), integer(&row[1]));
            if !seen.insert((id, child)) {
                return Err(format!("{row:?} came twice"));
            }
            if !self.plan.selected.contains(&id)
                || (id < STABLE_ROWS && !self.plan.expected.contains(&(id, child)))
            {
                return Err(format!("{row:?} is not in the result"));
            }
            if let Some((counter, &least)) = integer(&row[2]).zip(self.least.get(&id))
                && counter < least
            {
                return Err(format!("{row:?} is older than the acknowledged counter {least}"));
            }
        }
        match self.plan.expected.difference(&seen).next() {
            Some(pair) if !self.plan.is_partial => Err(format!("{pair:?} is missing")),
            _ => Ok(()),
        }
    }

    fn check_groups(&self, grouping: &Grouping) -> Result<(), String> {
        let (mut groups, context) = (GroupTable::new(grouping), Context::new(&[], Kept::default()));
        self.rows.iter().for_each(|partial| groups.merge(partial, &context).expect("groups are valid"));
        let groups = groups.take_final(0..groups.len(), &context).expect("groups are valid");
        let group = |row: &[Datum]| [0, 1, 2].map(|column| integer(&row[column]).expect("nothing is NULL"));
        let found: BTreeSet<[u64; 3]> = groups.rows().map(group).collect();
        let expected = (0..GROUPS).map(|key| {
            let ids = self.plan.expected.iter().map(|&(id, _)| id).filter(|id| id % GROUPS == key);
            [key, ids.clone().count() as u64, ids.sum()]
        });
        let expected: BTreeSet<[u64; 3]> = expected.filter(|&[_, count, _]| count > 0).collect();
        if found == expected { Ok(()) } else { Err(format!("the groups are {found:?}, not {expected:?}")) }
    }
}

/// A non-negative integer of any SQL type, or NULL.
pub(super) fn integer(value: &Datum) -> Option<u64> {
    match value {
        Datum::Null => None,
        Datum::UInt(number) => Some(*number),
        Datum::Int(number @ 0..) => Some(*number as u64),
        Datum::Decimal(decimal) if decimal.scale == 0 => {
            Some(decimal.digits.try_into().expect("it is small"))
        }
        other => panic!("{other:?} is not a count, sum or ID"),
    }
}

impl Work for Queries {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        let columns = ["parent", "number", "value"].map(|name| Column::new(name, ColumnType::U64));
        let children = Table {
            distribution_key: vec![0],
            indexes: vec![Index::new("by key", Vec::new())],
            ..Table::new(CHILDREN, columns.into(), vec![0, 1])
        };
        let counters = Table { indexes: Vec::new(), ..rows::table(COUNTERS, ColumnType::U64) };
        vec![rows::table(PARENTS, ColumnType::U64), counters, children]
    }

    fn opening(&mut self, user: &mut User<'_, Waits>) -> Vec<Operation> {
        let (tables, mut operations) = (Tables::new(user), Vec::new());
        for id in 0..STABLE_ROWS {
            operations.push(rows::insert(&tables.parents, id, ValueRef::UInt(value_of(id))));
            operations.push(rows::insert(&tables.counters, id, ValueRef::UInt(0)));
            operations.extend(children_of(id).map(|child| tables.child(OperationKind::Insert, id, child)));
        }
        operations
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        match user.random.below(8) {
            0 => {
                let effort = *user.random.pick(&[1, 30, 100, 300, 1000]);
                self.begin_scan(StepLimits { effort, items: user.random.between(1, 20) as usize }, user)
            }
            1..4 => self.increment(user),
            _ => self.change(user),
        }
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        match waits {
            Waits::Scan(id, scan) => return self.scanned(id, scan, answer, user),
            Waits::Change => drop(user.ended(answer, &[ErrorCode::NoSuchRow])),
            Waits::Increment(ids) => {
                user.ended(answer, &[]);
                let Answer::Statement { results, .. } = answer else { return Step::Rest };
                let schema = user.schema(COUNTERS);
                for (id, result) in ids.into_iter().zip(results.iter()) {
                    let after = result.ok().and_then(|bytes| rows::result(&schema, bytes).after);
                    let least = self.counters.entry(id).or_default();
                    *least = after.map_or(0, |value| rows::number(&value)).max(*least);
                }
                // Some participants may not know the decision yet.
                if user.random.one_in(3) {
                    return self.begin_scan(StepLimits::default(), user);
                }
            }
        }
        Step::Rest
    }

    fn restarted(&mut self, _: SystemRestart) {
        self.counters.clear();
    }

    fn judge(&mut self, _: Evidence<'_>) -> Verdict {
        // Each scan was checked when it ended.
        Ok(())
    }
}
