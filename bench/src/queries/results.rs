//! Statistics, targets and the printed report. The JSON output serializes these types.

use std::fmt;

use serde::Serialize;

use crate::report::{LatencyResult, median};

use super::suite::Scale;

const TARGET_GEOMETRIC_MEAN: f64 = 2.0;
const TARGET_LOWEST_RATIO: f64 = 0.5;
const TARGET_POINT_READ_P99_MS: f64 = 10.0;

/// The time of one query on one server.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Timing {
    rows: usize,
    median_ms: f64,
    /// The mean time of an execution in each round.
    rounds_ms: Vec<f64>,
    /// The server's CPU time per execution, if its processes are known.
    cpu_ms: Option<f64>,
}

impl Timing {
    /// # Panics
    /// If there was no round.
    pub fn new(rows: usize, rounds_ms: Vec<f64>, cpu_ms: Option<f64>) -> Timing {
        let median_ms = median(rounds_ms.iter().copied()).expect("there is at least one round");
        Timing { rows, median_ms, rounds_ms, cpu_ms }
    }
}

/// One query on all servers.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct QueryResult {
    query: String,
    /// One entry per server; `None` where the query failed.
    timings: Vec<Option<Timing>>,
    /// The reference server's median time divided by the first server's. Present only if the rows were equal.
    ratio: Option<f64>,
    /// Failures and differences between the results.
    errors: Vec<String>,
}

impl QueryResult {
    pub fn new(query: &str, timings: Vec<Option<Timing>>, errors: Vec<String>) -> QueryResult {
        let ratio = match &timings[..] {
            [Some(first), Some(reference)] if errors.is_empty() => {
                Some(reference.median_ms / first.median_ms)
            }
            _ => None,
        };
        QueryResult { query: query.into(), timings, ratio, errors }
    }
}

/// The heading above the lines of [`QueryResult`].
pub fn heading<'a>(servers: impl Iterator<Item = &'a str>) -> String {
    let columns: Vec<String> =
        servers.map(|name| format!(" {:>18} {:>9}", format!("{name} ms"), "CPU ms")).collect();
    let ratio = if columns.len() > 1 { "    ratio" } else { "" };
    format!("{:<16} {:>6}{}{ratio}", "query", "rows", columns.concat())
}

impl fmt::Display for QueryResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = self.timings.iter().flatten().last().map(|timing| timing.rows.to_string());
        write!(f, "{:<16} {:>6}", self.query, rows.unwrap_or_default())?;
        for timing in &self.timings {
            let time = timing.as_ref().map_or("failed".into(), |timing| format!("{:.3}", timing.median_ms));
            let cpu = timing.as_ref().and_then(|timing| timing.cpu_ms);
            write!(f, " {time:>18} {:>9}", cpu.map_or("-".into(), |cpu| format!("{cpu:.2}")))?;
        }
        if let Some(ratio) = self.ratio {
            write!(f, " {ratio:>7.2}×{}", if ratio < TARGET_LOWEST_RATIO { " ✗" } else { "" })?;
        }
        self.errors.iter().try_for_each(|error| write!(f, "\n  {error}"))
    }
}

/// Latencies of point reads on one server.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct PointReads {
    pub server: String,
    pub heavy_query: String,
    /// How often the heavy query ran meanwhile.
    pub heavy_runs: u64,
    pub latency_us: LatencyResult,
}

impl fmt::Display for PointReads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LatencyResult { p50, p99, p999, max, .. } = self.latency_us;
        let [p50, p99, p999, max] = [p50, p99, p999, max].map(|micros| micros / 1000.0);
        write!(
            f,
            "{}: point reads during {} runs of {}: p50 {p50:.2} ms, p99 {p99:.2} ms, p99.9 {p999:.2} ms, \
             max {max:.2} ms (target: p99 under {TARGET_POINT_READ_P99_MS} ms) {}",
            self.server,
            self.heavy_runs,
            self.heavy_query,
            mark(p99 < TARGET_POINT_READ_P99_MS)
        )
    }
}

/// The ratios of a suite. A target counts as reached only if every query that ran has a ratio.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Summary {
    /// The number of queries with a ratio.
    compared: usize,
    geometric_mean: f64,
    geometric_mean_reached: bool,
    lowest_query: String,
    lowest_ratio: f64,
    lowest_ratio_reached: bool,
}

impl Summary {
    /// Returns `None` if no query has a ratio.
    pub fn of(queries: &[QueryResult]) -> Option<Summary> {
        let ratios: Vec<(&str, f64)> =
            queries.iter().filter_map(|result| Some((result.query.as_str(), result.ratio?))).collect();
        let &(lowest_query, lowest_ratio) = ratios.iter().min_by(|a, b| a.1.total_cmp(&b.1))?;
        let geometric_mean =
            (ratios.iter().map(|(_, ratio)| ratio.log2()).sum::<f64>() / ratios.len() as f64).exp2();
        let complete = ratios.len() == queries.len();
        Some(Summary {
            compared: ratios.len(),
            geometric_mean,
            geometric_mean_reached: complete && geometric_mean >= TARGET_GEOMETRIC_MEAN,
            lowest_query: lowest_query.into(),
            lowest_ratio,
            lowest_ratio_reached: complete && lowest_ratio >= TARGET_LOWEST_RATIO,
        })
    }
}

/// The results of a suite. Its `Display` output is the summary below the table of queries.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct SuiteResult {
    pub suite: &'static str,
    pub scale: Scale,
    /// The versions of the servers, in the order of each query's timings.
    pub servers: Vec<String>,
    pub queries: Vec<QueryResult>,
    pub summary: Option<Summary>,
    pub point_reads: Vec<PointReads>,
    pub point_read_errors: Vec<String>,
}

impl SuiteResult {
    /// Whether a statement failed or returned different rows. A missed target is not a failure.
    pub fn failed(&self) -> bool {
        !self.point_read_errors.is_empty() || self.queries.iter().any(|query| !query.errors.is_empty())
    }
}

impl fmt::Display for SuiteResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at scale {}: {} queries", self.suite, self.scale, self.queries.len())?;
        let failed = self.queries.iter().filter(|result| !result.errors.is_empty());
        let failed: Vec<&str> = failed.map(|result| result.query.as_str()).collect();
        if !failed.is_empty() {
            write!(f, "\n  failed or returned different rows: {}", failed.join(", "))?;
        } else if self.servers.len() > 1 {
            write!(f, ", all results equal")?;
        } else {
            write!(f, ", results not checked without a reference server")?;
        }
        if let Some(summary) = &self.summary {
            write!(
                f,
                "\n  geometric mean of {} ratios: {:.2}× (target: {TARGET_GEOMETRIC_MEAN}×) {}\
                 \n  lowest ratio: {:.2}× for {} (target: {TARGET_LOWEST_RATIO}×) {}",
                summary.compared,
                summary.geometric_mean,
                mark(summary.geometric_mean_reached),
                summary.lowest_ratio,
                summary.lowest_query,
                mark(summary.lowest_ratio_reached)
            )?;
        }
        self.point_reads.iter().try_for_each(|reads| write!(f, "\n  {reads}"))?;
        self.point_read_errors.iter().try_for_each(|error| write!(f, "\n  {error}"))
    }
}

fn mark(reached: bool) -> char {
    if reached { '✓' } else { '✗' }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timing(rounds_ms: &[f64]) -> Option<Timing> {
        Some(Timing::new(1, rounds_ms.to_vec(), None))
    }

    fn with_ratio(name: &str, ratio: f64) -> QueryResult {
        QueryResult::new(name, vec![timing(&[1.0]), timing(&[ratio])], Vec::new())
    }

    #[test]
    fn the_ratio_divides_the_reference_median_by_the_first() {
        let timings = vec![timing(&[2.0, 90.0, 1.0]), timing(&[7.0, 5.0, 6.0])];
        assert_eq!(QueryResult::new("q", timings, Vec::new()).ratio, Some(3.0));
        assert_eq!(QueryResult::new("q", vec![timing(&[1.0])], Vec::new()).ratio, None);
    }

    #[test]
    fn the_two_targets_are_independent() {
        let summary = Summary::of(&[with_ratio("a", 64.0), with_ratio("b", 0.25)]).unwrap();
        assert_eq!((summary.geometric_mean, summary.lowest_query.as_str()), (4.0, "b"));
        assert!(summary.geometric_mean_reached && !summary.lowest_ratio_reached);

        let summary = Summary::of(&[with_ratio("a", 0.5), with_ratio("b", 2.0)]).unwrap();
        assert_eq!((summary.geometric_mean, summary.lowest_ratio), (1.0, 0.5));
        assert!(!summary.geometric_mean_reached && summary.lowest_ratio_reached);
    }

    #[test]
    fn a_wrong_or_failed_query_has_no_ratio_and_fails_the_suite() {
        let wrong =
            QueryResult::new("bad", vec![timing(&[1.0]), timing(&[9.0])], vec!["row 1 differs".into()]);
        let failed = QueryResult::new("bad", vec![None, timing(&[9.0])], vec!["error 1064".into()]);
        for bad in [wrong, failed] {
            assert!(bad.to_string().ends_with(&bad.errors[0]));
            assert_eq!(Summary::of(std::slice::from_ref(&bad)), None);
            let queries = vec![with_ratio("good", 4.0), bad];
            let summary = Summary::of(&queries).unwrap();
            assert_eq!((summary.compared, summary.geometric_mean), (1, 4.0));
            assert!(!summary.geometric_mean_reached && !summary.lowest_ratio_reached);
            let result = SuiteResult {
                suite: "tpch",
                scale: "1".parse().unwrap(),
                servers: vec!["A".into(), "B".into()],
                queries,
                summary: Some(summary),
                point_reads: Vec::new(),
                point_read_errors: Vec::new(),
            };
            assert!(result.failed());
            assert!(result.to_string().contains("failed or returned different rows: bad"));
        }
    }
}
