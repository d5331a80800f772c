//! The lag of the change stream at half of the peak write rate.
//!
//! Each row holds the time at which its write was sent, so the lag includes the commit itself.

use std::{hint::black_box, path::PathBuf, thread, time::Duration};

use clap::{Args, value_parser};
use serde::Serialize;
use tokio::task::JoinSet;
use twofold_client::{
    Cluster, Column, ColumnType, ErrorCode, NewTable, Value,
    changes::{Change, Field, Filter, Origin, Subscription},
};
use twofold_runtime::{Clock, thread::run as run_local};

use crate::{
    Failure, Verdict,
    lookup::seconds,
    measure::{self, Latencies, Schedule, Window},
    native::{self, ClusterArguments},
    report::{LatencyResult, write_json},
};

const TABLE: &str = "bench_changes";
/// The rows of one request.
const BATCH: u64 = 200;
/// The requests in flight in each thread.
const WRITERS: usize = 8;
/// Each writer overwrites this many rows in turn.
const ROWS_PER_WRITER: u64 = 50 * BATCH;
/// The key of the row that each thread writes after its other writes are acknowledged.
const LAST_ROW: u64 = u64::MAX;
/// How long the subscriber may take after the last write.
const DRAIN_TIME: Duration = Duration::from_secs(120);

/// The options of `twofold-bench changes`.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Writes per second while the lag is measured [default: half of the measured peak]
    #[arg(long, value_parser = measure::rate)]
    rate: Option<f64>,
    /// Bytes of payload in each row
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=3000))]
    bytes: u32,
    /// Unmeasured time at the start of each phase
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = seconds)]
    warm_up: Duration,
    /// Measured time of each phase
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    measure: Duration,
    /// Also write the results to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Serialize)]
struct Report {
    peak_per_second: Option<f64>,
    target_per_second: f64,
    per_second: f64,
    written: u64,
    delivered: u64,
    lag_us: LatencyResult,
}

impl From<twofold_client::Error> for Failure {
    fn from(error: twofold_client::Error) -> Failure {
        Failure(error.to_string())
    }
}

/// Runs the benchmark. Its check is that every acknowledged write is delivered.
pub fn run(arguments: &Arguments) -> Result<Verdict, Failure> {
    if arguments.measure.is_zero() {
        return Err("--measure must be greater than 0".into());
    }
    native::Cluster::find(&arguments.cluster)?;
    connected(arguments, async |cluster| create_table(cluster, arguments.bytes).await)?;
    let window = || Window::timed(Clock.now(), arguments.warm_up, arguments.measure, Duration::ZERO);
    let per_second = |rows: u64| rows as f64 / arguments.measure.as_secs_f64();
    let (peak_per_second, target_per_second) = match arguments.rate {
        Some(rate) => (None, rate),
        None => {
            let peak = per_second(write_load(arguments, window(), None)?);
            println!("peak: {peak:.0} writes/s without a subscriber");
            (Some(peak), (peak / 2.0).max(1.0))
        }
    };
    let (written, mut lags) = thread::scope(|scope| {
        let (writers, lags) = connected(arguments, async |cluster| {
            let changes = cluster.subscribe(Filter::default().table(TABLE), Origin::Now).await?;
            let window = window();
            let writers = scope.spawn(move || write_load(arguments, window, Some(target_per_second)));
            Ok((writers, read_changes(changes, window, arguments.cluster.threads()).await))
        })?;
        Ok::<_, Failure>((writers.join().map_err(|_| "a writer panicked")??, lags?))
    })?;
    connected(arguments, async |cluster| Ok(cluster.drop_table(TABLE).await?))?;

    let (delivered, lag_us) = (lags.histogram().len(), LatencyResult::of(lags.histogram()));
    let report = Report {
        peak_per_second,
        target_per_second,
        per_second: per_second(written),
        written,
        delivered,
        lag_us,
    };
    let [p50, p99, max] = [lag_us.p50, lag_us.p99, lag_us.max].map(|lag| lag / 1000.0);
    println!(
        "load: {:.0} writes/s (target {target_per_second:.0}); {delivered} of {written} delivered",
        report.per_second
    );
    println!("lag:  p50 {p50:.0} ms, p99 {p99:.0} ms, max {max:.0} ms");
    arguments.json.iter().try_for_each(|path| write_json(path, &report))?;
    Ok(if written > 0 && delivered == written { Verdict::Fine } else { Verdict::CheckFailed })
}

/// Runs `work` with a client that lives in this thread.
fn connected<T>(
    arguments: &Arguments,
    work: impl AsyncFnOnce(&Cluster) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let builder = arguments.cluster.builder();
    run_local(|| async {
        let cluster = builder.connect_here().await?;
        let result = work(&cluster).await;
        cluster.close().await;
        result
    })
    .map_err(|error| format!("cannot start a client: {error}"))?
}

async fn create_table(cluster: &Cluster, max_bytes: u32) -> Result<(), Failure> {
    match cluster.drop_table(TABLE).await {
        Err(error) if error.code() == ErrorCode::NoSuchTable => {}
        result => result?,
    }
    let table = NewTable::new(TABLE)
        .column(Column::new("id", ColumnType::U64))
        .column(Column::new("sent", ColumnType::U64))
        .column(Column::new("payload", ColumnType::Binary { max_bytes }).nullable());
    cluster.create_table(table.primary_key(["id"])).await?;
    Ok(())
}

/// Returns the number of acknowledged writes that were sent in the measured time.
fn write_load(arguments: &Arguments, window: Window, rate: Option<f64>) -> Result<u64, Failure> {
    let threads = arguments.cluster.threads();
    let run_thread = &|number: usize| {
        connected(arguments, async |cluster| {
            let mut writers = JoinSet::new();
            for writer in number * WRITERS..(number + 1) * WRITERS {
                let schedule = rate
                    .map(|rate| Schedule::new(window.start, rate / BATCH as f64, writer, threads * WRITERS));
                writers.spawn_local(write_rows(
                    cluster.clone(),
                    writer as u64,
                    arguments.bytes,
                    window,
                    schedule,
                ));
            }
            let written: Result<u64, Failure> = writers.join_all().await.into_iter().sum();
            cluster
                .run(cluster.table(TABLE)?.write([("id", LAST_ROW.into()), ("sent", Clock.now().0.into())]))
                .await?;
            written
        })
    };
    thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|number| scope.spawn(move || run_thread(number))).collect();
        running.into_iter().map(|thread| thread.join().map_err(|_| "a writer panicked")?).sum()
    })
}

async fn write_rows(
    cluster: Cluster,
    writer: u64,
    bytes: u32,
    window: Window,
    mut schedule: Option<Schedule>,
) -> Result<u64, Failure> {
    let (table, payload) = (cluster.table(TABLE)?, Value::from(vec![b'x'; bytes as usize]));
    let (mut keys, mut written) = ((writer * ROWS_PER_WRITER..(writer + 1) * ROWS_PER_WRITER).cycle(), 0);
    loop {
        Schedule::wait(&mut schedule, window.end).await;
        let sent = Clock.now();
        if sent >= window.end {
            return Ok(written);
        }
        let write = |id: u64| {
            table.write([("id", id.into()), ("sent", sent.0.into()), ("payload", payload.borrowed())])
        };
        for outcome in cluster.batch(keys.by_ref().take(BATCH as usize).map(write)).await? {
            match outcome {
                Ok(_) => written += u64::from(window.counts(sent)),
                Err(error) if error.is_temporary() => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Decodes every value, until a checkpoint follows the last write of each thread.
async fn read_changes(
    mut changes: Subscription,
    window: Window,
    threads: usize,
) -> Result<Latencies, Failure> {
    let (mut lags, mut finished) = (Latencies::default(), 0);
    while Clock.now() < window.end + DRAIN_TIME {
        let batch = match changes.next().await? {
            Change::Rows(batch) => batch,
            Change::Checkpoint { .. } if finished >= threads => return Ok(lags),
            _ => continue,
        };
        let now = Clock.now();
        for row in batch.rows() {
            let mut numbers = [0; 3];
            for (number, field) in numbers.iter_mut().zip(row?.fields()) {
                if let Field::Value(value) = black_box(field?) {
                    *number = value.as_integer().unwrap_or(0) as u64;
                }
            }
            match numbers {
                [LAST_ROW, ..] => finished += 1,
                [_, sent, _] if (window.from.0..window.until.0).contains(&sent) => {
                    lags.add(now.0.saturating_sub(sent))
                }
                _ => {}
            }
        }
    }
    Err(format!("the subscriber is more than {} s behind", DRAIN_TIME.as_secs()).into())
}
