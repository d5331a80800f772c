//! Readers that copy, lag and resume at random. All must see the same history.

use std::collections::BTreeMap;

use twofold_proto::{error::Error, ids::Epoch, random::Random};
use twofold_stream::{Event, Feed, Position, Start, feed};

use super::{
    Shared,
    contents::{Contents, Summary},
    pause,
    port::Port,
};

/// The catalog version and the rows at each checkpoint of one copy and its continuations.
#[derive(Default)]
pub struct History {
    /// A stream can start with a later catalog than that of its epoch.
    first_catalog: u64,
    states: BTreeMap<Epoch, (u64, Summary)>,
}

impl History {
    pub fn latest(&self) -> Option<&Summary> {
        self.states.values().next_back().map(|(_, summary)| summary)
    }

    /// The state at an epoch within its range.
    pub fn at(&self, epoch: Epoch) -> Option<&(u64, Summary)> {
        self.states.range(epoch..).next().and(self.states.range(..=epoch).next_back()).map(|(_, state)| state)
    }

    /// Panics if the two differ at an epoch that both have.
    pub fn compare(&self, other: &History) {
        for (&epoch, own) in &self.states {
            let is_comparable =
                |theirs: &&(u64, Summary)| own.0.min(theirs.0) >= self.first_catalog.max(other.first_catalog);
            if let Some(theirs) = other.at(epoch).filter(is_comparable) {
                assert_eq!(own, theirs, "two streams differ at epoch {epoch}");
            }
        }
    }
}

pub async fn open(port: &Port, start: Start, random: &mut Random) -> Result<Feed<Port>, Error> {
    let mut feed = Feed::open(port.clone(), start, Box::new(feed::everything)).await?;
    feed.window_bytes = *random.pick(&[2_000, 20_000, feed.window_bytes]);
    Ok(feed)
}

/// A cluster's current contents.
pub async fn copy(port: &Port, random: &mut Random) -> Result<Contents, Error> {
    let (mut feed, mut contents) = (open(port, Start::Copy, random).await?, Contents::default());
    loop {
        match feed.next().await? {
            Event::Checkpoint { .. } => return Ok(contents),
            event => contents.apply(&event),
        }
    }
}

/// Reads forever. A restless reader also starts new copies, and goes back to old tokens.
pub async fn read(port: Port, shared: Shared, mut random: Random, is_restless: bool) {
    let mut saved: Vec<(Position, Contents)> = Vec::new();
    loop {
        if is_restless && !shared.borrow().is_ending {
            pause(&port, &mut random, 1500).await;
            saved.truncate(random.below(2 * saved.len() as u64 + 1) as usize);
        }
        let history = shared.borrow().histories.len();
        shared.borrow_mut().histories.push(History::default());
        let result: Result<(), Error> = async {
            let (start, mut contents) = match saved.last().cloned() {
                Some((position, contents)) => (Start::After(position), contents),
                None => (Start::Copy, Contents::default()),
            };
            let (mut feed, mut newest) = (open(&port, start, &mut random).await?, Epoch::default());
            (feed.has_before_images, contents.checked_before_images) = (true, Some(0));
            let first = feed.position();
            shared.borrow_mut().histories[history].first_catalog = first.catalog;
            loop {
                let event = feed.next().await?;
                if let Some((epoch, _)) = event.moment() {
                    assert!(std::mem::replace(&mut newest, epoch) <= epoch, "epoch {epoch} is out of order");
                }
                contents.apply(&event);
                let Event::Checkpoint { position, .. } = event else { continue };
                let mut shared = shared.borrow_mut();
                shared.histories[history]
                    .states
                    .insert(position.epoch, (position.catalog, contents.summary()));
                if start != Start::Copy && position.epoch.restart() > first.epoch.restart() {
                    shared.mark("a token was resumed across a system restart");
                }
                if contents.checked_before_images.replace(0) > Some(0) {
                    shared.mark("a before-image was checked");
                    if position.epoch.restart() > first.epoch.restart() {
                        shared.mark("a before-image was checked after a system restart");
                    }
                }
                if saved.is_empty() || random.one_in(40) {
                    saved.push((position, contents.clone()));
                }
                if !is_restless {
                    shared.steady = history;
                } else if random.one_in(150) {
                    return Ok(());
                }
            }
        }
        .await;
        if result.is_err_and(|error| shared.borrow_mut().failed(&error)) {
            saved.clear();
        }
        pause(&port, &mut random, 50).await;
    }
}
