//! Applies a schema change, or has its tables copied again.

use std::collections::BTreeSet;

use tokio::time::sleep;
use twofold_binlog::{
    Invalid,
    object::{Kind, Object},
    read::{Definition, Step},
    table::{literal, qualified},
};
use twofold_proto::placement::KeyHash;
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_bind::create_statement;
use twofold_stream::host;

use super::{Applier, HOLD_POLL_INTERVAL};
use crate::{
    Error, Result,
    inbound::{
        canonical::Draft,
        events,
        link::{self, FAILED, SKIPPED},
        marks::Mark,
        objects, recopy,
    },
};

fn relations(definition: &Definition) -> BTreeSet<TableName> {
    definition
        .objects
        .iter()
        .filter(|object| object.kind.is_relation())
        .map(|object| object.name.clone())
        .collect()
}

impl Applier<'_> {
    /// Records an attempt at the next schema change. A restart of the cluster undoes rows but not the catalog, so this is durable.
    async fn note_attempt(&mut self, note: String) -> Result<()> {
        self.state.definition = note;
        self.session.execute("SET durability = 'DISK'").await?;
        self.commit(None).await?;
        self.session.execute("SET durability = 'MEMORY'").await.map(drop)
    }

    pub(super) async fn define(
        &mut self,
        definition: std::result::Result<Box<Definition>, Invalid>,
    ) -> Result<Step> {
        let is_skipped = self.state.definition == SKIPPED;
        let is_done = match (&*self.state.definition, &definition) {
            (SKIPPED, _) => true,
            ("" | FAILED, _) | (_, Err(_)) => false,
            (_, Ok(definition)) if definition.is_repeatable => false,
            (before, _) => before != self.settled_digest().await?,
        };
        // The earlier rows belong to the tables as they were.
        self.write().await?;
        if let Ok(definition) = &definition {
            // An operator's equivalent of a skipped change is meant to differ.
            self.mark_changed(definition, !is_skipped).await?;
        }
        if !is_done {
            self.note_attempt(self.digest()).await?;
            // These are taken from the source's present state, so a change there can help.
            let is_copied = |object: &Object| object.kind.is_relation() || object.kind == Kind::Event;
            let can_copy =
                definition.as_ref().is_ok_and(|definition| definition.objects.iter().any(is_copied));
            let at_source = if can_copy { "change or drop it at the source, or " } else { "" };
            let result = match definition {
                Ok(definition) => self.change(&definition).await,
                Err(refusal) => Err(refusal.into()),
            };
            self.reset_session().await?;
            match result {
                Err(error) if error.is_temporary || error == link::superseded() => return Err(error),
                Err(error) => {
                    self.note_attempt(FAILED.into()).await?;
                    return Err(Error::new(format!(
                        "{error}; {at_source}make an equivalent change after SET twofold_replica = ON, \
                         if one is needed, and run `twofold mysql skip`"
                    )));
                }
                Ok(()) => {}
            }
        }
        self.state.definition.clear();
        Ok(self.follower.defined(self.local()))
    }

    /// Marks or unmarks the objects whose definitions a statement changes. A foreign key follows the names in its parent.
    async fn mark_changed(&mut self, definition: &Definition, is_marked: bool) -> Result<()> {
        let children = recopy::children(&self.handle.tables().newest(), &relations(definition));
        let changed: BTreeSet<Object> =
            definition.objects.iter().cloned().chain(children.iter().map(Object::table)).collect();
        self.checks.invalidate(&changed);
        // A trigger's text is the same on both sides.
        for object in changed.into_iter().filter(|object| object.kind != Kind::Trigger) {
            self.mark(Mark::Unchecked(object), is_marked).await?;
        }
        Ok(())
    }

    async fn change(&mut self, definition: &Definition) -> Result<()> {
        if let Some(name) = &definition.new_database
            && self.state.origin.databases.insert(name.clone())
        {
            link::set_origin(self.handle, &self.link.name, &self.state.origin).await?;
        }
        let (relations, statement) = (relations(definition), &definition.text);
        let reason = match &definition.needs_copy {
            Some(reason) => reason.clone(),
            None if !relations.is_empty() && self.is_unblocked() => "it ran during a copy".into(),
            None if self.computes_values(definition, &relations).await? => "it computes values".into(),
            None => match self.run_definition(definition).await {
                Err(error) if !error.is_temporary && !relations.is_empty() => {
                    "it failed on this cluster".into()
                }
                other => {
                    return other.map_err(|error| {
                        error.within(format_args!("the statement `{statement}` has failed"))
                    });
                }
            },
        };
        self.reset_session().await?;
        // This goes to the API node's log, and the statement can contain values.
        let reason = format!("the statement at {} was not applied: {reason}", self.follower.position());
        let discarded = self.discard(relations, &reason).await;
        discarded.map_err(|error| match error == link::superseded() {
            true => error,
            false => error.within(format_args!("the statement `{statement}` cannot be followed")),
        })
    }

    /// Whether the statement may give rows other values here than at the source.
    async fn computes_values(
        &mut self,
        definition: &Definition,
        tables: &BTreeSet<TableName>,
    ) -> Result<bool> {
        let (draft, database) =
            (Draft::new(self.handle.tables().newest()), definition.database.as_deref().unwrap_or("mysql"));
        let is_certain =
            |statement: &String| draft.has_certain_values(database, &definition.sql_mode, statement);
        if !definition.is_alteration || definition.statements.iter().all(is_certain) {
            return Ok(false);
        }
        for table in
            tables.iter().filter(|table| self.handle.tables().newest().table(&table.catalog()).is_ok())
        {
            if !self.session.rows(format!("SELECT 1 FROM {} LIMIT 1", qualified(table))).await?.is_empty() {
                self.session.execute("COMMIT").await?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn run_definition(&mut self, definition: &Definition) -> Result<()> {
        if definition.objects.iter().any(|object| object.kind == Kind::Event) {
            return self.check_events(&definition.objects).await;
        }
        // Unqualified names must not resolve in the database of an earlier statement.
        let database = quoted(definition.database.as_deref().unwrap_or_default());
        if self.session.execute(format!("USE {database}")).await.is_err() {
            self.session.execute("USE mysql").await?;
        }
        self.session.execute(&*definition.settings).await?;
        if let Some(zone) = &definition.time_zone {
            let zone = match &**zone {
                "SYSTEM" => self.source.system_offset(&definition.seconds.to_string()).await?,
                _ => zone.clone(),
            };
            self.session.execute(format!("SET time_zone = {}", literal(&zone))).await?;
        }
        for statement in &definition.statements {
            self.session.execute(&**statement).await?;
        }
        Ok(())
    }

    /// Events are copied when their definitions are checked. This fails unless that can succeed.
    async fn check_events(&mut self, events: &BTreeSet<Object>) -> Result<()> {
        let databases = objects::databases_of(events);
        if !events::hidden_in(&mut self.source, &databases).await?.is_empty() {
            return Err(Error::new("the user needs the privilege EVENT to copy the event"));
        }
        let is_wanted = |object: &Object| events.iter().any(|event| event.identity() == object.identity());
        for definition in
            objects::of(&mut self.source, &databases, |listed| is_wanted(&listed.object)).await?
        {
            if !definition.other_modes.is_empty() {
                return Err(Error::new(format!("Twofold lacks its sql_mode {}", definition.other_modes)));
            }
            Draft::new(self.handle.tables().newest()).add(&definition).map_err(Error::new)?;
        }
        Ok(())
    }

    /// A digest of the definitions in the link's databases. It has the tables' IDs, so that an exchange of names changes it.
    fn digest(&self) -> String {
        let (tables, databases) = (self.handle.tables().newest(), &self.state.origin.databases);
        let is_own = |name: &str| databases.contains(&TableName::from_catalog(name).database);
        let mut text = String::new();
        for table in tables.schemas().filter(|table| is_own(&table.name)) {
            text += &table.id.to_string();
            text += &create_statement(&table.name, table.table(), None, &table.constraints().declared);
        }
        for view in tables.views().filter(|view| is_own(&view.name)) {
            text.extend([&*view.name, &view.query]);
        }
        for program in tables.programs().filter(|program| databases.contains(&program.database)) {
            text.extend([&*program.database, &program.name, program.kind.keyword()]);
        }
        format!("{:032x}", u128::from_le_bytes(KeyHash::of(text.as_bytes()).0))
    }

    /// The digest of the latest catalog, once the index builds of an earlier applier have ended.
    async fn settled_digest(&self) -> Result<String> {
        host::patch(self.handle, |_| Ok(())).await?;
        let is_building = || {
            let tables = self.handle.tables().newest();
            let mut own = tables.schemas().filter(|table| table.is_link_target());
            own.any(|table| table.is_closed() || table.indexes.iter().any(|index| !index.is_public()))
        };
        while is_building() {
            sleep(HOLD_POLL_INTERVAL).await;
        }
        Ok(self.digest())
    }
}
