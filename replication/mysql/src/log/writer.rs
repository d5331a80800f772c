//! Reads the change stream, and appends its epochs to the log.

mod catalog;
mod counters;
mod output;

use std::{convert::Infallible, path::PathBuf};

use futures_util::future::LocalBoxFuture;
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    error::ErrorCode,
    ids::Epoch,
    operation::change::{BeforeImage, row_changes},
};
use twofold_stream::{Event, Feed, Position, Start, feed};

pub(super) use self::output::Output;
use self::{
    catalog::{Route, Tables},
    counters::Counters,
};
use super::{changes::Changes, epoch::Transaction};
use crate::{Error, Result};

/// Writes the log until that fails, as it does once another API node has taken over. Large epochs use files in `directory`.
pub fn write(handle: &Handle, directory: PathBuf) -> LocalBoxFuture<'_, Error> {
    Box::pin(async move {
        loop {
            let Err(error) = follow(handle, directory.clone()).await;
            if error.code != Some(ErrorCode::StreamGap) {
                return error;
            }
            tracing::error!("the binary log lacks changes, so its replicas will stop: {error}");
            if let Err(error) = pass_gap(handle, &error.text).await {
                return error;
            }
        }
    })
}

/// Tells replicas that changes are missing, and continues with the present.
async fn pass_gap(handle: &Handle, cause: &str) -> Result<()> {
    let (mut output, present) = (Output::claim(handle).await?, feed::head(handle).await?);
    output.events.time_ms = handle.cluster_time().0;
    output.incident(cause).await?;
    output.end_epoch(present, present);
    output.commit().await
}

struct Writer<'a> {
    handle: &'a Handle,
    output: Output,
    tables: Tables,
    counters: Counters,
    changes: Changes,
    /// Whether one of them has no before-image.
    is_incomplete: bool,
    /// Their epoch.
    epoch: Epoch,
    /// The last checkpoint.
    position: Position,
}

async fn follow(handle: &Handle, directory: PathBuf) -> Result<Infallible> {
    let mut output = Output::claim(handle).await?;
    let position = output.resume()?;
    let mut feed = Feed::open(handle.clone(), Start::After(position), Box::new(catalog::selection)).await?;
    feed.has_before_images = true;
    let Event::Schema { delta, .. } = feed.next().await? else {
        return Err(Error::new("the change stream has no catalog"));
    };
    let (tables, changes) =
        (Tables::new(handle.clone(), &delta, directory.clone())?, Changes::new(directory));
    let mut counters = Counters::new()?;
    // Only the previous writer knew which ones it owed.
    if let Some(since) = *output.counters_owed_from() {
        tables.carried().for_each(|table| counters.owe(table, Epoch(since), None));
    }
    let mut writer = Writer {
        handle,
        output,
        tables,
        counters,
        changes,
        is_incomplete: false,
        epoch: position.epoch,
        position,
    };
    loop {
        writer.take(feed.next().await?).await?;
        // This thread also serves clients.
        tokio::task::consume_budget().await;
    }
}

impl Writer<'_> {
    /// Whether the log lacks the current epoch. Earlier ones are read again only for the rows of hidden tables.
    fn is_new(&self) -> bool {
        self.epoch > self.output.epoch()
    }

    async fn take(&mut self, event: Event) -> Result<()> {
        if let Some((epoch, time)) = event.moment() {
            // There are no checkpoints while the stream copies a table that it has not had before.
            if epoch != self.epoch {
                self.write_rows().await?;
            }
            (self.epoch, self.output.events.time_ms) = (epoch, time.0);
        }
        match event {
            Event::Schema { delta, .. } => {
                let is_new = self.is_new();
                let output = is_new.then_some(&mut self.output);
                self.tables.adopt(self.handle, &delta, (self.position, self.epoch), output).await?;
                // A new table can have a counter already, and a replica can lose that of an altered one.
                let changed = delta.tables.iter().map(|entry| entry.table.id);
                for table in changed.filter(|table| self.tables.is_carried(*table)) {
                    self.counters.owe(table, self.epoch, None);
                }
            }
            Event::Changes { rows, .. } => self.add(&rows)?,
            Event::Checkpoint { position, has_more, .. } => {
                self.position = position;
                if self.is_new() {
                    self.write_rows().await?;
                    self.counters.write(self.handle, &mut self.tables, &mut self.output).await?;
                    self.output.end_epoch(position, self.tables.oldest_fill().unwrap_or(position));
                    self.output.commit_if_due(has_more).await?;
                }
            }
            Event::Copy(_) | Event::Applied { .. } => {}
        }
        Ok(())
    }

    fn add(&mut self, rows: &[u8]) -> Result<()> {
        let is_new = self.is_new();
        for change in row_changes(rows) {
            let change = change?;
            match self.tables.route(change.image.table) {
                Some(Route::Rows) if is_new => {
                    self.is_incomplete |= BeforeImage::split(change.notes.key_values)?.0.is_none();
                    self.changes.add(&change)?;
                }
                Some(Route::Parts) if is_new => self.changes.add_part(&change)?,
                Some(Route::Databases) if is_new => self.tables.databases.add(&change)?,
                Some(Route::Counters) if is_new => self.counters.add(&change, self.epoch, &self.tables)?,
                Some(Route::Accounts) if is_new => self.tables.add_account(&change)?,
                Some(Route::Fill(table)) if table == change.image.table => {
                    self.tables.fill(table).add(&change)?
                }
                Some(Route::Fill(table)) => self.tables.fill(table).add_part(&change)?,
                _ => {}
            }
        }
        Ok(())
    }

    async fn write_rows(&mut self) -> Result<()> {
        self.tables.write_accounts(&mut self.output).await?;
        self.tables.write_databases(&mut self.output).await?;
        let changes = self.changes.take();
        if std::mem::take(&mut self.is_incomplete) {
            return self
                .output
                .incident("a transaction has written rows before the binary log was enabled")
                .await;
        }
        if changes.is_empty() {
            return Ok(());
        }
        let transaction = Transaction {
            handle: self.handle,
            epoch: self.epoch,
            output: &mut self.output,
            has_begun: false,
        };
        transaction.write(changes, |table| self.tables.logged(table)).await
    }
}
