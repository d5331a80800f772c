//! SET GLOBAL, SET PERSIST and RESET PERSIST. The catalog holds the values, so they apply to all API nodes and survive restarts.

use twofold_expr::{error::SqlError, expression::Context, time_zone::TimeZone, value::Datum};
use twofold_proto::{
    catalog::delta::CatalogDelta,
    error::ErrorCode,
    message::{Catalog, CatalogChange},
};
use twofold_sql_bind::tree::Setting;

use super::{Runner, read_only::is_read_only_setting};
use crate::{catalog::changed, context::SessionContext};

const GLOBAL: &str = "global.";

/// Whether a part of a SET statement is for [`Runner::set_globals`].
pub(super) fn is_global_setting(setting: &Setting) -> bool {
    matches!(setting, Setting::Variable(name, _) if name.starts_with(GLOBAL))
}

impl SessionContext {
    /// Gives a new session the global values of its variables, also after each reset.
    pub async fn start_with_globals(&mut self) {
        self.update_settings(self.handle().now()).await;
        self.session.start_with(self.handle().tables().definitions().globals.clone());
    }

    pub(super) fn global_zone(&self) -> TimeZone {
        TimeZone::global(&self.handle().tables().definitions().globals)
    }
}

impl Runner {
    /// Applies the global settings among these.
    pub(super) async fn set_globals(
        &mut self,
        settings: &[Setting],
        row: &[Datum],
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let mut changes = Vec::new();
        for setting in settings.iter().filter(|setting| !is_read_only_setting(setting)) {
            if let Setting::Variable(name, value) = setting
                && let Some(name) = name.strip_prefix(GLOBAL)
            {
                let value = value.as_ref().map(|value| value.evaluate(row, context)).transpose()?;
                changes.extend(self.session.global_change(name, value.as_ref(), context)?);
            }
        }
        if settings.iter().any(is_read_only_setting) {
            self.set_read_only(settings, row, context).await?;
        }
        if changes.is_empty() {
            return Ok(());
        }
        self.patch_catalog(|catalog| changes.iter().for_each(|change| change.apply(&mut catalog.globals)))
            .await
    }

    /// Changes the catalog, and returns once all data nodes have the result. Even an empty change is sent, because this node may not
    /// know the latest version.
    pub(super) async fn patch_catalog(&mut self, change: impl Fn(&mut Catalog)) -> Result<(), SqlError> {
        let handle = self.handle().clone();
        loop {
            let tables = handle.tables();
            let present = tables.definitions().to_catalog();
            let mut wanted = present.clone();
            change(&mut wanted);
            match changed(&handle, CatalogChange::Patch(CatalogDelta::between(&present, &wanted).to_bytes()))
                .await
            {
                Err(error) if error.code == ErrorCode::TableChanged => {
                    self.patiently(handle.wait_for(tables.version.next())).await?;
                }
                result => break result?,
            }
        }
        self.update_settings(handle.now()).await;
        Ok(())
    }
}
