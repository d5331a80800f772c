//! How the leader keeps the catalog's [`SqlSettings`] in line with its file and with `twofold config set`.

use twofold_proto::{
    catalog::{
        delta::CatalogDelta,
        sql_profile::{INNODB_LOCK_WAIT, SqlProfile, SqlSettings},
    },
    error::{Error, ErrorCode},
    message::{Catalog, CatalogChange},
    time::Time,
};

use super::{
    Effect, ManagementNode,
    settings::{StoredSetting, describe_change},
};
use crate::{
    config::{self, DURABILITY, LOCK_WAIT_TIMEOUT, READ_ONLY, REPEATABLE_READ, SQL_PROFILE},
    events::Event,
    register::{Command, Origin, first_table},
};

/// What a leader knows beyond the catalog. It is reset when the leader changes.
#[derive(Debug, Default)]
pub(super) struct SqlState {
    /// Whether this node's file was rejected, so that its profile does not count.
    pub is_file_rejected: bool,
    /// The change in flight.
    proposed: Option<(Origin, SqlSettings)>,
    /// Settings that the catalog could not take. They are tried again after the next `twofold config set`.
    pub refused: Option<SqlSettings>,
}

impl ManagementNode {
    /// Adds what this node's file says about SQL.
    #[must_use]
    pub fn with_sql_settings(self, file_sql: SqlSettings) -> ManagementNode {
        ManagementNode { file_sql, ..self }
    }

    pub(super) fn sql_settings(&self) -> SqlSettings {
        self.register.definitions().sql_settings()
    }

    /// The profile according to this node's file.
    pub(super) fn file_profile(&self, present: SqlSettings) -> SqlProfile {
        if self.file_sql.is_explicit { self.file_sql.profile } else { present.default_profile() }
    }

    /// The settings that the catalog should hold.
    pub(super) fn wanted_sql_settings(&self) -> SqlSettings {
        self.sql_settings_after(self.sql_settings())
    }

    fn sql_settings_after(&self, present: SqlSettings) -> SqlSettings {
        let requested = self.setting.as_ref().and_then(|setting| setting.stored);
        let (profile, is_explicit) = match requested {
            Some(StoredSetting::Profile(profile)) => {
                (profile.unwrap_or(self.file_profile(present)), profile.is_some())
            }
            _ if present.is_explicit || self.sql.is_file_rejected => (present.profile, present.is_explicit),
            _ => (self.file_profile(present), false),
        };
        let overrides =
            |key, is_in_file| profile == SqlProfile::Innodb && (is_in_file || self.register.is_set(key));
        SqlSettings {
            profile,
            is_explicit,
            has_repeatable_read: overrides(REPEATABLE_READ, self.file_sql.has_repeatable_read),
            has_lock_wait_timeout: overrides(LOCK_WAIT_TIMEOUT, self.file_sql.has_lock_wait_timeout),
            is_read_only: match requested {
                Some(StoredSetting::ReadOnly(is_on)) => is_on,
                _ => present.is_read_only,
            },
            durability: match requested {
                Some(StoredSetting::Durability(durability)) => durability,
                _ => present.durability,
            },
            initial_profile: present.initial_profile,
        }
    }

    /// Names the settings that override the profile, for the answer to a change of it.
    pub(super) fn describe_overrides(&self) -> String {
        let sql = self.sql_settings();
        let keys =
            [(REPEATABLE_READ, sql.has_repeatable_read), (LOCK_WAIT_TIMEOUT, sql.has_lock_wait_timeout)];
        let describe = |(key, _)| {
            format!(
                "; {key} = {} overrides the profile",
                config::value(self.config(), key).unwrap_or_default()
            )
        };
        keys.into_iter().filter(|(_, is_given)| *is_given).map(describe).collect()
    }

    /// As leader: proposes a change of the catalog if it has other settings than it should. Returns whether it did.
    pub(super) fn propose_sql_settings(&mut self, now: Time) -> bool {
        if self.sql.proposed.is_some() {
            return false;
        }
        let (present, wanted) = (self.sql_settings(), self.wanted_sql_settings());
        if wanted == present || self.sql.refused == Some(wanted) || self.objection_to_change(now).is_some() {
            return false;
        }
        let mut catalog = self.register.catalog().clone();
        catalog.next_table = catalog.next_table.max(first_table(self.register.view().number));
        wanted.store(&mut catalog);
        let change =
            CatalogChange::Patch(CatalogDelta::between(self.register.catalog(), &catalog).to_bytes());
        let source = match wanted.is_explicit {
            true => "set by `twofold config set`".into(),
            false => format!("taken from the twofold.toml of {}", self.name(self.id)),
        };
        let is_news = (present.profile, present.is_explicit) != (wanted.profile, wanted.is_explicit);
        let event =
            is_news.then(|| Event::news(format!("{}: {source}", describe(present.profile, wanted.profile))));
        let values = |sql: SqlSettings| {
            let durability = sql.durability.unwrap_or(self.config().durability);
            [(READ_ONLY, sql.is_read_only.to_string()), (DURABILITY, format!("\"{durability}\""))]
        };
        let switched = values(present).into_iter().zip(values(wanted)).filter(|(old, new)| old != new).map(
            |((key, old), (_, new))| {
                Event::news(format!("{}: set by `twofold config set`", describe_change(key, &old, &new)))
            },
        );
        self.last_change += 1;
        let origin =
            Origin { node: self.id, incarnation: self.links.incarnation(), number: self.last_change };
        let is_proposed =
            self.propose(Command::Catalog { origin, change }, event.into_iter().chain(switched).collect());
        self.sql.proposed = is_proposed.then_some((origin, wanted));
        is_proposed
    }

    /// Takes the result of any change of the catalog. A change of the settings that another one overtook is proposed again.
    pub(super) fn sql_settings_applied(
        &mut self,
        origin: Origin,
        result: &Result<u64, Error>,
        effects: &mut Vec<Effect>,
    ) {
        if let Some((_, wanted)) = self.sql.proposed.take_if(|(own, _)| *own == origin)
            && let Err(error) = result
            && error.code != ErrorCode::TableChanged
        {
            self.sql.refused = Some(wanted);
            self.tell(Event::warning(format!("cannot store `{SQL_PROFILE}`: {}", error.text)));
            self.end_setting(Err(error.clone()), effects);
        }
    }

    /// Keeps the profile of a rebuilt catalog if this node's file names none: the file may have been lost with the store.
    pub(super) fn keep_profile(&self, catalog: &mut Catalog) {
        let sql = SqlSettings::of(catalog);
        if sql.profile != sql.default_profile() && !sql.is_explicit && !self.file_sql.is_explicit {
            SqlSettings { is_explicit: true, ..sql }.store(catalog);
        }
    }

    /// The settings for `twofold config show`. Until the cluster has begun, they are those of a new one.
    pub(super) fn shown_sql_settings(&self) -> SqlSettings {
        let new = SqlSettings { initial_profile: Some(SqlProfile::Innodb), ..SqlSettings::default() };
        let sql = if self.register.has_view() { self.sql_settings() } else { self.sql_settings_after(new) };
        match sql.profile == SqlProfile::Twofold {
            true => SqlSettings { has_repeatable_read: true, has_lock_wait_timeout: true, ..sql },
            false => sql,
        }
    }
}

/// What `twofold config show` says beside a setting that the catalog decides.
pub(super) fn profile_note(sql: SqlSettings, key: &str) -> Option<String> {
    match key {
        DURABILITY if sql.durability.is_some() => Some("set by `twofold config set` or SET GLOBAL".into()),
        REPEATABLE_READ if sql.reads_snapshots() => Some(SQL_PROFILE.into()),
        LOCK_WAIT_TIMEOUT if sql.has_innodb_timeouts() => {
            Some(format!("default; {SQL_PROFILE} makes it {} for SQL", INNODB_LOCK_WAIT.as_millis()))
        }
        _ => None,
    }
}

fn describe(before: SqlProfile, after: SqlProfile) -> String {
    let text = |profile: SqlProfile| format!("\"{}\"", profile.name());
    describe_change(SQL_PROFILE, &text(before), &text(after))
}
