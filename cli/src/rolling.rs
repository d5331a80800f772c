//! A rolling restart: one data node after the other hands over what it serves and starts anew, with whatever program is
//! there by then, while the others serve.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use twofold_grpc::{
    management::{Node, NodeState, RestartNodeRequest, ShowResponse},
    show::{data_nodes, states},
};
use twofold_proto::config::Address;

use crate::{
    CALL_TIMEOUT,
    client::{Client, Failure, show},
};

/// How often it is looked whether a node is back.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The data nodes that are not up, with their states; empty: all are.
fn missing(shown: &ShowResponse) -> String {
    states(data_nodes(shown).filter(|node| node.state() != NodeState::Up))
}

/// Restarts all data nodes, each once the one before is up; `patience`: for each.
pub async fn restart(management: &[Address], patience: Duration) -> Result<(), Failure> {
    let shown = show(management).await?;
    let missing = missing(&shown);
    if !missing.is_empty() {
        return Err(Failure(format!(
            "{missing}: a rolling restart requires all data nodes to be up; wait and check `twofold show`"
        )));
    }
    let names: Vec<String> = data_nodes(&shown).map(|node| node.name.clone()).collect();
    for (place, name) in names.iter().enumerate() {
        let began = Instant::now();
        let former = ask(management, name).await.map_err(|failure| and_not(failure, &names[place..]))?;
        println!("{name} is restarting ({} of {})", place + 1, names.len());
        let back = wait(management, name, former, patience).await;
        back.map_err(|failure| and_not(failure, &names[place + 1..]))?;
        println!("{name} is up again after {:.1} s", began.elapsed().as_secs_f64());
    }
    Ok(())
}

/// The failure, and to whom nothing was done.
fn and_not(Failure(text): Failure, rest: &[String]) -> Failure {
    match rest.is_empty() {
        true => Failure(text),
        false => Failure(format!("{text}; not restarted: {}", rest.join(", "))),
    }
}

/// Has a node start anew. Returns which life of it ends.
async fn ask(management: &[Address], name: &str) -> Result<Option<u64>, Failure> {
    let before = show(management).await?;
    let former = data_nodes(&before).find(|node| node.name == name).map(|node| node.incarnation);
    let request = RestartNodeRequest { node: name.into(), force: false };
    Client::connect(management, CALL_TIMEOUT).await?.restart(request).await?;
    Ok(former)
}

/// Waits until all are up, this one in another life.
async fn wait(
    management: &[Address],
    name: &str,
    former: Option<u64>,
    patience: Duration,
) -> Result<(), Failure> {
    let until = Instant::now() + patience;
    let mut told = String::new();
    loop {
        sleep(LOOK_EVERY).await;
        // Whoever leads the management nodes may change meanwhile.
        let seen = show(management).await;
        let state = match &seen {
            Ok(shown) => {
                let is_new = |node: &Node| node.name == name && Some(node.incarnation) != former;
                match missing(shown) {
                    missing if missing.is_empty() && data_nodes(shown).any(is_new) => return Ok(()),
                    missing if missing.is_empty() => format!("{name} has not restarted yet"),
                    missing => missing,
                }
            }
            Err(Failure(text)) => text.clone(),
        };
        if state != told {
            println!("  {state}");
            told.clone_from(&state);
        }
        if Instant::now() >= until {
            return Err(Failure(format!(
                "{state}, {} s after {name} was asked to restart",
                patience.as_secs()
            )));
        }
    }
}
