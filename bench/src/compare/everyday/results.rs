//! Ratios, targets and the report.

use std::fmt;

use serde::Serialize;

use crate::report::{PhaseResult, median};

use super::super::{delay::Delay, semisync, steal::STOLEN_MAX};

/// The servers, in the order of all lists here. Targets apply to the first peer.
pub const SERVERS: [&str; 3] = ["Twofold", "MariaDB", semisync::NAME];
/// Larger ratios count as this in the geometric mean, so that one bad plan of a peer does not decide it.
const RATIO_CAP: f64 = 10.0;

/// The ratios to reach against unreplicated MariaDB.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Targets {
    pub geometric_mean: f64,
    pub lowest_ratio: f64,
}

/// One measurement of one server.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Measurement {
    #[serde(flatten)]
    pub result: PhaseResult,
    /// The share of CPU time that a hypervisor stole.
    pub stolen: f64,
}

/// A statement at one number of connections.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct StatementResult {
    statement: &'static str,
    /// Twofold's throughput divided by each peer's: the median of the valid rounds. Empty after an error.
    ratios: Vec<f64>,
    /// The median over the same rounds, for each server.
    per_second: Vec<f64>,
    p50_us: Vec<f64>,
    /// Rounds without steal time. If there is none, the medians are those of all rounds.
    valid: usize,
    /// Failures, and differences between the servers' results.
    errors: Vec<String>,
    /// A measurement of each server per round.
    rounds: Vec<Vec<Measurement>>,
}

impl StatementResult {
    pub fn new(
        statement: &'static str,
        mut rounds: Vec<Vec<Measurement>>,
        errors: Vec<String>,
    ) -> StatementResult {
        for (run, round) in (1..).zip(&mut rounds) {
            round.iter_mut().for_each(|side| side.result.run = run);
        }
        let is_valid = |round: &[Measurement]| round.iter().all(|side| side.stolen <= STOLEN_MAX);
        let valid = rounds.iter().filter(|round| is_valid(round)).count();
        let medians = |first: usize, value: &dyn Fn(&[Measurement], usize) -> f64| {
            let used = || rounds.iter().filter(|round| errors.is_empty() && (valid == 0 || is_valid(round)));
            (first..SERVERS.len()).filter_map(|side| median(used().map(|round| value(round, side)))).collect()
        };
        StatementResult {
            statement,
            ratios: medians(1, &|round, side| round[0].result.per_second / round[side].result.per_second),
            per_second: medians(0, &|round, side| round[side].result.per_second),
            p50_us: medians(0, &|round, side| round[side].result.latency_us.p50),
            valid,
            errors,
            rounds,
        }
    }

    /// A line of the table, and one for each remark.
    pub fn lines(&self, targets: Targets) -> String {
        let mut text = format!("{:<20}", self.statement);
        for (side, (per_second, p50_us)) in self.per_second.iter().zip(&self.p50_us).enumerate() {
            let digits = if *per_second < 100.0 { 3 } else { 0 };
            text += &format!(" {:>10.3} {per_second:>8.digits$}", p50_us / 1000.0);
            if let Some(ratio) = side.checked_sub(1).map(|peer| self.ratios[peer]) {
                let missed = side == 1 && ratio < targets.lowest_ratio;
                text += &format!(" {ratio:>7.3}× {}", if missed { '✗' } else { ' ' });
            }
        }
        let mut text = text.trim_end().to_owned();
        if self.valid < self.rounds.len() {
            text += &format!("  {} of {} rounds void", self.rounds.len() - self.valid, self.rounds.len());
        }
        for (side, server) in SERVERS.iter().enumerate() {
            let retries: u64 = self.rounds.iter().flat_map(|round| round[side].result.retried.values()).sum();
            if retries > 0 {
                text += &format!("\n    {server}: {retries} retries");
            }
        }
        self.errors.iter().fold(text, |text, error| format!("{text}\n    FAILED: {error}"))
    }
}

/// The heading above [`StatementResult::lines`].
pub fn heading() -> String {
    let [ours, plain, replicated] = SERVERS;
    let columns = format!(" {:>10} {:>8}", "p50 ms", "per s");
    format!(
        "{:<20} {ours:>19} {plain:>28}   {replicated:>28}\n{:<20}{columns}{columns} {:>8}  {columns} {:>8}",
        "", "statement", "ratio", "ratio"
    )
}

/// All statements against one peer.
#[derive(Clone, PartialEq, Debug, Serialize)]
struct Summary {
    versus: &'static str,
    /// The number of statements with a ratio.
    compared: usize,
    geometric_mean: f64,
    worst_statement: &'static str,
    lowest_ratio: f64,
}

impl Summary {
    fn of(statements: &[StatementResult], peer: usize) -> Option<Summary> {
        let ratios: Vec<(&'static str, f64)> = statements
            .iter()
            .filter_map(|result| Some((result.statement, *result.ratios.get(peer)?)))
            .collect();
        let &(worst_statement, lowest_ratio) = ratios.iter().min_by(|a, b| a.1.total_cmp(&b.1))?;
        let logarithms: f64 = ratios.iter().map(|(_, ratio)| ratio.min(RATIO_CAP).log2()).sum();
        let geometric_mean = (logarithms / ratios.len() as f64).exp2();
        let (versus, compared) = (SERVERS[peer + 1], ratios.len());
        Some(Summary { versus, compared, geometric_mean, worst_statement, lowest_ratio })
    }
}

/// A group at one number of connections. Its `Display` output is the summary below the tables.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Report {
    group: &'static str,
    connections: usize,
    servers: [&'static str; 3],
    delay: Option<Delay>,
    targets: Targets,
    /// Whether every statement of the group was selected, succeeded and has a valid round. Targets require that.
    complete: bool,
    geometric_mean_reached: bool,
    lowest_ratio_reached: bool,
    summaries: Vec<Summary>,
    statements: Vec<StatementResult>,
}

/// The conditions of a [`Report`].
#[derive(Clone, Copy)]
pub struct Setting {
    pub group: &'static str,
    pub connections: usize,
    pub targets: Targets,
    /// The number of statements without `--only`.
    pub statements: usize,
}

impl Report {
    pub fn new(setting: Setting, delay: Option<Delay>, statements: Vec<StatementResult>) -> Report {
        let Setting { group, connections, targets, .. } = setting;
        let summaries: Vec<Summary> =
            (0..SERVERS.len() - 1).filter_map(|peer| Summary::of(&statements, peer)).collect();
        let counted = statements.iter().filter(|result| result.errors.is_empty() && result.valid > 0);
        let complete = counted.count() == setting.statements;
        let judged = summaries.first().filter(|_| complete);
        Report {
            group,
            connections,
            servers: SERVERS,
            delay,
            targets,
            complete,
            geometric_mean_reached: judged.is_some_and(|it| it.geometric_mean >= targets.geometric_mean),
            lowest_ratio_reached: judged.is_some_and(|it| it.lowest_ratio >= targets.lowest_ratio),
            summaries,
            statements,
        }
    }

    /// Whether a statement failed or returned different rows. A missed target is not a failure.
    pub fn failed(&self) -> bool {
        self.statements.iter().any(|result| !result.errors.is_empty())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, connections: {}, statements: {}",
            self.group,
            self.connections,
            self.statements.len()
        )?;
        let failed = self.statements.iter().filter(|result| !result.errors.is_empty());
        match failed.map(|result| result.statement).collect::<Vec<_>>().join(", ").as_str() {
            "" => write!(f, ", all results equal")?,
            names => write!(f, "\n  failed or returned different rows: {names}")?,
        }
        for (peer, summary) in self.summaries.iter().enumerate() {
            let target = |target: f64, reached: bool| match (peer, self.complete) {
                (0, true) => format!(" (target: {target}×) {}", if reached { '✓' } else { '✗' }),
                (0, false) => format!(" (target: {target}×)"),
                _ => String::new(),
            };
            write!(
                f,
                "\n  against {}: geometric mean {:.2}×{}; worst {} {:.3}×{}",
                summary.versus,
                summary.geometric_mean,
                target(self.targets.geometric_mean, self.geometric_mean_reached),
                summary.worst_statement,
                summary.lowest_ratio,
                target(self.targets.lowest_ratio, self.lowest_ratio_reached),
            )?;
        }
        if !self.complete {
            write!(f, "\n  targets are not judged: statements were left out, failed or have no valid round")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: Targets = Targets { geometric_mean: 1.5, lowest_ratio: 0.4 };

    fn round(speeds: [f64; 3], stolen: f64) -> Vec<Measurement> {
        let result = |per_second| PhaseResult { per_second, ..PhaseResult::default() };
        speeds.map(|speed| Measurement { result: result(speed), stolen }).to_vec()
    }

    fn statement(name: &'static str, ratio: f64) -> StatementResult {
        StatementResult::new(name, vec![round([ratio, 1.0, 0.5], 0.0)], Vec::new())
    }

    fn report(expected: usize, statements: Vec<StatementResult>) -> Report {
        let setting = Setting { group: "everyday", connections: 32, targets: TARGETS, statements: expected };
        Report::new(setting, None, statements)
    }

    #[test]
    fn a_ratio_is_the_median_of_the_valid_rounds() {
        let valid = [[2.0, 1.0, 1.0], [9.0, 3.0, 1.0], [8.0, 1.0, 2.0]].map(|speeds| round(speeds, 0.0));
        let void = round([1.0, 10.0, 10.0], 0.2);
        let result =
            StatementResult::new("a", [&valid[..], std::slice::from_ref(&void)].concat(), Vec::new());
        assert_eq!(
            (result.valid, result.ratios, result.per_second),
            (3, vec![3.0, 4.0], vec![8.0, 1.0, 1.0])
        );
        let result = StatementResult::new("a", vec![void], Vec::new());
        assert_eq!((result.valid, &result.ratios), (0, &vec![0.1, 0.1]));
        assert!(result.lines(TARGETS).contains("0.100× ✗") && !report(1, vec![result]).complete);
    }

    #[test]
    fn ratios_are_capped_at_ten_in_the_geometric_mean() {
        let report = report(2, vec![statement("fast", 1000.0), statement("slow", 0.1)]);
        let [plain, replicated] = &report.summaries[..] else { panic!("expected two peers") };
        assert!((plain.geometric_mean - 1.0).abs() < 1e-9);
        assert!((replicated.geometric_mean - 2f64.sqrt()).abs() < 1e-9);
        assert_eq!((plain.worst_statement, plain.lowest_ratio), ("slow", 0.1));
        assert!(report.complete && !report.geometric_mean_reached && !report.lowest_ratio_reached);
    }

    #[test]
    fn targets_need_every_statement() {
        let both = report(2, vec![statement("a", 8.0), statement("b", 0.4)]);
        assert!(both.geometric_mean_reached && both.lowest_ratio_reached && !both.failed());
        let selected = report(2, vec![statement("a", 8.0)]);
        assert!(!selected.geometric_mean_reached && !selected.failed());
        let wrong =
            StatementResult::new("b", vec![round([9.0, 1.0, 1.0], 0.0)], vec!["row 1 differs".into()]);
        let failed = report(2, vec![statement("a", 8.0), wrong]);
        assert!(failed.failed() && !failed.geometric_mean_reached && !failed.lowest_ratio_reached);
        assert_eq!(failed.summaries[0].compared, 1);
        assert!(failed.to_string().contains("different rows: b"));
    }
}
