//! How a comparison went: ratios of rounds, which rounds count, and the table at the end.

use serde::Serialize;

use crate::report::{PhaseResult, median};

use super::{
    steal::STOLEN_MAX,
    works::{Quantity, Work},
};

/// A round in which the other server falls below its reference by more than that does not count: the machine was busy,
/// or it was not run as it can be.
const VOID_BELOW: f64 = 0.7;

/// The same work, one after the other.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Round {
    /// Twofold's.
    pub ours: PhaseResult,
    /// The other's.
    pub theirs: PhaseResult,
    /// The larger share of CPU time that a hypervisor stole during the two measurements.
    pub stolen: f64,
}

impl Round {
    /// Pairs two results, each with its stolen share.
    pub fn new(ours: (PhaseResult, f64), theirs: (PhaseResult, f64)) -> Round {
        Round { ours: ours.0, theirs: theirs.0, stolen: ours.1.max(theirs.1) }
    }
}

/// All rounds of a work.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Outcome {
    /// What was done.
    pub work: &'static str,
    /// With whom it was compared.
    pub versus: &'static str,
    /// What the ratio has to reach, if anything.
    pub target: Option<f64>,
    /// Ours by theirs: median, least and most of the rounds that count; of all, if none does.
    pub ratio: [f64; 3],
    /// Ours and theirs: operations a second or minute, or microseconds.
    pub medians: [f64; 2],
    /// CPU time of an operation in microseconds, servers and client: ours and theirs.
    pub cpu_us: [[f64; 2]; 2],
    /// Rounds that count.
    pub valid: usize,
    /// What else is wrong.
    pub remarks: Vec<String>,
    /// How much of the target is reached, by speed or by CPU time, whichever is less: 1 is all.
    pub share: Option<f64>,
    /// Whether the target is reached: no operation has failed either.
    pub reached: bool,
    /// All rounds.
    pub rounds: Vec<Round>,
    /// One more round, in which each side was offered half of its median throughput.
    pub half_load: Option<Round>,
}

fn quantity(work: &Work, result: &PhaseResult) -> f64 {
    match work.quantity {
        Quantity::PerSecond => result.per_second,
        Quantity::PerMinute => result.per_second * 60.0,
        Quantity::Median => result.latency_us.p50,
        Quantity::ServerCpu => result.cpu_us_per_operation.servers.unwrap_or_default(),
    }
}

/// Whether the machine had its cores, and the other server was as fast as it is known to be.
fn counts(work: &Work, round: &Round) -> bool {
    if round.stolen > STOLEN_MAX {
        return false;
    }
    let (theirs, Some(reference)) = (quantity(work, &round.theirs), work.reference) else { return true };
    match work.quantity {
        Quantity::Median | Quantity::ServerCpu => theirs <= reference / VOID_BELOW,
        Quantity::PerSecond | Quantity::PerMinute => theirs >= reference * VOID_BELOW,
    }
}

fn cpu(results: &[&PhaseResult]) -> [f64; 2] {
    let of = |value: &dyn Fn(&PhaseResult) -> f64| {
        median(results.iter().map(|result| value(result))).unwrap_or_default()
    };
    [
        of(&|result| result.cpu_us_per_operation.servers.unwrap_or_default()),
        of(&|result| result.cpu_us_per_operation.client),
    ]
}

impl Outcome {
    /// Of these rounds.
    ///
    /// # Panics
    /// Panics if there was none.
    pub fn new(work: &Work, rounds: Vec<Round>) -> Outcome {
        let valid: Vec<&Round> = rounds.iter().filter(|round| counts(work, round)).collect();
        let used: Vec<&Round> = if valid.is_empty() { rounds.iter().collect() } else { valid.clone() };
        let ratios: Vec<f64> = used
            .iter()
            .map(|round| quantity(work, &round.ours) / quantity(work, &round.theirs).max(1e-9))
            .collect();
        let middle = median(ratios.iter().copied()).expect("there was a round");
        let least = ratios.iter().copied().fold(f64::INFINITY, f64::min);
        let most = ratios.iter().copied().fold(0.0, f64::max);
        let ours: Vec<&PhaseResult> = used.iter().map(|round| &round.ours).collect();
        let theirs: Vec<&PhaseResult> = used.iter().map(|round| &round.theirs).collect();
        let of = |results: &[&PhaseResult]| {
            median(results.iter().map(|result| quantity(work, result))).unwrap_or_default()
        };
        let cpu_us = [cpu(&ours), cpu(&theirs)];
        let mut remarks = Vec::new();
        let in_all = cpu_us[0].iter().sum::<f64>();
        if let Some(most) = work.cpu_most {
            remarks.push(format!("total CPU time {in_all:.2} µs (limit: {most} µs)"));
        }
        let slow = rounds.iter().filter(|round| round.stolen <= STOLEN_MAX && !counts(work, round)).count();
        if let Some(reference) = work.reference.filter(|_| slow > 0) {
            remarks.push(format!(
                "rounds in which the other server fell short of its reference of {reference:.0}: {slow}"
            ));
        }
        // A busy machine excuses slowness but not failures, so void rounds are included.
        let sides = rounds.iter().flat_map(|round| [("Twofold", &round.ours), (work.versus, &round.theirs)]);
        let failed = sides.clone().any(|(_, result)| !result.failed.is_empty());
        for (side, result) in sides {
            for (why, count) in &result.failed {
                remarks.push(format!("{side}: {count} operations failed: {why}"));
            }
        }
        let share = work.target.map(|target| {
            let speed = match work.quantity {
                Quantity::Median | Quantity::ServerCpu => target / middle,
                Quantity::PerSecond | Quantity::PerMinute => middle / target,
            };
            work.cpu_most.map_or(speed, |most| speed.min(most / in_all))
        });
        Outcome {
            work: work.name,
            versus: work.versus,
            target: work.target,
            ratio: [middle, least, most],
            medians: [of(&ours), of(&theirs)],
            cpu_us,
            valid: valid.len(),
            remarks,
            share,
            reached: share.is_some_and(|share| share >= 1.0) && !failed && !valid.is_empty(),
            rounds,
            half_load: None,
        }
    }

    fn verdict(&self) -> String {
        let verdict = match self.share {
            _ if self.valid == 0 => return "VOID".into(),
            None => "–".into(),
            Some(_) if self.reached => "✓ reached".into(),
            Some(share) if share >= 1.0 => "✗ operations failed".into(),
            Some(share) => {
                let mark = if share < 0.5 { "✗✗" } else { "✗" };
                format!("{mark} missed by {:.0} %", (1.0 - share) * 100.0)
            }
        };
        match (self.rounds.len() - self.valid, self.rounds.len()) {
            (0, _) => verdict,
            (void, all) => format!("{verdict}; {void} of {all} rounds void"),
        }
    }

    /// A line of the table, and one for each remark.
    pub fn lines(&self, work: &Work) -> Vec<String> {
        let (sign, digits) = match work.quantity {
            Quantity::Median | Quantity::ServerCpu => ('≤', 1),
            Quantity::PerSecond | Quantity::PerMinute => ('≥', 0),
        };
        let [[our_servers, our_client], [their_servers, their_client]] = self.cpu_us;
        let [middle, least, most] = self.ratio;
        let target = match self.target {
            Some(target) => format!("{sign} {target} × {}", self.versus),
            None => format!("– ({})", self.versus),
        };
        let line = format!(
            "{:<27} {target:<38} {:>6} {:>15} {:>11} {:>11}  {:>17} {:>17}  {}",
            self.work,
            format!("{middle:.2}"),
            format!("({least:.2}–{most:.2})"),
            format!("{:.digits$}", self.medians[0]),
            format!("{:.digits$}", self.medians[1]),
            format!("{our_servers:.2} + {our_client:.2}"),
            format!("{their_servers:.2} + {their_client:.2}"),
            self.verdict()
        );
        let tails = self.half_load.iter().map(|Round { ours, theirs, stolen }| {
            let [ours, theirs] = [ours, theirs]
                .map(|side| format!("{:.0} / {:.0} µs", side.latency_us.p99, side.latency_us.p999));
            let void = if *stolen > STOLEN_MAX { " (void)" } else { "" };
            format!("p99 / p99.9 at half load: Twofold {ours}, other {theirs}{void}")
        });
        let remarks = tails.chain(self.remarks.iter().cloned());
        std::iter::once(line).chain(remarks.map(|remark| format!("    {remark}"))).collect()
    }
}

/// The heading of the table.
pub fn heading() -> String {
    format!(
        "{:<27} {:<38} {:>6} {:>15} {:>11} {:>11}  {:>17} {:>17}  {}",
        "workload", "target", "ratio", "(min–max)", "Twofold", "other", "CPU Twofold", "CPU other", "verdict"
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{compare::works::WORKS, cpu::Usage, measure::Tally, report::LatencyResult};

    fn result(per_second: f64, p50: f64, cpu: f64) -> PhaseResult {
        let usage = Usage { own: 0.0, servers: BTreeMap::new() };
        let mut result = PhaseResult::new("get", 1, 1.0, Tally::default(), &usage);
        result.per_second = per_second;
        result.latency_us = LatencyResult { p50, ..LatencyResult::default() };
        result.cpu_us_per_operation.servers = Some(cpu);
        result
    }

    fn round(ours: f64, theirs: f64) -> Round {
        Round { ours: result(ours, ours, 0.5), theirs: result(theirs, theirs, 0.5), stolen: 0.0 }
    }

    fn work(quantity: Quantity, target: f64, reference: f64) -> Work {
        let (target, reference) = (Some(target), Some(reference));
        Work { quantity, target, reference, cpu_most: None, versus: "other", ..WORKS[0] }
    }

    #[test]
    fn rounds_on_a_busy_machine_do_not_count() {
        let work = work(Quantity::PerSecond, 2.0, 100.0);
        let outcome = Outcome::new(&work, vec![round(210.0, 100.0), round(60.0, 69.0), round(140.0, 70.0)]);
        assert_eq!((outcome.valid, outcome.ratio, outcome.reached), (2, [2.05, 2.0, 2.1], true));
        assert_eq!(outcome.verdict(), "✓ reached; 1 of 3 rounds void");
        let void = Outcome::new(&work, vec![round(210.0, 60.0)]);
        assert_eq!((void.valid, void.ratio[0], void.reached), (0, 3.5, false));
        assert_eq!(void.verdict(), "VOID");
        assert_eq!(void.remarks, ["rounds in which the other server fell short of its reference of 100: 1"]);
        let unbounded = Work { reference: None, ..work };
        assert!(Outcome::new(&unbounded, vec![round(2.0, 1.0)]).reached);
        assert_eq!(Outcome::new(&unbounded, vec![round(0.9, 1.0)]).verdict(), "✗✗ missed by 55 %");
        let for_information = Outcome::new(&Work { target: None, ..unbounded }, vec![round(2.0, 1.0)]);
        assert_eq!((for_information.reached, for_information.verdict().as_str()), (false, "–"));
    }

    #[test]
    fn steal_time_on_either_side_voids_a_round() {
        let work = Work { reference: None, ..work(Quantity::PerSecond, 1.0, 1.0) };
        let side = |per_second, stolen| (result(per_second, 1.0, 1.0), stolen);
        let rounds = vec![
            Round::new(side(1.0, 0.3), side(2.0, 0.0)),
            Round::new(side(4.0, 0.0), side(1.0, 0.06)),
            Round::new(side(4.0, 0.05), side(2.0, 0.01)),
        ];
        let outcome = Outcome::new(&work, rounds);
        assert_eq!((outcome.valid, outcome.ratio), (1, [2.0; 3]));
    }

    #[test]
    fn a_failure_in_a_void_round_misses_the_target() {
        let mut void = Round { stolen: 0.3, ..round(2.0, 1.0) };
        void.ours.failed.insert("timeout".into(), 3);
        let outcome = Outcome::new(&work(Quantity::PerSecond, 1.0, 1.0), vec![round(2.0, 1.0), void]);
        assert!(!outcome.reached);
        assert_eq!(outcome.remarks, ["Twofold: 3 operations failed: timeout"]);
    }

    #[test]
    fn latency_is_better_when_it_is_less() {
        let work = work(Quantity::Median, 1.25, 70.0);
        let outcome = Outcome::new(&work, vec![round(100.0, 80.0), round(1.0, 101.0), round(200.0, 80.0)]);
        assert_eq!((outcome.valid, outcome.ratio, outcome.reached), (2, [1.875, 1.25, 2.5], false));
        assert_eq!(outcome.verdict(), "✗ missed by 33 %; 1 of 3 rounds void");
    }

    #[test]
    fn too_much_cpu_time_or_a_failure_misses_a_target() {
        let work = Work { cpu_most: Some(0.4), ..work(Quantity::PerSecond, 1.0, 1.0) };
        let outcome = Outcome::new(&work, vec![round(2.0, 1.0)]);
        assert_eq!((outcome.reached, outcome.verdict().as_str()), (false, "✗ missed by 20 %"));
        assert_eq!(outcome.remarks, ["total CPU time 0.50 µs (limit: 0.4 µs)"]);
        let mut failed = round(2.0, 1.0);
        failed.theirs.failed.insert("no such item".into(), 3);
        let outcome = Outcome::new(&Work { cpu_most: None, ..work }, vec![failed]);
        assert_eq!((outcome.reached, outcome.verdict().as_str()), (false, "✗ operations failed"));
        assert_eq!(outcome.remarks, ["other: 3 operations failed: no such item"]);
        assert!(outcome.lines(&work)[0].contains("≥ 1 × other"), "{:?}", outcome.lines(&work));
    }
}
