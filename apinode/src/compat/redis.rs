//! Operations of the Redis engine that its commands now perform in other ways.

use twofold_redis::{event::Event, layout, value::OwnedValue};

use crate::redis::{
    Engine, Stop, Transaction,
    keyspace::walk::{Heads, count_live},
    stop::Retries,
    transaction::Name,
};

/// The number of keys in a database. In a large one it can include expired keys, as in Redis.
#[deprecated(note = "run DBSIZE")]
pub async fn size(engine: &Engine, db: u8) -> Result<u64, Stop> {
    let mut retries = Retries::default();
    while let Some(database) = engine.existing(db) {
        let cluster = engine.cluster();
        match count_live(&Heads {
            cluster,
            schema: database.heads.clone(),
            now: cluster.time(),
            snapshot: None,
        })
        .await
        {
            Ok(count) => return Ok(count),
            Err(stop) => retries.after(engine.cluster(), stop).await?,
        }
    }
    Ok(0)
}

impl Transaction<'_> {
    /// A copy of a key's value. This takes time in proportion to its size.
    #[deprecated(note = "run COPY or DUMP")]
    pub async fn load(&mut self, db: u8, key: &[u8]) -> Result<OwnedValue, Stop> {
        layout::check_key(key)?;
        self.lock([(db, key, false)]).await?;
        let name = Name::new(db, key);
        match &self.state(&name).local {
            Some(value) => Ok(value.clone()),
            None => Box::pin(self.read_value(&name)).await,
        }
    }

    /// Replaces a key's value and expiry time. An absent value deletes the key.
    #[deprecated(note = "run COPY or RESTORE")]
    pub async fn store(&mut self, db: u8, key: &[u8], value: OwnedValue) -> Result<(), Stop> {
        let event = if value.key_type().is_some() { Event::Restore } else { Event::Del };
        self.replace(db, key, value, event).await
    }
}
