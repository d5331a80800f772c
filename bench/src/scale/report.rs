//! What is printed, and the page with plots and assumptions.

use std::{error::Error, fmt::Write as _};

use super::{Arguments, Measured, Series, costs};
use crate::page::{LEGEND, axes, begin, escaped, grouped, line as draw, plot, short};

/// Above the lines.
pub const HEADING: &str = "load    series       count   per second  per doubling  p50 ms  p99 ms   workers busy (max)  clients    µs/op (system)";

/// What text and page have in common of a result: load, series, count, throughput, that per doubling, p50 and p99 in ms, how busy workers, the
/// busiest one and clients are in %, and a worker's µs for each.
fn cells(measured: &Measured) -> [String; 11] {
    let percent = |share: f64| format!("{:.0}", 100.0 * share);
    let millis = |micros: f64| format!("{:.2}", micros / 1000.0);
    [
        measured.load.name().into(),
        measured.series.name().into(),
        measured.count.to_string(),
        grouped(measured.per_second),
        measured.per_doubling.map_or("–".into(), |share| format!("{:.1} %", 100.0 * share)),
        millis(measured.latency_us.p50),
        millis(measured.latency_us.p99),
        percent(measured.workers_busy),
        percent(measured.busiest_worker),
        percent(measured.clients_busy),
        format!("{:.2}", measured.worker_us),
    ]
}

/// A result.
pub fn line(measured: &Measured) -> String {
    let [load, series, count, per_second, per_doubling, p50, p99, busy, busiest, clients, each] =
        cells(measured);
    format!(
        "{load:<7} {series:<10} {count:>7} {per_second:>12} {per_doubling:>13} {p50:>7} {p99:>7} {busy:>12} % ({busiest:>3}) \
         {clients:>6} % {each:>9} ({:>5.2})",
        measured.system_us
    )
}

/// What is taken for granted.
fn assumptions(arguments: &Arguments) -> Vec<String> {
    let Arguments { clients, latency, definers, scale, .. } = arguments;
    let [data_nodes, workers, warehouses, terminals, in_flight] = arguments.counts().map(|counts| counts[0]);
    vec![
        format!(
            "Unless varied by a series: {data_nodes} data nodes, {workers} workers per data node, \
             {warehouses} warehouses and {terminals} terminals per worker, {in_flight} operations in flight \
             per client thread."
        ),
        format!("Each worker and each client thread ({clients} per worker) has a dedicated core."),
        format!("One-way network latency is between {latency} µs and twice that; bandwidth is unlimited."),
        "Disks keep up, and redo and checkpoint threads do not slow down workers.".into(),
        "Message cost is independent of cluster size; cache effects on larger machines are not modeled."
            .into(),
        format!(
            "Read and update: up to {definers} definers share the operations in flight; rows of 8 + 100 \
             bytes, uniform key distribution."
        ),
        format!(
            "DBT2: no keying or think times. Warehouses and districts, and lock contention on them, are at \
             full scale. Items, customers and orders are scaled down by a factor of {scale}, which \
             increases contention on them."
        ),
        "Nothing fails, and no node joins.".into(),
    ]
}

/// The page.
///
/// # Errors
/// If something cannot be drawn.
pub fn page(arguments: &Arguments, all: &[Measured]) -> Result<String, String> {
    let cannot = |error: Box<dyn Error>| format!("cannot render the HTML report: {error}");
    let mut html = begin(
        "Simulated scalability",
        "Simulated scalability",
        "The real data node and client state machines, run in a single thread with measured costs. Two \
         replicas.",
    );
    let mut put = |text: std::fmt::Arguments<'_>| html.write_fmt(text).expect("a text takes all");
    put(format_args!("<h2>Assumptions</h2>\n<ul>\n"));
    for assumption in assumptions(arguments) {
        put(format_args!("<li>{}</li>\n", escaped(&assumption)));
    }
    put(format_args!("</ul>\n"));
    for series in all.chunk_by(|one, next| one.series == next.series) {
        let label = series[0].series.label();
        put(format_args!("<h2>Throughput by {label}</h2>\n{}", growth(series).map_err(cannot)?));
        put(format_args!("<h2>Latency by {label}</h2>\n{}", latencies(series).map_err(cannot)?));
    }
    put(format_args!(
        "<h2>Results</h2>\n<table><tr><th></th><th>series</th><th>count</th><th>per second</th><th>per doubling</th><th>p50 ms</th><th>p99</th>\
         <th>workers busy</th><th>busiest</th><th>clients busy</th><th>worker µs/op</th><th>system share</th></tr>\n"
    ));
    for measured in all {
        let [load, series, count, per_second, per_doubling, p50, p99, busy, busiest, clients, each] =
            cells(measured);
        put(format_args!(
            "<tr><td>{load}</td><td>{series}</td><td>{count}</td><td>{per_second}</td><td>{per_doubling}</td><td>{p50}</td><td>{p99}</td>\
             <td>{busy} %</td><td>{busiest} %</td><td>{clients} %</td><td>{each}</td><td>{:.0} %</td></tr>\n",
            100.0 * measured.system_us / measured.worker_us
        ));
    }
    put(format_args!(
        "</table>\n<p>Per doubling: 100 % means that throughput doubles with the count, 50 % means no gain.</p>\n\
         <h2>Cost model, in µs of CPU time</h2>\n<table><tr><th></th><th>per event</th><th>per byte</th></tr>\n"
    ));
    for (what, each) in costs::SYSTEM {
        put(format_args!("<tr><td>{what}</td><td>{each}</td><td></td></tr>\n"));
    }
    for (load, table) in [("read, update", costs::LOOKUP), ("DBT2", costs::DBT2), ("queries", costs::QUERIES)]
    {
        for cost in table {
            put(format_args!(
                "<tr><td>{load}: {}</td><td>{}</td><td>{}</td></tr>\n",
                cost.what, cost.each, cost.byte
            ));
        }
    }
    put(format_args!("</table>\n</html>\n"));
    Ok(html)
}

/// The loads of a series, each with its results.
fn by_load(series: &[Measured]) -> impl Iterator<Item = &[Measured]> {
    series.chunk_by(|one, next| one.load == next.load)
}

fn count(measured: &Measured) -> f64 {
    measured.count.into()
}

fn growth(series: &[Measured]) -> Result<String, Box<dyn Error>> {
    let most = series.iter().map(count).fold(0.0, f64::max);
    let least = series.iter().map(count).fold(most, f64::min);
    let grown: Vec<(&str, Vec<(f64, f64)>)> = by_load(series)
        .map(|load| {
            let point = |one: &Measured| (count(one), one.per_second / load[0].per_second);
            (load[0].load.name(), load.iter().map(point).collect())
        })
        .collect();
    let top = grown.iter().flat_map(|(_, points)| points).map(|point| point.1).fold(1.0, f64::max);
    // Only more cores can be expected to do as many times as much.
    let linear = matches!(series[0].series, Series::DataNodes | Series::Workers).then_some(most / least);
    plot(0.0..most * LEGEND, 0.0..linear.unwrap_or(top).max(top) * 1.1, |chart| {
        axes(chart, series[0].series.label(), ("relative throughput", short))?;
        if let Some(times) = linear {
            draw(chart, "linear", 7, [(least, 1.0), (most, times)])?;
        }
        for (number, (name, points)) in grown.into_iter().enumerate() {
            draw(chart, name, number, points)?;
        }
        Ok(())
    })
}

fn latencies(series: &[Measured]) -> Result<String, Box<dyn Error>> {
    let most = series.iter().map(count).fold(0.0, f64::max);
    let top = series.iter().map(|one| one.latency_us.p99 / 1000.0).fold(0.0, f64::max);
    plot(0.0..most * LEGEND, 0.0..top * 1.1, |chart| {
        axes(chart, series[0].series.label(), ("milliseconds", short))?;
        for (number, load) in by_load(series).enumerate() {
            let name = load[0].load.name();
            let half = load.iter().map(|one| (count(one), one.latency_us.p50 / 1000.0));
            draw(chart, &format!("{name}, p50"), 2 * number, half)?;
            let most = load.iter().map(|one| (count(one), one.latency_us.p99 / 1000.0));
            draw(chart, &format!("{name}, p99"), 2 * number + 1, most)?;
        }
        Ok(())
    })
}
