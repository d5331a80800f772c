//! The `bulk` group: one UPDATE and one DELETE of every row of a large table.

use std::time::Duration;

use crate::Failure;

use super::{
    Bench,
    data::{self, DATABASE, Size, Table},
    driver::Load,
    results::{self, Measurement, Setting, StatementResult, Targets},
    statements::{Statement, write},
};

pub const DEFAULT_ROWS: u64 = 1_000_000;

const EVENTS: Table = Table {
    name: "events",
    definition: "id BIGINT NOT NULL PRIMARY KEY, user_id BIGINT NOT NULL, kind VARCHAR(16) NOT NULL, \
        hits INT NOT NULL, created_at DATETIME NOT NULL, KEY events_user (user_id)",
    columns: "id, user_id, kind, hits, created_at",
    rows: |size| {
        let row = |id| format!("({id},{},'visit',{},'{}')", id * 7919 % 20_000, id % 7, data::datetime(id));
        Box::new((1..=size.posts).map(row))
    },
};

/// The DELETE has a condition, which all rows meet, so that no server can treat it as TRUNCATE.
pub const STATEMENTS: &[Statement] = &[
    write("bulk_update", &[&EVENTS], &["UPDATE `events` SET `hits` = `hits` + 1"]),
    write("bulk_delete", &[&EVENTS], &["DELETE FROM `events` WHERE `kind` = 'visit'"]),
];

pub const SETTING: Setting = Setting {
    group: "bulk",
    connections: 1,
    targets: Targets { geometric_mean: 1.0, lowest_ratio: 1.0 },
    statements: STATEMENTS.len(),
};

impl Bench<'_> {
    /// Each round loads the table again on all servers, and then runs each statement once on each.
    pub(super) fn bulk(
        &mut self,
        statements: &[&'static Statement],
        rows: u64,
    ) -> Result<Vec<StatementResult>, Failure> {
        let size = Size { posts: rows };
        let mut results = vec![(Vec::new(), Vec::new()); statements.len()];
        for round in 1..=self.arguments.rounds {
            println!("bulk, round {round}: loading {rows} rows");
            for server in self.servers {
                data::execute(server, Some(DATABASE), "DROP TABLE IF EXISTS events")?;
                EVENTS.load(server, size)?;
            }
            for (statement, (rounds, errors)) in statements.iter().zip(&mut results) {
                match self.bulk_round(statement, size) {
                    Ok(round) => rounds.push(round),
                    Err(error) => errors.push(error),
                }
            }
        }
        println!("\nbulk: {rows} rows, median of {} rounds\n{}", self.arguments.rounds, results::heading());
        let results = statements.iter().zip(results);
        let results =
            results.map(|(statement, (rounds, errors))| StatementResult::new(statement.name, rounds, errors));
        Ok(results.inspect(|result| println!("{}", result.lines(SETTING.targets))).collect())
    }

    fn bulk_round(&mut self, statement: &'static Statement, size: Size) -> Result<Vec<Measurement>, String> {
        let (mut round, mut digests) = (Vec::new(), Vec::new());
        for side in 0..self.servers.len() {
            self.rest()?;
            let load = Load { statement, size, numbers: 0..1, connections: 1, duration: Duration::ZERO };
            let (measurement, digest) = self.measure(side, load)?;
            round.push(measurement);
            digests.push(digest);
        }
        if digests.iter().any(|digest| *digest != digests[0]) {
            return Err("the servers report different numbers of affected rows".into());
        }
        self.compare(&[EVENTS.checksum()])?;
        Ok(round)
    }
}
