//! Restores and replication links, with interruptions.

use twofold_proto::{
    catalog::replication::Stamp, error::Error, operation::change::row_changes, random::Random, time::Duration,
};
use twofold_stream::{
    Event, Start, host,
    replication::{Applier, Mode, Source, link},
    restore::{Choice, Restore},
};

use super::{
    Shared,
    contents::{Contents, digest},
    pause,
    port::Port,
    readers,
};

/// Takes backups, continues each to a random point, and restores it over the previous one.
pub async fn restore(source: Port, target: Port, shared: Shared, mut random: Random) {
    loop {
        let result: Result<(), Error> = async {
            let (mut feed, mut events) =
                (readers::open(&source, Start::Copy, &mut random).await?, Vec::new());
            let (mut expected, odds) = (Contents::default(), *random.pick(&[1, 30]));
            while !(matches!(events.last(), Some(Event::Checkpoint { .. })) && random.one_in(odds)) {
                events.push(feed.next().await?);
            }
            events.iter().for_each(|event| expected.apply(event));
            let choice = Choice { overwrite: true, ..Choice::default() };
            let mut restore =
                Restore::begin_as(target.clone(), &expected.catalog, choice, None, random.next_u64()).await?;
            for event in &events {
                restore.apply(event).await?;
            }
            if random.one_in(8) {
                return restore.abandon().await;
            }
            restore.finish().await?;
            let (expected, mut found) =
                (expected.summary(), readers::copy(&target, &mut random).await?.summary());
            // Tables that the source has dropped stay.
            found.retain(|name, _| expected.contains_key(name));
            assert_eq!(found, expected, "the restored tables differ from the backup");
            shared.borrow_mut().mark("a restore was checked");
            Ok(())
        }
        .await;
        result.unwrap_or_else(|error| _ = shared.borrow_mut().failed(&error));
        pause(&source, &mut random, 1000).await;
    }
}

/// Runs the link `name` of `target` forever, and cuts it now and then.
pub async fn replicate(
    source: Port,
    target: Port,
    name: String,
    mode: Mode,
    shared: Shared,
    mut random: Random,
) {
    loop {
        let result: Result<(), Error> = async {
            let mut applier =
                Applier::start(target.clone(), &name, |values| format!("{:?}", values.last())).await?;
            if let Some(position) = applier.position().filter(|_| mode == Mode::Standby) {
                let found = readers::copy(&target, &mut random).await?;
                let is_published = found.catalog.tables.iter().all(|table| !table.purpose().is_hidden());
                shared.borrow_mut().standby_states.extend(is_published.then(|| (position, found.summary())));
            }
            let identity = host::catalog(&target).await?.identity;
            let mut sender = Source::open(source.clone(), mode, applier.position(), identity).await?;
            let cut_at = source.now() + Duration::from_millis(random.below(4000));
            while source.now() < cut_at || shared.borrow().is_ending {
                let event = sender.next().await?;
                if let Event::Copy(rows) | Event::Changes { rows, .. } = &event {
                    let mut shared = shared.borrow_mut();
                    shared.last_shipment = source.now();
                    for change in
                        row_changes(rows).flatten().filter(|change| change.notes.stamp != Stamp::NONE)
                    {
                        let winner = shared.winners.entry(change.image.key.to_vec()).or_default();
                        *winner = (change.notes.stamp, digest(&change.image)).max(*winner);
                    }
                }
                applier.apply(event).await?;
            }
            let longest = if mode == Mode::Active && random.one_in(4) { 8000 } else { 300 };
            pause(&source, &mut random, longest).await;
            Ok(())
        }
        .await;
        let has_gap = result.is_err_and(|error| shared.borrow_mut().failed(&error));
        if (has_gap || random.one_in(5) && shared.borrow().repeats_copies)
            && link::close_gap(&target, &name).await.is_ok()
        {
            shared.borrow_mut().mark("a link was copied again");
        }
        pause(&source, &mut random, 50).await;
    }
}
