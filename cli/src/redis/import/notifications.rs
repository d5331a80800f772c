//! Carries the setting for keyspace notifications, which replication omits.

use twofold_redis::{event::Event, resp::Reply};

use super::{
    skipped::{Skipped, lacks},
    target::Target,
};
use crate::redis::{
    connection::Connection,
    stop::{Result, Stop},
};

const NAME: &str = "notify-keyspace-events";

fn get(connection: &mut Connection) -> Result<String> {
    let reply = connection.call(&["CONFIG", "GET", NAME])?.into_items();
    Ok(String::from_utf8_lossy(reply.get(1).and_then(Reply::as_bytes).unwrap_or_default()).into())
}

/// The source's letters, as far as the cluster supports them.
pub fn read(source: &mut Connection, skipped: &Skipped) -> Result<String> {
    let letters = match get(source) {
        Err(Stop::Refused(problem)) => return skipped.omit(NAME, &problem).map(|()| String::new()),
        letters => letters?,
    };
    // These name all classes, the two kinds of channel, and the events of modules.
    let is_known = |&letter: &char| {
        "AKEd".contains(letter) || (0..).map_while(Event::of_code).any(|event| event.class() == letter)
    };
    let (known, others): (String, String) = letters.chars().partition(is_known);
    if !others.is_empty() {
        skipped.omit(&format!("`{others}` of {NAME}"), &lacks("these events"))?;
    }
    Ok(known)
}

/// Keeps what the cluster's owner has set if the source has no notifications. Only a change needs SUPER.
pub fn write(target: &mut Target, letters: &str) -> Result<()> {
    if letters.is_empty() || target.request(get)? == letters {
        return Ok(());
    }
    let set = target.request(|connection| connection.call(&["CONFIG", "SET", NAME, letters]));
    set.map(drop).map_err(|stop| stop.about(&format!("cannot set {NAME} to {letters}")))
}
