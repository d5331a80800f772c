//! The `everyday` and `bulk` groups: the statements of a web application on Twofold, on MariaDB, and on MariaDB with
//! a semi-synchronous replica.
//!
//! | module | purpose |
//! |---|---|
//! | `data` | tables and rows |
//! | `statements`, `literals` | statement templates and their values |
//! | `bulk` | UPDATE and DELETE of a million rows |
//! | `driver` | connections and timing |
//! | `results` | ratios, targets and the report |
//! | `sample` | a fixed number of executions, for instruction counts |

mod bulk;
mod data;
mod driver;
mod literals;
mod results;
mod sample;
mod statements;

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use clap::Args;

use crate::{
    Failure,
    cpu::Processes,
    queries::{self, Login, Server},
};

use super::{
    Arguments,
    cluster::{self, local},
    delay::Delay,
    semisync,
    servers::Competitor,
    steal::{STOLEN_MAX, Ticks},
    works::Part,
};

use data::{DATABASE, Size, TABLES};
use driver::{Digests, Load, Pool};
use literals::Literals;
pub use results::Report;
use results::{Measurement, SERVERS, Setting, StatementResult, Targets};
pub use sample::Sample;
use statements::{STATEMENTS, Statement};

const DEFAULT_POSTS: u64 = 200_000;
/// The numbers of connections, and the target for the geometric mean at each.
const LEVELS: [(usize, f64); 2] = [(1, 1.0), (32, 1.5)];
const TARGET_LOWEST_RATIO: f64 = 0.4;
/// A measurement lasts this fraction of `--measure`, because a round has about 300 of them.
const MEASURE_DIVISOR: u32 = 10;
/// Executions of each statement whose rows are compared before anything is timed.
const CHECKS: u64 = 3;
/// Executions per second of a measurement for which rows are supplied. A faster server finishes early.
const SUPPLY_RATE: f64 = 2500.0;
/// A rate that no server reaches, in executions per second.
const MAX_RATE: f64 = 1e6;

/// The sizes of the data.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// Number of posts for everyday; there are a tenth as many users and jobs [default: 200000]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1000..=10_000_000))]
    posts: Option<u64>,

    /// Number of rows that bulk updates and deletes [default: 1000000]
    #[arg(long, value_name = "ROWS", value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    bulk_rows: Option<u64>,
}

/// The statements to run.
pub struct Selection {
    everyday: Vec<&'static Statement>,
    bulk: Vec<&'static Statement>,
}

impl Selection {
    /// The statements of the named groups that match `--only`. Refuses options that would have no effect.
    pub fn new(arguments: &Arguments) -> Result<Selection, Failure> {
        let Arguments { parts, only, everyday: options, .. } = arguments;
        if options.posts.is_some() && !parts.contains(&Part::Everyday) {
            return Err("--posts requires the `everyday` group".into());
        }
        if options.bulk_rows.is_some() && !parts.contains(&Part::Bulk) {
            return Err("--bulk-rows requires the `bulk` group".into());
        }
        let select = |part, statements: &'static [Statement]| -> Vec<_> {
            let matches = |name: &str| name.contains(only) || semisync::NAME.contains(only);
            statements.iter().filter(|statement| parts.contains(&part) && matches(statement.name)).collect()
        };
        let selection = Selection {
            everyday: select(Part::Everyday, STATEMENTS),
            bulk: select(Part::Bulk, bulk::STATEMENTS),
        };
        if parts.iter().all(|part| matches!(part, Part::Everyday | Part::Bulk)) {
            if selection.is_empty() {
                return Err(format!("--only: no statement name contains '{only}'").into());
            }
            if arguments.rows != super::DEFAULT_ROWS {
                return Err("--rows does not apply to everyday and bulk; use --posts or --bulk-rows".into());
            }
        }
        let timing = (arguments.measure, arguments.attempts, arguments.threads);
        if *parts == [Part::Bulk] && timing != (super::DEFAULT_MEASURE, super::DEFAULT_ATTEMPTS, 1) {
            return Err("--measure, --attempts and --threads do not apply to bulk".into());
        }
        if arguments.threads == 0 && !selection.is_empty() {
            return Err("--threads must be at least 1".into());
        }
        Ok(selection)
    }

    pub fn is_empty(&self) -> bool {
        self.everyday.is_empty() && self.bulk.is_empty()
    }
}

/// Starts the peers, loads all servers and measures the statements. Replaces the database `everyday`.
pub fn compare(
    arguments: &Arguments,
    selection: &Selection,
    delay: Option<Delay>,
) -> Result<Vec<Report>, Failure> {
    let cannot = |error| format!("cannot create a directory for MariaDB: {error}");
    let dirs = [tempfile::tempdir().map_err(cannot)?, tempfile::tempdir().map_err(cannot)?];
    let timeout = Duration::from_secs(queries::TIMEOUT_SECONDS);
    let login = Login { user: "root".into(), password: None, timeout };
    let twofold = find_twofold(arguments, &login)?;
    let durability = super::cluster::config(arguments)?.durability;
    let plain = [Competitor::mariadb(3406 + arguments.offset, dirs[0].path(), durability)?];
    let replicated = semisync::start(arguments.offset, dirs[1].path(), durability)?;
    plain.iter().chain(&replicated).for_each(|process| println!("{}", process.told));
    let servers = [twofold, find_peer(&plain, &login)?, find_peer(&replicated, &login)?];

    let pools = servers.iter().map(|server| Pool::new(server, arguments.threads));
    let pools = pools.collect::<Result<_, _>>()?;
    let size = Size { posts: arguments.everyday.posts.unwrap_or(DEFAULT_POSTS) };
    let replica = semisync::Monitor::new(&replicated)?;
    let mut bench = Bench { arguments, servers: &servers, pools, replica, size, next_number: 0 };
    for server in &servers {
        data::execute(server, None, &format!("DROP DATABASE IF EXISTS {DATABASE}"))?;
        data::execute(server, None, &format!("CREATE DATABASE {DATABASE}"))?;
    }
    let mut reports = Vec::new();
    if !selection.everyday.is_empty() {
        let levels = bench.everyday(&selection.everyday)?;
        reports.extend(levels.into_iter().map(|(setting, results)| Report::new(setting, delay, results)));
    }
    if !selection.bulk.is_empty() {
        let results =
            bench.bulk(&selection.bulk, arguments.everyday.bulk_rows.unwrap_or(bulk::DEFAULT_ROWS))?;
        reports.push(Report::new(bulk::SETTING, delay, results));
    }
    Ok(reports)
}

fn find_twofold(arguments: &Arguments, login: &Login) -> Result<Server, Failure> {
    let config = cluster::config(arguments)?;
    let sql = local(config.api_nodes.first().ok_or("the cluster has no API node")?.sql_port);
    let mut server = Server::find(&sql, login)?;
    server.processes =
        Processes::find(&[], config.data_nodes.iter().map(|node| &node.address).chain([&sql]))?;
    let data_node = config.data_nodes.first().ok_or("the cluster has no data node")?.address.to_string();
    let has_unix_sockets = cluster::is_on_unix_socket(&data_node)?;
    let transport = if has_unix_sockets { "Unix sockets" } else { "TCP" };
    println!("{}; data nodes are reached through {transport}", server.version);
    Ok(server)
}

/// Clients connect to the first process.
fn find_peer(processes: &[Competitor], login: &Login) -> Result<Server, Failure> {
    let mut server = Server::find(&local(processes[0].port()), login)?;
    let pids: Vec<u32> = processes.iter().map(Competitor::pid).collect();
    server.processes = Processes::find(&pids, [].into_iter())?;
    Ok(server)
}

/// The first execution in which two servers returned different replies.
fn first_mismatch(ours: &Digests, theirs: &Digests) -> Option<u64> {
    let differs = |(number, digest): &(&u64, &u64)| theirs.get(number).is_some_and(|other| other != *digest);
    ours.iter().find(differs).map(|(number, _)| *number)
}

struct Bench<'a> {
    arguments: &'a Arguments,
    /// In the order of [`SERVERS`], like `pools`.
    servers: &'a [Server],
    pools: Vec<Pool<'a>>,
    replica: semisync::Monitor,
    size: Size,
    /// No execution number is used twice, so literals do not repeat between rounds.
    next_number: u64,
}

impl Bench<'_> {
    fn everyday(
        &mut self,
        statements: &[&'static Statement],
    ) -> Result<Vec<(Setting, Vec<StatementResult>)>, Failure> {
        for (server, name) in self.servers.iter().zip(SERVERS) {
            let start = Instant::now();
            TABLES.iter().try_for_each(|table| table.load(server, self.size))?;
            let (posts, users, seconds) = (self.size.posts, self.size.users(), start.elapsed().as_secs_f64());
            println!("{name}: loaded {posts} posts of {users} users in {seconds:.1} s");
        }
        let start = Instant::now();
        let checks: Vec<_> = statements.iter().map(|statement| self.check(statement)).collect();
        println!(
            "compared the results of {} statements in {:.1} s",
            checks.len(),
            start.elapsed().as_secs_f64()
        );
        self.rest()?;

        let runs_at = |statement: &Statement, connections| connections == 1 || !statement.is_exclusive;
        let mut levels = LEVELS.map(|(connections, geometric_mean)| {
            let targets = Targets { geometric_mean, lowest_ratio: TARGET_LOWEST_RATIO };
            let statements = STATEMENTS.iter().filter(|statement| runs_at(statement, connections)).count();
            (Setting { group: "everyday", connections, targets, statements }, Vec::new())
        });
        for (kind, are_reads) in [("reads", true), ("writes", false)] {
            for (Setting { connections, targets, .. }, results) in &mut levels {
                let due = statements.iter().zip(&checks).filter(|(statement, _)| {
                    statement.writes.is_empty() == are_reads && runs_at(statement, *connections)
                });
                for (index, (statement, check)) in due.enumerate() {
                    if index == 0 {
                        let (rounds, heading) = (self.arguments.rounds, results::heading());
                        println!(
                            "\n{kind}, connections: {connections}, median of {rounds} rounds\n{heading}"
                        );
                    }
                    let result = match check.clone().and_then(|()| self.rounds(statement, *connections)) {
                        Ok(rounds) => StatementResult::new(statement.name, rounds, Vec::new()),
                        Err(error) => StatementResult::new(statement.name, Vec::new(), vec![error]),
                    };
                    println!("{}", result.lines(*targets));
                    results.push(result);
                }
            }
        }
        Ok(levels.into_iter().filter(|(_, results)| !results.is_empty()).collect())
    }

    fn take_numbers(&mut self, count: u64) -> Range<u64> {
        self.next_number += count;
        self.next_number - count..self.next_number
    }

    /// Compares the replies of a few executions, and then the contents of the tables that they wrote.
    fn check(&mut self, statement: &Statement) -> Result<(), String> {
        let numbers = self.take_numbers(if statement.is_exclusive { 1 } else { CHECKS });
        let mut compare = || {
            (0..SERVERS.len()).try_for_each(|side| self.supply(side, statement, numbers.clone()))?;
            numbers
                .clone()
                .try_for_each(|number| self.compare(&driver::steps(statement, self.size, number)))?;
            let literals = Literals::new(self.size, 0);
            statement.writes.iter().try_for_each(|table| self.compare(&[literals.fill(&table.checksum())]))
        };
        let compared = compare();
        compared.and((0..SERVERS.len()).try_for_each(|side| self.clean_up(side, statement)))
    }

    /// Runs the steps on every server, even if one fails, and compares the peers' replies with Twofold's.
    fn compare(&mut self, steps: &[String]) -> Result<(), String> {
        let replies: Vec<_> = (0..SERVERS.len()).map(|side| self.execute(side, steps)).collect();
        let replies = replies.into_iter().collect::<Result<Vec<_>, _>>()?;
        for (peer, theirs) in SERVERS.into_iter().zip(&replies).skip(1) {
            for ((step, ours), theirs) in steps.iter().zip(&replies[0]).zip(theirs) {
                if let Some(difference) = ours.difference(theirs, [SERVERS[0], peer]) {
                    return Err(format!("{step}: {difference}"));
                }
            }
        }
        Ok(())
    }

    fn execute(&mut self, side: usize, steps: &[String]) -> Result<Vec<driver::Reply>, String> {
        self.pools[side].execute(steps).map_err(|error| format!("{}: {error}", SERVERS[side]))
    }

    fn supply(&mut self, side: usize, statement: &Statement, numbers: Range<u64>) -> Result<(), String> {
        self.pools[side]
            .supply(statement, self.size, numbers)
            .map_err(|error| format!("{}: {error}", SERVERS[side]))
    }

    fn clean_up(&mut self, side: usize, statement: &Statement) -> Result<(), String> {
        self.pools[side].clean_up(statement, self.size).map_err(|error| format!("{}: {error}", SERVERS[side]))
    }

    /// Waits until the servers have finished their background work.
    fn rest(&mut self) -> Result<(), String> {
        self.replica.catch_up()?;
        self.servers.iter().for_each(|server| server.processes.rest());
        Ok(())
    }

    fn rounds(
        &mut self,
        statement: &'static Statement,
        connections: usize,
    ) -> Result<Vec<Vec<Measurement>>, String> {
        let Arguments { attempts, rounds, .. } = *self.arguments;
        let round = |_| {
            for _ in 1..attempts {
                let round = self.round(statement, connections)?;
                if round.iter().all(|side| side.stolen <= STOLEN_MAX) {
                    return Ok(round);
                }
            }
            self.round(statement, connections)
        };
        (0..rounds).map(round).collect()
    }

    /// Measures each server once, with the same literals.
    fn round(
        &mut self,
        statement: &'static Statement,
        connections: usize,
    ) -> Result<Vec<Measurement>, String> {
        let (size, duration) =
            (self.size, Duration::from_secs(self.arguments.measure.into()) / MEASURE_DIVISOR);
        let rate = if statement.supply.is_some() { SUPPLY_RATE } else { MAX_RATE };
        let numbers = self.take_numbers((rate * duration.as_secs_f64()) as u64);
        let (mut round, mut digests) = (Vec::new(), Vec::new());
        for side in 0..SERVERS.len() {
            let load = Load { statement, size, numbers: numbers.clone(), connections, duration };
            let measured = self.supply(side, statement, numbers.clone()).and_then(|()| {
                if statement.supply.is_some() {
                    self.replica.catch_up()?;
                }
                self.measure(side, load)
            });
            let cleaned = self.clean_up(side, statement);
            let (measurement, digest) = measured?;
            cleaned?;
            round.push(measurement);
            digests.push(digest);
        }
        if !statement.writes.is_empty() {
            // Otherwise the replica would take CPU time from the next measurement.
            self.replica.catch_up()?;
        } else if let Some(number) =
            digests[1..].iter().find_map(|theirs| first_mismatch(&digests[0], theirs))
        {
            let steps = driver::steps(statement, size, number);
            self.compare(&steps)?;
            return Err(format!("{}: the rows differed under load, but not when repeated", steps.join("; ")));
        }
        Ok(round)
    }

    fn measure(&mut self, side: usize, load: Load) -> Result<(Measurement, Digests), String> {
        let before = Ticks::now();
        let (result, digests) =
            self.pools[side].measure(load).map_err(|error| format!("{}: {error}", SERVERS[side]))?;
        Ok((Measurement { result, stolen: Ticks::now().stolen_since(before) }, digests))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn select(words: &str) -> Result<[usize; 2], String> {
        let command = Command::try_parse_from(["compare"].into_iter().chain(words.split(' '))).unwrap();
        let selection = Selection::new(&command.arguments).map_err(|failure| failure.0)?;
        Ok([selection.everyday.len(), selection.bulk.len()])
    }

    #[test]
    fn groups_and_only_select_the_statements() {
        assert_eq!(select("everyday"), Ok([STATEMENTS.len(), 0]));
        assert_eq!(select("bulk --only MariaDB"), Ok([0, 2]));
        assert_eq!(select("everyday bulk --only keyset"), Ok([2, 0]));
        assert_eq!(select("sql everyday --only oltp"), Ok([0, 0]));
    }

    #[test]
    fn options_without_effect_are_refused() {
        for words in [
            "sql --posts 1000",
            "everyday --bulk-rows 9",
            "bulk --rows 9",
            "bulk --measure 9",
            "everyday --only oltp",
        ] {
            let option = words.split(' ').nth(1).unwrap();
            assert!(select(words).unwrap_err().starts_with(option), "{words}");
        }
    }

    #[test]
    fn only_executions_on_both_servers_are_compared() {
        let ours = Digests::from([(1, 10), (2, 20), (3, 30)]);
        assert_eq!(first_mismatch(&ours, &Digests::from([(1, 10), (4, 0)])), None);
        assert_eq!(first_mismatch(&ours, &Digests::from([(1, 10), (3, 31)])), Some(3));
    }
}
