//! The global values of system variables, with which new sessions begin.

use std::sync::Arc;

use twofold_expr::{
    error::{SqlError, codes},
    expression::Context,
    value::Datum,
};
use twofold_proto::{
    Durability,
    catalog::{globals::Globals, replication::read_only},
    format::ClusterVersion,
};
use twofold_sql_accounts::privilege::Privilege;
use twofold_sql_syntax::ALL_VARIABLES;

use super::{
    Session,
    variables::{is_same, warn, wrong_value},
};

/// The session variables that SET GLOBAL can change.
const SETTABLE: [&str; 19] = [
    "block_encryption_mode",
    "cte_max_recursion_depth",
    "default_week_format",
    "div_precision_increment",
    "group_concat_max_len",
    "innodb_lock_wait_timeout",
    "interactive_timeout",
    "lc_time_names",
    "lock_wait_timeout",
    "long_query_time",
    "max_execution_time",
    "max_sp_recursion_depth",
    "net_read_timeout",
    "net_write_timeout",
    "repeatable_read",
    "sql_mode",
    "time_zone",
    "transaction_isolation",
    "wait_timeout",
];

/// One assignment of SET GLOBAL. `None` restores the default.
#[derive(Debug)]
pub enum GlobalChange {
    Durability(Option<Durability>),
    Variable(String, Option<String>),
    ResetAll,
}

impl GlobalChange {
    pub fn apply(&self, globals: &mut Globals) {
        match self {
            GlobalChange::Durability(durability) => globals.durability = *durability,
            GlobalChange::Variable(name, Some(value)) => {
                _ = globals.variables.insert(name.clone(), value.clone())
            }
            GlobalChange::Variable(name, None) => _ = globals.variables.remove(name),
            GlobalChange::ResetAll => *globals = Globals::default(),
        }
    }
}

fn current_name(name: &str) -> &str {
    if name == "tx_isolation" { "transaction_isolation" } else { name }
}

impl Session {
    /// Gives the variables of a new session their global values.
    pub fn start_with(&mut self, globals: Arc<Globals>) {
        for (name, value) in &globals.variables {
            // SET GLOBAL has checked the value.
            _ = self.set(name, Some(&value.as_str().into()), &Context::default());
        }
        self.globals = Some(globals);
    }

    /// Lets a session that began with the global values see their changes. Its own variables stay as they are.
    #[inline]
    pub fn follow_globals(&mut self, globals: &Arc<Globals>) {
        if let Some(known) = self.globals.as_mut().filter(|known| !Arc::ptr_eq(known, globals)) {
            *known = globals.clone();
        }
    }

    /// Whether it began with the global values. The server's own sessions do not.
    pub fn has_globals(&self) -> bool {
        self.globals.is_some()
    }

    /// The value that SET GLOBAL has given a variable.
    pub(super) fn global_value(&self, name: &str) -> Option<Datum> {
        Some(self.globals.as_ref()?.variables.get(current_name(name))?.as_str().into())
    }

    /// A session whose variables have the global values.
    pub fn global_scope(&self) -> Session {
        let mut scope = Session { connection: 0, ..self.with_defaults() };
        let globals = self.globals.clone().unwrap_or_default();
        scope.durability = globals.durability.or(self.cluster.map(|cluster| cluster.durability));
        scope.start_with(globals);
        scope
    }

    /// An interactive client begins with `interactive_timeout` as its `wait_timeout`.
    pub fn become_interactive(&mut self) {
        self.variables.remove("wait_timeout");
        let timeout = self.variables.get("interactive_timeout").cloned();
        self.variables.extend(timeout.map(|timeout| ("wait_timeout", timeout)));
    }

    /// Checks `SET GLOBAL name = value`, or `= DEFAULT` without a value. Returns `None` if there is nothing to store.
    pub fn global_change(
        &self,
        name: &str,
        value: Option<&Datum>,
        context: &Context<'_>,
    ) -> Result<Option<GlobalChange>, SqlError> {
        let name = current_name(name);
        // A dump from a server with GTIDs sets it.
        if name == "gtid_purged" {
            let text = "gtid_purged keeps its value, because Twofold records only its own transactions";
            warn(context, codes::NOT_SUPPORTED, text.into());
            return Ok(None);
        }
        let mut scope = self.global_scope();
        let current = (name != ALL_VARIABLES).then(|| scope.variable(name)).transpose()?;
        self.require(Privilege::Super)?;
        let is_settable = SETTABLE.contains(&name) || name == "durability" || current.is_none();
        if !is_settable || self.cluster_version < ClusterVersion::V25 || self.replication.is_standby {
            let is_unchanged = match value.zip(current) {
                // Dumps set global variables to the values that they have here.
                Some((value, current)) => is_same(&current, value),
                None => !is_settable || self.globals.as_deref().is_none_or(Globals::is_empty),
            };
            return match () {
                () if is_unchanged => Ok(None),
                () if !is_settable => Err(SqlError::not_supported(format_args!("SET GLOBAL {name}"))),
                () if self.replication.is_standby => Err(read_only("global variables").into()),
                () => Err(self.cluster_version.unsupported("SET GLOBAL", ClusterVersion::V25).into()),
            };
        }
        Ok(Some(match (name, value) {
            (ALL_VARIABLES, _) => GlobalChange::ResetAll,
            ("durability", _) => {
                let parsed = |value: &Datum| value.text().parse().map_err(|_| wrong_value(name, value));
                GlobalChange::Durability(value.map(parsed).transpose()?)
            }
            (_, None) => GlobalChange::Variable(name.to_owned(), None),
            (_, Some(_)) => {
                scope.set(name, value, context)?;
                GlobalChange::Variable(name.to_owned(), Some(scope.variable(name)?.text()))
            }
        }))
    }
}
