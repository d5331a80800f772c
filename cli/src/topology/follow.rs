//! Shows the progress of a change until it ends.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::sleep;
use twofold_grpc::management::TopologyStatus;
use twofold_proto::config::Address;

use super::report;
use crate::client::{Failure, cluster_config};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between lines, when standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the management nodes may be unreachable.
const PATIENCE: Duration = Duration::from_secs(60);

/// Waits for the change of `first`, and prints the result. Fails if it was cancelled.
pub async fn until_done(management: &[Address], first: TopologyStatus) -> Result<(), Failure> {
    let Some(awaited) = &first.change else {
        print!("{}", report::progress(&first));
        return Ok(());
    };
    let mut management = management.to_vec();
    if let Ok(config) = cluster_config(&management).await {
        let others = config.management_nodes.into_iter().map(|node| node.address);
        management.extend(others.filter(|other| !management.contains(other)).collect::<Vec<_>>());
    }
    let style = ProgressStyle::with_template("{bar:24} {wide_msg}").expect("the template is valid");
    let bar = ProgressBar::new(awaited.total_partitions.into()).with_style(style);
    let (started, mut status) = (Instant::now(), first.clone());
    let (mut heard, mut printed) = (started, (started, String::new()));
    while let Some(change) = status.change.as_ref().filter(|change| change.id == awaited.id) {
        let line = report::activity(change);
        bar.set_position(change.moved_partitions.into());
        bar.set_message(line.clone());
        if bar.is_hidden() && printed.0.elapsed() >= LINE_INTERVAL && line != printed.1 {
            eprintln!("{line}");
            printed = (Instant::now(), line);
        }
        sleep(POLL_INTERVAL).await;
        match super::status(&management).await {
            Ok(next) if next.view >= status.view => (status, heard) = (next, Instant::now()),
            Err(Failure(text)) if heard.elapsed() >= PATIENCE => {
                return Err(Failure(format!(
                    "{text}; the change continues once there is a management leader"
                )));
            }
            _ => {}
        }
    }
    bar.finish_and_clear();
    print!("\n{}\n", super::groups_table(&management, &status).await);
    if status.cancelled_change == awaited.id && first.cancelled_change != awaited.id {
        return Err(Failure(format!("{} was cancelled", awaited.description)));
    }
    println!("finished {} in {:.1} s", awaited.description, started.elapsed().as_secs_f64());
    Ok(())
}
