//! Compares the definitions that the link has changed with the source's, and so finds any statement that meant something else here.
//!
//! SHOW CREATE reports the source's present. Its result is therefore compared only after the link has passed the log's end as of that
//! time, and only if no statement on the way has touched the object.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use twofold_binlog::{
    object::{Kind, Object},
    position::Position,
};

use super::Applier;
use crate::{
    Result,
    inbound::{
        canonical::Draft,
        inventory::Listed,
        link::Hold,
        marks::Mark,
        objects::{self, Definition},
    },
};

/// How long after a schema change a busy link checks it. An idle one does so at once.
const DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Checks {
    /// When to read the source's definitions, if there are unchecked ones. `None` is at once.
    due: Option<Instant>,
    /// The definitions that were read, by [`Object::identity`], and the end of the source's log afterwards. `None` if it has no such object.
    shown: Option<(BTreeMap<Object, Option<Definition>>, Position)>,
}

impl Checks {
    /// Notes that a statement changes these objects.
    pub fn invalidate(&mut self, changed: &BTreeSet<Object>) {
        self.due.get_or_insert(Instant::now() + DELAY);
        let changed: BTreeSet<Object> = changed.iter().map(Object::identity).collect();
        if let Some((shown, _)) = &mut self.shown {
            shown.retain(|object, _| {
                !changed.contains(object) && !changed.contains(&Object::database(&object.name.database))
            });
        }
    }
}

fn by_identity(definitions: Vec<Definition>) -> BTreeMap<Object, Definition> {
    definitions.into_iter().map(|definition| (definition.object.identity(), definition)).collect()
}

impl Applier<'_> {
    pub(super) fn is_check_due(&self) -> bool {
        match &self.checks.shown {
            Some((_, end)) => self.follower.position().has_reached(end),
            None => {
                !self.marks.unchecked.is_empty() && self.checks.due.is_none_or(|due| due <= Instant::now())
            }
        }
    }

    pub(super) async fn check_definitions(&mut self) -> Result<()> {
        // Whoever holds the link at a position has kept out schema changes since then.
        let is_frozen = matches!(self.state.hold, Hold::At(_)) && self.is_held();
        if (self.checks.shown.is_none() || is_frozen) && !self.marks.unchecked.is_empty() {
            let wanted: BTreeSet<Object> = self.marks.unchecked.iter().map(Object::identity).collect();
            let is_wanted = |listed: &Listed| wanted.contains(&listed.object.identity());
            let mut found = by_identity(
                objects::of_source(&mut self.source, &objects::databases_of(&wanted), is_wanted).await?,
            );
            let shown = wanted
                .into_iter()
                .map(|object| (found.remove(&object), object))
                .map(|(found, object)| (object, found));
            self.checks.shown = Some((shown.collect(), self.source.position().await?));
        }
        let position = self.follower.position();
        let Some((shown, _)) = self.checks.shown.take_if(|(_, end)| is_frozen || position.has_reached(end))
        else {
            return Ok(());
        };
        let is_wanted = |listed: &Listed| shown.contains_key(&listed.object.identity());
        let ours = by_identity(
            objects::of_cluster(
                &self.handle.tables().newest(),
                &mut *self.session,
                &objects::databases_of(shown.keys()),
                is_wanted,
            )
            .await?,
        );
        let mut differing = BTreeSet::new();
        for (object, theirs) in shown
            .iter()
            .filter(|(object, _)| !(object.kind.is_relation() && self.marks.stale.contains(&object.name)))
            .collect::<Vec<_>>()
        {
            if !self.reconcile(theirs.as_ref(), ours.get(object)).await? {
                differing.insert(object.name.clone());
            }
        }
        self.reset_session().await?;
        self.discard(differing, "a definition differs from the source's").await?;
        for object in
            self.marks.unchecked.clone().into_iter().filter(|object| shown.contains_key(&object.identity()))
        {
            self.mark(Mark::Unchecked(object), false).await?;
        }
        self.checks.due = (!self.marks.unchecked.is_empty()).then(|| Instant::now() + DELAY);
        self.follower.adopt(self.local());
        self.commit(None).await
    }

    /// Gives an object without rows the source's definition. Returns false for a table or view that must be copied again.
    async fn reconcile(&mut self, theirs: Option<&Definition>, ours: Option<&Definition>) -> Result<bool> {
        let canonical = |definition| Draft::new(self.handle.tables().newest()).add(definition);
        let Some(theirs) = theirs else {
            if let Some(event) = ours.filter(|ours| ours.object.kind == Kind::Event) {
                objects::drop_object(&mut *self.session, &event.object).await?;
            }
            return Ok(ours.is_none_or(|ours| !ours.object.kind.is_relation()));
        };
        let (kind, wanted) = (theirs.object.kind, canonical(theirs));
        if kind.is_relation() && ours.is_none_or(|ours| ours.object.kind != kind) {
            return Ok(kind == Kind::Table && wanted.is_err());
        }
        let found = ours.and_then(|ours| canonical(ours).ok());
        match wanted {
            Ok(wanted) if kind == Kind::Table => Ok(found.is_some_and(|found| wanted.is_matched_by(&found))
                && wanted.obstacle(theirs, &self.state.origin.scope(), self.source.is_mariadb).is_none()),
            Ok(wanted) if Some(&wanted) == found.as_ref() && kind != Kind::Event => Ok(true),
            // Ours is then an operator's equivalent. A view may only lack the functions that it calls.
            Err(_) if kind != Kind::View => Ok(true),
            _ => match theirs.replace(&mut *self.session).await {
                // If it reads a stale table, it is copied with that.
                Err(error) if kind == Kind::View && !error.is_temporary => Ok(self.marks.stale.is_empty()),
                other => other
                    .map(|()| true)
                    .map_err(|error| error.within(format_args!("cannot copy {}", theirs.object))),
            },
        }
    }
}
