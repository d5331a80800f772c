//! Presents the client's tables to the runner.

use std::sync::Arc;

use twofold_apinode::{
    request::CatalogVersion,
    sql::runner::{self, Iter},
};
use twofold_client::handle::Tables;
use twofold_proto::{catalog::Definitions, error::Error, schema::Schema, sql_profile::SqlSettings};

pub(super) struct KnownTables(pub Arc<Tables>);

impl runner::Tables for KnownTables {
    fn version(&self) -> CatalogVersion {
        self.0.version
    }

    fn partitions(&self) -> u16 {
        self.0.partitions
    }

    fn sql_settings(&self) -> SqlSettings {
        self.0.sql_settings()
    }

    fn table(&self, name: &str) -> Result<&Arc<Schema>, Error> {
        self.0.table(name)
    }

    fn definitions(&self) -> &Definitions {
        self.0.definitions()
    }

    fn was_truncated(&self, old: &Schema) -> bool {
        self.0.successor(old).is_some()
    }

    fn schemas_with_prefix<'t>(&'t self, prefix: &'t str) -> Iter<'t, Arc<Schema>> {
        Box::new(self.0.schemas_with_prefix(prefix))
    }

    fn hidden_names(&self) -> Iter<'_, str> {
        Box::new(self.0.hidden_names())
    }
}
