//! The cluster's status together with the conditions that need an operator.

use serde_json::{Value, json};

use crate::{
    management::{Condition, ShowResponse},
    show::{self, Health},
};

/// The health for `twofold status --strict`, in which any condition degrades the cluster.
pub fn strict_health(shown: &ShowResponse, conditions: &[Condition]) -> Health {
    show::health(shown).max(if conditions.is_empty() { Health::Good } else { Health::Degraded })
}

/// Replaces the verdict in a text of [`show`] if it would hide a condition.
fn qualified(text: String, conditions: &[Condition]) -> String {
    if conditions.is_empty() { text } else { text.replacen(show::HEALTHY, "cluster needs attention", 1) }
}

/// [`show::status`], followed by each condition and its remedy.
pub fn status(shown: &ShowResponse, conditions: &[Condition]) -> String {
    let lines = conditions
        .iter()
        .map(|Condition { topic, text, remedy, .. }| format!("\n{topic}: {text}\n  {remedy}\n"));
    qualified(show::status(shown), conditions) + &lines.collect::<String>()
}

/// [`show::json`] with the member `conditions`.
pub fn json(shown: &ShowResponse, conditions: &[Condition]) -> Value {
    let condition = |Condition { name, topic, node, text, remedy }: &Condition| {
        let node = Some(node).filter(|node| !node.is_empty());
        json!({ "name": name, "topic": topic, "node": node, "text": text, "remedy": remedy })
    };
    let mut value = show::json(shown);
    value["text"] = qualified(show::words(shown), conditions).into();
    value["conditions"] = conditions.iter().map(condition).collect();
    value
}
