//! `twofold watch`: how the cluster is, as it changes.

use std::time::{Duration, SystemTime};

use prost_types::Timestamp;
use serde_json::{Value, json};
use tokio::time::sleep;
use twofold_grpc::{management::ShowResponse, show};
use twofold_proto::config::Address;

use crate::{
    client::{self, Failure},
    screen,
};

/// Between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The time, in UTC, to the second.
fn now() -> String {
    Timestamp { nanos: 0, ..Timestamp::from(SystemTime::now()) }.to_string()
}

/// Draws the cluster until the user ends it; as JSON, or without a terminal, prints what has changed until it is killed.
///
/// # Errors
/// If no management node answers at the beginning.
pub async fn run(management: &[Address], json: bool) -> Result<(), Failure> {
    let mut seen = Ok(client::show(management).await?);
    if !json && screen::is_there() {
        let page = async || {
            let page = page(&seen, &now());
            sleep(LOOK_EVERY).await;
            seen = client::show(management).await;
            Ok(page)
        };
        return screen::live(page).await;
    }
    let mut told = Vec::new();
    loop {
        let lines = if json { vec![object(&seen).to_string()] } else { lines(&seen) };
        let time = now();
        for line in lines.iter().filter(|line| !told.contains(*line)) {
            match json {
                true => println!(r#"{{"at":"{time}","cluster":{line}}}"#),
                false => println!("{time}  {line}"),
            }
        }
        told = lines;
        sleep(LOOK_EVERY).await;
        seen = client::show(management).await;
    }
}

fn page(seen: &Result<ShowResponse, Failure>, time: &str) -> String {
    let cluster = match seen {
        Ok(shown) => format!("{}\n{}", show::table(shown), show::words(shown)),
        Err(Failure(text)) => text.clone(),
    };
    format!("{cluster}\n\n{time}; press q to quit\n")
}

/// What there is to say as JSON, without what changes all the time.
fn object(seen: &Result<ShowResponse, Failure>) -> Value {
    match seen {
        Ok(shown) => {
            let mut told = show::json(shown);
            let nodes = told["nodes"].as_array_mut().into_iter().flatten();
            nodes.filter_map(Value::as_object_mut).for_each(|node| drop(node.remove("age_ms")));
            told
        }
        Err(Failure(text)) => json!({ "error": text }),
    }
}

/// What there is to say, each in a line that is another one as soon as it changes.
fn lines(seen: &Result<ShowResponse, Failure>) -> Vec<String> {
    match seen {
        Ok(shown) => {
            let nodes = shown.nodes.iter().filter(|_| show::is_informed(shown));
            let nodes = nodes.map(|node| show::states([node].into_iter()));
            show::status(shown).lines().map(Into::into).chain(nodes).collect()
        }
        Err(Failure(text)) => text.lines().take(1).map(Into::into).collect(),
    }
}

#[cfg(test)]
mod tests {
    use twofold_grpc::management::{Node, NodeKind, NodeState};

    use super::*;

    #[test]
    fn what_changes_is_a_new_line() {
        let node = |name: &str, state: NodeState| {
            let (kind, state) = (NodeKind::Data.into(), state.into());
            Node { name: name.into(), kind, state, group: Some(0), ..Node::default() }
        };
        let nodes = vec![node("data1", NodeState::Up), node("data2", NodeState::Up)];
        let mut shown = ShowResponse { leader: 1, nodes, ..ShowResponse::default() };
        let before = lines(&Ok(shown.clone()));
        shown.nodes[1].state = NodeState::Silent.into();
        let after = lines(&Ok(shown.clone()));
        let changed: Vec<&String> = after.iter().filter(|line| !before.contains(*line)).collect();
        assert_eq!(changed.len(), 2, "{changed:?}");
        assert!(changed[0].ends_with("1 of 2 data nodes are up; data2 is silent"), "{changed:?}");
        assert_eq!(changed[1], "data2 is silent");
        assert!(page(&Ok(shown.clone()), "now").ends_with("data2 is silent\n\nnow; press q to quit\n"));
        assert_eq!(lines(&Err(Failure("gone\nhint".into()))), ["gone"]);
        let told = object(&Ok(shown.clone()));
        shown.nodes[0].age_ms = Some(5);
        assert_eq!(object(&Ok(shown)), told, "that is no change");
    }
}
