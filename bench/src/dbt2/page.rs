//! A report as one HTML page, which needs nothing else.

use std::{error::Error, fmt::Write as _};

use plotters::prelude::{Color, IntoFont, IntoLogRange, PathElement, RED, Rectangle, Text};

use super::{report::Report, transactions::Kind};
use crate::page::{FONT, GREY, LEGEND, axes, begin, escaped, grouped, line, plot, short};

/// The page.
///
/// # Errors
/// If something cannot be drawn.
pub fn page(report: &Report) -> Result<String, String> {
    let cannot = |error: Box<dyn Error>| format!("cannot render the HTML report: {error}");
    let mut html = begin(&format!("DBT2: {:.0} NOTPM", report.notpm), "DBT2", &report.setting());
    let mut put = |text: std::fmt::Arguments<'_>| html.write_fmt(text).expect("a text takes all");
    if let Some(warning) = report.warning() {
        put(format_args!("<p class=\"warning\">{}</p>\n", escaped(&warning)));
    }
    let committed: u64 = report.transactions.iter().map(|kind| kind.committed).sum();
    put(format_args!(
        "<div class=\"figures\"><div><b>{}</b><span>New-Order transactions per minute (NOTPM)</span></div>\
         <div><b>{}</b><span>total transactions per second</span></div>\
         <div><b>{}</b><span>committed in {:.0} s</span></div></div>\n",
        grouped(report.notpm),
        grouped(report.per_second),
        grouped(committed as f64),
        report.settings.measure_s
    ));
    put(format_args!("<h2>Throughput over time</h2>\n{}", throughput(report).map_err(cannot)?));
    put(format_args!("<h2>Latency</h2>\n{}", latencies(report).map_err(cannot)?));
    put(format_args!(
        "<h2>Transactions</h2>\n<table><tr><th></th><th>per second</th><th>committed</th><th>share</th><th>p50 ms</th><th>p95</th>\
         <th>p99</th><th>p99.9</th><th>max</th><th>rollbacks</th><th>retries</th><th>unknown</th><th>failed</th></tr>\n"
    ));
    for kind in &report.transactions {
        let latency = &kind.latency_us;
        put(format_args!(
            "<tr><td>{}</td><td>{:.1}</td><td>{}</td><td>{:.1} %</td>",
            kind.transaction,
            kind.per_second,
            grouped(kind.committed as f64),
            kind.share_percent
        ));
        for us in [latency.p50, latency.p95, latency.p99, latency.p999, latency.max] {
            put(format_args!("<td>{:.2}</td>", us / 1000.0));
        }
        put(format_args!("<td>{}</td>", kind.rolled_back));
        for counts in [&kind.retried, &kind.unknown, &kind.failed] {
            put(format_args!("<td>{}</td>", counts.values().sum::<u64>()));
        }
        put(format_args!("</tr>\n"));
    }
    put(format_args!("</table>\n"));
    let errors = report.errors();
    if !errors.is_empty() {
        put(format_args!("<h2>Errors during the entire run</h2>\n<ul>\n"));
        errors.iter().for_each(|line| put(format_args!("<li>{}</li>\n", escaped(line))));
        put(format_args!("</ul>\n"));
    }
    let settings = serde_json::to_string_pretty(&report.settings).map_err(|error| error.to_string())?;
    put(format_args!(
        "<h2>Method</h2>\n<p>TPC-C sizes, transactions and mix, as run by DBT2; this is not an official TPC \
         result. Latency is measured from sending a transaction to its response, including retries. Only \
         transactions committed outside the grey warm-up and cool-down periods are \
         counted.</p>\n<pre>{}</pre>\n</html>\n",
        escaped(&settings)
    ));
    Ok(html)
}

fn throughput(report: &Report) -> Result<String, Box<dyn Error>> {
    let timeline = &report.timeline;
    let rate = |count: u64| count as f64 / timeline.interval_s;
    let length = (timeline.committed.len() as f64 * timeline.interval_s).max(timeline.until_s);
    let totals = || timeline.committed.iter().map(|counts| rate(counts.iter().sum()));
    let top = totals().fold(1.0, f64::max) * 1.15;
    let points = |of: &dyn Fn(&[u64; 5]) -> u64| -> Vec<(f64, f64)> {
        let middle = |place: usize| (place as f64 + 0.5) * timeline.interval_s;
        timeline
            .committed
            .iter()
            .enumerate()
            .map(|(place, counts)| (middle(place), rate(of(counts))))
            .collect()
    };
    plot(0.0..length * LEGEND, 0.0..top, |chart| {
        axes(chart, "seconds", ("committed per second", grouped))?;
        for (from, until) in [(0.0, timeline.from_s), (timeline.until_s, length)] {
            let corners = [(from, 0.0), (until, top)];
            chart.draw_series([Rectangle::new(corners, GREY.mix(0.12).filled())])?;
        }
        line(chart, "all", 5, points(&|counts| counts.iter().sum()))?;
        for kind in Kind::ALL {
            line(chart, kind.name(), kind as usize, points(&|counts| counts[kind as usize]))?;
        }
        for (number, event) in report.events.iter().enumerate() {
            let height = top * (0.97 - 0.06 * (number % 4) as f64);
            chart.draw_series([PathElement::new(
                [(event.at_s, 0.0), (event.at_s, top)],
                RED.stroke_width(1),
            )])?;
            let label =
                Text::new(format!(" {}", event.command), (event.at_s, height), FONT.into_font().color(&RED));
            chart.draw_series([label])?;
        }
        Ok(())
    })
}

fn latencies(report: &Report) -> Result<String, Box<dyn Error>> {
    let all = || report.transactions.iter().flat_map(|kind| &kind.latency_distribution_us);
    let least = all().map(|point| point.0).fold(f64::INFINITY, f64::min) / 1000.0;
    let most = all().map(|point| point.0).fold(0.0, f64::max) / 1000.0;
    let (least, most) = if most > 0.0 { (least * 0.9, most * 1.1) } else { (0.1, 1.0) };
    plot((least..most * (most / least).powf(LEGEND - 1.0)).log_scale(), 0.0..100.0, |chart| {
        axes(chart, "milliseconds (log scale)", ("% of transactions", short))?;
        for (number, kind) in report.transactions.iter().enumerate() {
            let points = kind.latency_distribution_us.iter().map(|&(us, percent)| (us / 1000.0, percent));
            line(chart, kind.transaction, number, points)?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{
        cpu::Usage,
        dbt2::{
            counts::Counts,
            run::{Event, Plan, Ran},
            schema::Sizes,
            transactions::{Done, Fault, FaultClass},
        },
        measure::Window,
    };
    use twofold_proto::time::{Duration, Time};

    fn report() -> Report {
        let second = Duration::from_secs(1);
        let window = Window::timed(Time(0), second, 2 * second, second);
        let mut counts = Counts::new(window, second);
        for millis in 1000..2000 {
            let now = Time::from_millis(millis);
            counts.done(Kind::NewOrder, Done::Committed, Time::from_millis(millis - 5), now);
        }
        let fault = Fault { class: FaultClass::Retry, name: "1213".into(), text: "a < b".into() };
        counts.fault(Kind::Payment, fault, true);
        let events = vec![Event { at: 1.5, command: "kill a & b".into() }];
        let times = [second, 2 * second, second];
        let plan = Plan { terminals: 8, threads: 1, think: false, rate: None, times, seed: 1, events };
        let nobody = crate::cpu::Processes { clients: Vec::new(), servers: Vec::new() };
        let samples = [nobody.sample(), nobody.sample()];
        let ran = Ran { counts, interval: second, samples };
        let usage = Usage { own: 0.5, servers: BTreeMap::new() };
        Report::new("SQL", "MariaDB".into(), Sizes { warehouses: 1, scale: 10 }, &plan, ran, &usage)
    }

    #[test]
    fn a_report_tells_what_was_counted() {
        let report = report();
        assert_eq!((report.notpm, report.per_second, report.comparable), (30_000.0, 500.0, false));
        let text = report.text();
        for part in
            ["30000 NOTPM", "1 warehouse, 8 terminals", "10 times fewer", "Payment 1 × retried: a < b"]
        {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }

    #[test]
    fn a_page_is_whole_and_needs_nothing_else() {
        let html = page(&report()).unwrap();
        for part in ["30,000", "Throughput over time", "kill a &amp; b", "1 × retried: a &lt; b", "</html>"]
        {
            assert!(html.contains(part), "{part} is not in {html}");
        }
        assert_eq!(html.matches("<svg").count(), 2);
        assert!(!html.contains("src=") && !html.contains("href="), "{html}");
        assert_eq!([1.0, 999.0, 1000.0, 1_234_567.0].map(grouped), ["1", "999", "1,000", "1,234,567"]);
    }
}
