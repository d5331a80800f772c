//! Inserts of child rows race with deletes and key changes of their parents, under foreign keys of every kind.
//!
//! No key is used twice and only referential actions delete children, so an orphan stays until the end of the run.

use std::collections::{BTreeSet, VecDeque};

use twofold_cluster_client::request::{Answer, End, Isolation, Request};
use twofold_proto::{
    catalog::{
        Index, Table,
        constraint::{CascadedRow, Constraints, ForeignKey, ReferentialAction},
        schema::ColumnType,
    },
    error::ErrorCode,
    message::TransactionState,
    operation::{Change, Operation},
    row::value::ValueRef,
};

use super::{
    Step, rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{Verdict, Violation},
    history::{Outcome, SystemRestart},
};

const PARENTS: &str = "parents";
const CHILDREN: &str = "children";
/// Each child table, its parent table and column, and its action. A child's column `value` is the foreign key.
const RELATIONS: [(&str, &str, &str, ReferentialAction); 5] = [
    (CHILDREN, PARENTS, "id", ReferentialAction::Cascade),
    ("grandchildren", CHILDREN, "id", ReferentialAction::Cascade),
    ("aliases", PARENTS, "value", ReferentialAction::Cascade),
    ("friends", PARENTS, "id", ReferentialAction::SetNull),
    ("guards", PARENTS, "id", ReferentialAction::Restrict),
];
/// How many of the newest parents, and children, are referred to.
const RECENT: usize = 4;
const EXPECTED: &[ErrorCode] = &[ErrorCode::NoParentRow, ErrorCode::RowIsReferenced, ErrorCode::NoSuchRow];

/// A row that was inserted: its relation, its key and the key that it refers to.
type Child = (usize, u64, u64);

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// The end of a transaction that inserts these rows.
    End(Vec<Child>),
    /// An independent insert.
    Alone(Child),
    /// A statement that inserts children of this parent, which the next one deletes.
    Insert(u64),
    /// That delete.
    Delete,
}

/// The workload.
#[derive(Debug, Default)]
pub struct Families {
    /// Whether the parents are fully replicated.
    copied: bool,
    /// A parent's `id` and `value` are equal when it is inserted.
    parents: VecDeque<u64>,
    children: VecDeque<u64>,
    committed: Vec<Child>,
}

fn remember(recent: &mut VecDeque<u64>, key: u64) {
    recent.push_front(key);
    recent.truncate(RECENT);
}

fn pick(recent: &VecDeque<u64>, user: &mut User<'_, Waits>) -> u64 {
    recent.get(user.random.below(RECENT as u64) as usize).copied().unwrap_or(0)
}

impl Families {
    /// With parents that are fully replicated, or not.
    pub fn new(copied: bool) -> Families {
        Families { copied, ..Families::default() }
    }

    fn child(&mut self, relation: usize, parent: u64, user: &mut User<'_, Waits>) -> (Child, Operation) {
        let (table, key) = (RELATIONS[relation].0, user.fresh());
        if table == CHILDREN {
            remember(&mut self.children, key);
        }
        ((relation, key, parent), rows::insert(&user.schema(table), key, ValueRef::UInt(parent)))
    }

    fn any_child(&mut self, user: &mut User<'_, Waits>) -> (Child, Operation) {
        // Guards are rare, because their parents can never be deleted.
        let kinds = if user.random.one_in(8) { RELATIONS.len() } else { RELATIONS.len() - 1 };
        let relation = user.random.below(kinds as u64) as usize;
        let parent =
            pick(if RELATIONS[relation].1 == PARENTS { &self.parents } else { &self.children }, user);
        self.child(relation, parent, user)
    }

    /// Inserts a parent with children, or changes one of its keys, or deletes it.
    fn change_parent(&mut self, user: &mut User<'_, Waits>) -> Step {
        let (schema, old, new) = (user.schema(PARENTS), pick(&self.parents, user), user.fresh());
        let mut inserted = Vec::new();
        let operations = match user.random.below(8) {
            0..3 => vec![rows::delete(&schema, old)],
            3 => vec![rows::update(&schema, old, Change::Set(ValueRef::UInt(new)))],
            4 => {
                let mut delete = rows::delete(&schema, old);
                for column in [0, 1] {
                    delete.assign(column, Change::Set(ValueRef::UInt(new)));
                }
                remember(&mut self.parents, new);
                vec![delete, rows::insert(&schema, new, ValueRef::UInt(new))]
            }
            _ => {
                remember(&mut self.parents, new);
                let mut operations = vec![rows::insert(&schema, new, ValueRef::UInt(new))];
                for _ in 0..user.random.below(6) {
                    let (child, insert) = self.child(0, new, user);
                    inserted.push(child);
                    operations.push(insert);
                }
                operations
            }
        };
        user.ask_whole(Waits::End(inserted), &operations)
    }
}

impl Work for Families {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        let mut parents = rows::table(PARENTS, ColumnType::U64);
        parents.indexes.push(Index::unique("unique value", vec![1]));
        let children = RELATIONS.map(|(name, ..)| {
            let mut table = rows::table(name, ColumnType::U64);
            table.columns[1].nullable = true;
            table
        });
        [if self.copied { parents.fully_replicated() } else { parents }].into_iter().chain(children).collect()
    }

    fn constraints(&self, table: &str) -> Constraints {
        let relations = RELATIONS.iter().filter(|(child, ..)| *child == table);
        let keys = relations.map(|&(child, parent, column, action)| ForeignKey {
            name: format!("{child} to {parent}"),
            columns: vec!["value".into()],
            parent: parent.into(),
            parent_columns: vec![column.into()],
            on_delete: action,
            on_update: action,
            is_pending: false,
        });
        Constraints { foreign_keys: keys.collect(), ..Constraints::default() }
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        user.begin(Isolation::ReadCommitted);
        match user.random.below(10) {
            0..4 => self.change_parent(user),
            4..6 => {
                let (child, insert) = self.any_child(user);
                let operations = rows::operations(&[insert]);
                user.ask(
                    Waits::Alone(child),
                    Request::Independent { operations, options: Default::default() },
                )
            }
            6..9 => {
                let (children, inserts): (Vec<_>, Vec<_>) =
                    (0..user.random.between(1, 2)).map(|_| self.any_child(user)).unzip();
                user.ask_whole(Waits::End(children), &inserts)
            }
            _ => {
                let (parent, options) = (pick(&self.parents, user), user.options());
                let inserts = [0, 0, 3].map(|relation| self.child(relation, parent, user).1);
                user.statement(Waits::Insert(parent), &inserts, End::Stay, options)
            }
        }
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        match answer {
            Answer::Failed(failure) if failure.state == TransactionState::Open => {
                user.undo(0, failure, EXPECTED);
                return user.roll_back();
            }
            Answer::Failed(failure) if failure.error.code == ErrorCode::NoParentRow => {
                user.record.mark("a child had no parent");
            }
            Answer::Failed(failure) if failure.error.code == ErrorCode::RowIsReferenced => {
                user.record.mark("a child restricted its parent");
            }
            _ => {}
        }
        let (inserted, outcome) = match (waits, answer) {
            (Waits::Insert(parent), Answer::Statement { .. }) => {
                let (delete, options) = (rows::delete(&user.schema(PARENTS), parent), user.options());
                return user.statement(Waits::Delete, &[delete], End::Stay, options);
            }
            (Waits::Delete, Answer::Statement { results, .. }) => {
                if results.get(0).map_or(0, |result| CascadedRow::all(result).count()) < 3 {
                    user.record.blame("missed child", format!("{answer:?} at {:?}", user.now));
                }
                user.record.mark("a cascade reached rows of its own transaction");
                let options = user.options();
                return user.statement(Waits::End(Vec::new()), &[], End::Commit, options);
            }
            (Waits::Alone(child), Answer::Operations(results)) => match results.get(0) {
                Ok(_) => {
                    user.end(Outcome::Committed { epoch: None });
                    (vec![child], Outcome::Committed { epoch: None })
                }
                Err(failure) => (Vec::new(), user.fail(failure, EXPECTED)),
            },
            (Waits::End(inserted), _) => (inserted, user.ended(answer, EXPECTED)),
            _ => (Vec::new(), user.ended(answer, EXPECTED)),
        };
        if matches!(outcome, Outcome::Committed { .. }) {
            self.committed.extend(inserted);
        }
        Step::Rest
    }

    fn restarted(&mut self, _: SystemRestart) {
        self.committed.clear();
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        for (relation, (table, parent, column, _)) in RELATIONS.into_iter().enumerate() {
            let keys = evidence.rows[parent].iter();
            let keys: BTreeSet<u64> =
                keys.map(|(id, row)| if column == "id" { *id } else { rows::number(&row.value) }).collect();
            let found = &evidence.rows[table];
            let is_orphan =
                |row: &rows::Row| !row.value.is_null() && !keys.contains(&rows::number(&row.value));
            if let Some(row) = found.iter().find(|(_, row)| is_orphan(row)) {
                return Err(Violation { anomaly: "orphan row", explanation: format!("{row:?} of {table}") });
            }
            let mut kept =
                self.committed.iter().filter(|child| child.0 == relation && keys.contains(&child.2));
            if let Some(lost) = kept.find(|(_, key, parent)| {
                found.get(key).is_none_or(|row| row.value != ValueRef::UInt(*parent))
            }) {
                return Err(Violation { anomaly: "lost child", explanation: format!("{lost:?} of {table}") });
            }
        }
        Ok(())
    }
}
