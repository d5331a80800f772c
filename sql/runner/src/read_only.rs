//! Sets `read_only`, and refuses writes before they start while it is set or the cluster is a standby.
//!
//! Data nodes and management nodes enforce the rule. They never see an UPDATE that matches no row or a change of a counter, and
//! they would refuse a rebuild only after its copy.

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level},
    value::Datum,
};
use twofold_proto::catalog::{replication::read_only, sql_profile::SqlSettings};
use twofold_sql_accounts::privilege::Privilege;
use twofold_sql_bind::{
    session::variables::{switch, wrong_value},
    tree::{Setting, Statement},
};

use super::{
    Runner,
    transaction::table_locks::{changed_tables, has_active_locks},
};
use crate::context::SessionContext;

const READ_ONLY: &str = "global.read_only";
const SUPER_READ_ONLY: &str = "global.super_read_only";

/// Whether a part of a SET statement is for [`Runner::set_read_only`].
pub(super) fn is_read_only_setting(setting: &Setting) -> bool {
    matches!(setting, Setting::Variable(name, _) if name == READ_ONLY || name == SUPER_READ_ONLY)
}

impl SessionContext {
    /// Fails with 1290 if the statement changes a table that refuses writes.
    pub(super) fn check_cluster_writable(&self, statement: &Statement) -> Result<(), SqlError> {
        if !self.session.is_cluster_read_only() && (!self.session.has_link_targets || self.session.is_replica)
        {
            return Ok(());
        }
        let tables = self.handle().tables();
        let refusal = |name| tables.table(&self.stored_name(name).catalog()).ok()?.refusal_to_write(name);
        // Management nodes refuse the other schema changes, but cannot tell the link from MySQL from other sessions.
        let of_target = || {
            let Statement::Define(define) = statement else { return None };
            let names = self.changed_by(define, &tables);
            let mut schemas = names.iter().filter_map(|name| tables.table(name).ok());
            let target = schemas.find(|schema| schema.admits_only_link())?;
            target.refusal_to_write(&target.name)
        };
        let refused = changed_tables(statement).into_iter().find_map(refusal).or_else(of_target);
        refused.map_or(Ok(()), |error| Err(error.into()))
    }
}

impl Runner {
    /// Applies the settings of `read_only` and `super_read_only` among these. Returns once all data nodes have the result.
    pub(super) async fn set_read_only(
        &mut self,
        settings: &[Setting],
        row: &[Datum],
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        self.session.require(Privilege::Super)?;
        let (mut wanted, mut exempts_super) = (None, false);
        for setting in settings.iter().filter(|setting| is_read_only_setting(setting)) {
            let Setting::Variable(name, value) = setting else { continue };
            let value = value.as_ref().map_or(Ok(false.into()), |value| value.evaluate(row, context))?;
            let is_on =
                switch(&value).ok_or_else(|| wrong_value(name.trim_start_matches("global."), &value))?;
            // In MySQL this leaves `read_only` set, so it must not open the cluster to everyone.
            exempts_super = !is_on && name == SUPER_READ_ONLY;
            wanted = if exempts_super { wanted } else { Some(is_on) };
        }
        match wanted {
            Some(false) if self.session.replication.is_standby => return Err(read_only("read_only").into()),
            Some(is_on) if !self.session.replication.is_standby => self.store_read_only(is_on).await?,
            _ => {}
        }
        if exempts_super && self.session.is_cluster_read_only() {
            let text = "super_read_only stays ON, because read_only also applies to accounts with SUPER";
            context.warnings.borrow_mut().push(Level::Warning, SqlError::new(codes::READ_ONLY_SERVER, text));
        }
        Ok(())
    }

    async fn store_read_only(&mut self, is_read_only: bool) -> Result<(), SqlError> {
        if is_read_only && (self.transaction.is_open() || self.session.locked_tables) {
            return Err(has_active_locks());
        }
        self.patch_catalog(|catalog| {
            let settings = SqlSettings::of(catalog);
            if settings.is_read_only != is_read_only {
                SqlSettings { is_read_only, ..settings }.store(catalog);
            }
        })
        .await
    }
}
