//! Writes, deletes and reads the rows of a table with the columns `id` and `value`. Every read, and the final table, must show each
//! row's last acknowledged write.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use twofold_proto::{Durability, ids::Epoch};

use super::{
    Outcome,
    session::{Problem, Session},
};
use crate::history::SystemRestart;

/// The rows that are in use at a time.
const ROWS: usize = 24;
const LOST: &str = "acknowledged row lost";

/// What a row may hold. `None` stands for a missing row.
#[derive(Debug, Default)]
struct Row {
    /// Its values since the last durable one, which comes first.
    history: Vec<Option<i64>>,
    /// Whether a script uses it, or the outcome of a write is unknown. Nobody else then uses the row.
    is_taken: bool,
    /// Whether a system restart may have left any value of the history, instead of the last.
    is_uncertain: bool,
}

impl Row {
    fn allows(&self, value: Option<i64>) -> bool {
        let latest = if self.is_uncertain { usize::MAX } else { 1 + usize::from(self.is_taken) };
        self.history.iter().rev().take(latest).any(|known| *known == value)
    }

    /// Frees a row that its script has not changed.
    fn release(&mut self) {
        self.history.pop();
        self.is_taken = false;
    }
}

/// The rows that scripts have used, by ID.
#[derive(Default)]
pub struct Writes(RefCell<BTreeMap<i64, Row>>);

impl Writes {
    /// Takes a free row, which may be a new one.
    fn take_row(&self, session: &mut Session) -> i64 {
        let mut rows = self.0.borrow_mut();
        let free: Vec<i64> = rows.iter().filter(|(_, row)| !row.is_taken).map(|(id, _)| *id).collect();
        let id = if free.len() < ROWS { session.fresh() as i64 } else { *session.random.pick(&free) };
        let row = rows.entry(id).or_insert_with(|| Row { history: vec![None], ..Row::default() });
        // The last value is repeated until the script replaces it.
        row.history.extend(row.history.last().copied());
        row.is_taken = true;
        id
    }

    fn change<T>(&self, id: i64, change: impl FnOnce(&mut Row) -> T) -> T {
        change(self.0.borrow_mut().get_mut(&id).expect("it is taken"))
    }

    /// Reads, writes or deletes one row.
    pub async fn access(&self, table: &str, session: &mut Session) -> Outcome {
        let id = self.take_row(session);
        match session.random.below(8) {
            0 => self.write(table, id, None, session).await,
            1..5 => self.write(table, id, Some(session.fresh() as i64), session).await,
            _ => self.read(table, id, session).await,
        }
    }

    async fn read(&self, table: &str, id: i64, session: &mut Session) -> Outcome {
        let found = session.run(&format!("SELECT value FROM {table} WHERE id = {id}")).await;
        self.change(id, |row| {
            row.release();
            match found?.first().map(|found| found[0]) {
                found if row.allows(found) => Ok(()),
                found => Err(Problem::wrong(LOST, format!("row {id} was read as {found:?}: {row:?}"))),
            }
        })
    }

    async fn write(&self, table: &str, id: i64, value: Option<i64>, session: &mut Session) -> Outcome {
        let text = match value {
            None => format!("DELETE FROM {table} WHERE id = {id}"),
            Some(value) if session.random.one_in(2) => {
                format!("REPLACE INTO {table} (id, value) VALUES ({id}, {value})")
            }
            Some(value) => {
                format!(
                    "INSERT INTO {table} (id, value) VALUES ({id}, {value}) ON DUPLICATE KEY UPDATE value = {value}"
                )
            }
        };
        // A delete that finds no row waits for no disk.
        let is_durable = value.is_some() && session.random.one_in(30);
        let retires = is_durable && self.0.borrow().len() < 2 * ROWS;
        self.change(id, |row| *row.history.last_mut().expect("it has a value") = value);
        session.runner.session.durability =
            Some(if is_durable { Durability::Disk } else { Durability::Memory });
        let result = match session.random.one_in(4) {
            true => in_transaction(&text, session).await,
            false => session.run(&text).await.map(drop),
        };
        session.runner.session.durability = Some(Durability::Memory);
        self.change(id, |row| match &result {
            _ if !session.is_current() => {}
            Ok(()) => {
                if is_durable {
                    row.history = vec![value];
                }
                // The first durable rows are never written again, so no system restart may lose them.
                (row.is_taken, row.is_uncertain) = (retires, row.is_uncertain && value.is_none());
            }
            Err(problem) if problem.is_in_doubt() => {}
            Err(_) => row.release(),
        });
        result
    }

    pub fn restarted(&self, restart: SystemRestart) {
        for row in self.0.borrow_mut().values_mut() {
            row.is_uncertain = true;
            if restart.cut == Epoch::default() {
                row.history.insert(0, None);
            }
        }
    }

    /// Checks all rows of a table that nobody writes.
    pub async fn check(&self, table: &str, session: &mut Session) -> Outcome {
        let found = session.run(&format!("SELECT id, value FROM {table}")).await?;
        let (found, rows) =
            (found.iter().map(|row| (row[0], row[1])).collect::<BTreeMap<_, _>>(), self.0.borrow());
        for id in found.keys().chain(rows.keys()).collect::<BTreeSet<_>>() {
            let (value, row) = (found.get(id).copied(), rows.get(id));
            if !row.is_some_and(|row| row.allows(value)) {
                return Err(Problem::wrong(LOST, format!("row {id} ends as {value:?}: {row:?}")));
            }
        }
        Ok(())
    }
}

async fn in_transaction(text: &str, session: &mut Session) -> Outcome {
    session.begin_any().await?;
    session.run(text).await?;
    session.pause(5).await;
    session.commit().await
}
