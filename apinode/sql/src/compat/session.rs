//! The predecessors of [`BindScope`](crate::session::BindScope), and of other methods of a session.

use std::sync::Arc;

use twofold_proto::collation::{Collation, Collator};

use crate::{
    account::Grants,
    error::SqlError,
    session::{Session, TemporaryNames},
    sql_mode::SqlMode,
    time_zone::TimeZone,
};

/// The default database, the collation of literals, and the user's privileges.
#[deprecated(note = "lacks some settings that affect binding")]
pub type Scope = (Option<String>, Collation, Arc<Grants>);

/// A [`Scope`] with the time zone, the SQL mode and the temporary tables. A locale is listed among those under the empty name.
#[deprecated(note = "lacks some settings that affect binding")]
pub type PlanScope = (Scope, TimeZone, SqlMode, TemporaryNames);

impl Session {
    /// Returns a collation that a statement names.
    ///
    /// # Errors
    /// 1235 if the cluster version is too old for it.
    #[deprecated(note = "lacks the accent-sensitive collations")]
    pub fn check_collation(&self, collation: Collation) -> Result<Collation, SqlError> {
        self.check_collator(collation.into()).map(Collator::base)
    }

    /// What plans of its statements hold for.
    #[deprecated(note = "lacks some settings that affect binding")]
    pub fn scope(&self) -> Scope {
        (self.database.clone(), self.collation(), self.identity.grants.clone())
    }

    /// The sessions that can share plans with this one have the same.
    #[deprecated(note = "lacks some settings that affect binding")]
    pub fn plan_scope(&self) -> PlanScope {
        let mut names = self.temporary_tables.clone();
        if let Some(locale) = self.locale {
            Arc::make_mut(names.get_or_insert_default()).insert(String::new(), locale.name().to_owned());
        }
        (self.scope(), self.time_zone().clone(), self.sql_mode, names)
    }
}
