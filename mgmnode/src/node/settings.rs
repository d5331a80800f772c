//! Settings that people change while the cluster runs.

use twofold_proto::{
    Durability,
    catalog::{
        replication::read_only,
        sql_profile::{SqlProfile, SqlSettings},
    },
    config::ClusterConfig,
    error::{Error, ErrorCode},
    time::Time,
};

use super::{AdminReply, Effect, ManagementNode, requests::CHANGE_TIMEOUT, sql_profile::profile_note};
use crate::{
    config::{self, DURABILITY, LOCK_WAIT_TIMEOUT, READ_ONLY, REPEATABLE_READ, SQL_PROFILE},
    events::Event,
    notice::Notice,
    register::Command,
};

/// A change that waits to be agreed on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PendingSetting {
    request: u64,
    /// What is so then.
    done: String,
    key: &'static str,
    pub stored: Option<StoredSetting>,
    /// Set once only the catalog's SQL settings are still to follow: when to stop waiting for them.
    deadline: Option<Time>,
}

/// The new value of a setting that the catalog holds. `None` follows the files again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StoredSetting {
    Profile(Option<SqlProfile>),
    ReadOnly(bool),
    Durability(Option<Durability>),
}

pub(super) fn describe_change(key: &str, before: &str, after: &str) -> String {
    match before == after {
        true => format!("{key} is {after} (unchanged)"),
        false => format!("{key} changed from {before} to {after}"),
    }
}

fn wrong(text: String) -> Error {
    Error::new(ErrorCode::BadSetting, text)
}

impl ManagementNode {
    /// Has a setting changed, or go by the files again if there is no value; answered later.
    ///
    /// # Errors
    /// If this node does not lead, or the setting cannot have this value.
    pub(super) fn begin_setting(
        &mut self,
        request: u64,
        key: &str,
        value: Option<&str>,
    ) -> Result<(), Error> {
        let key = config::changeable(key).map_err(wrong)?;
        let is_set = value.is_some();
        let value = match value {
            Some(value) => config::quoted(value).map_err(|problem| wrong(format!("`{key}`: {problem}")))?,
            None => config::value(&self.file, key).unwrap_or_default(),
        };
        let Some(present) = self.register.config().filter(|_| self.leading.is_some() && self.config_settled)
        else {
            return Err(self.no_leader());
        };
        if self.is_behind() {
            return Err(self.loss(self.last_step).unwrap_or_else(|| self.no_leader()));
        }
        if self.setting.is_some() {
            return Err(Error::new(ErrorCode::Overloaded, "another setting is being changed"));
        }
        config::check_supported(key, self.register.version())?;
        self.sql.refused = None;
        if let Some((stored, done)) = self.stored_setting(key, &value, is_set)? {
            self.objection_to_change(self.last_step).map_or(Ok(()), Err)?;
            let deadline = Some(self.last_step + CHANGE_TIMEOUT);
            self.setting = Some(PendingSetting { request, done, key, stored: Some(stored), deadline });
            self.evaluate = true;
            return Ok(());
        }
        let changed = config::change(present, [(key, &*value)].into_iter()).map_err(wrong)?;
        let text = |config: &ClusterConfig| config::value(config, key).unwrap_or_default();
        let after = text(&changed);
        let sql = self.sql_settings();
        let next_sql =
            SqlSettings { has_repeatable_read: is_set || self.file_sql.has_repeatable_read, ..sql };
        let done = describe_change(
            key,
            &text(&config::in_effect(present, sql)),
            &text(&config::in_effect(&changed, next_sql)),
        );
        let pending = PendingSetting { request, done: done.clone(), key, stored: None, deadline: None };
        let (key, version) = (key.into(), self.next_version());
        let (command, event) = match is_set {
            true => {
                (Command::Set { key, value: after, version }, format!("{done}: set by `twofold config set`"))
            }
            false => {
                let event = format!("{done}: reset to the twofold.toml value by `twofold config unset`");
                (Command::Unset { key, value: after, version }, event)
            }
        };
        let event = Event::news(event);
        if !self.propose(command, vec![event]) {
            return Err(self.no_leader());
        }
        self.setting = Some(pending);
        Ok(())
    }

    /// Checks the value of a setting that the catalog holds, and describes the change. Returns `None` for other settings.
    fn stored_setting(
        &self,
        key: &str,
        value: &str,
        is_set: bool,
    ) -> Result<Option<(StoredSetting, String)>, Error> {
        let sql = self.sql_settings();
        let (stored, before, after) = match key {
            READ_ONLY => {
                let read_only = match value.trim_matches('"').to_lowercase().as_str() {
                    "true" | "on" | "1" => true,
                    "false" | "off" | "0" => false,
                    _ if !is_set => false,
                    _ => return Err(wrong(format!("`{key}` is {value}; it must be true or false"))),
                };
                (StoredSetting::ReadOnly(read_only), sql.is_read_only.to_string(), read_only.to_string())
            }
            SQL_PROFILE => {
                let requested = is_set.then(|| config::parse_profile(value)).transpose().map_err(wrong)?;
                let [before, after] = [sql.profile, requested.unwrap_or(self.file_profile(sql))]
                    .map(|profile| format!("\"{}\"", profile.name()));
                (StoredSetting::Profile(requested), before, after)
            }
            DURABILITY if self.register.definitions().replication.standby.is_some() => {
                return Err(read_only("`durability`"));
            }
            DURABILITY => {
                let present = self.config();
                let changed = config::change(present, [(key, value)].into_iter()).map_err(wrong)?;
                let requested = is_set.then_some(changed.durability);
                let [before, after] = [sql.durability, requested]
                    .map(|choice| format!("\"{}\"", choice.unwrap_or(present.durability)));
                (StoredSetting::Durability(requested), before, after)
            }
            _ => return Ok(None),
        };
        Ok(Some((stored, describe_change(key, &before, &after))))
    }

    /// This node's file, as it can be proposed at the cluster version.
    ///
    /// A new cluster gets its version with its first view, which needs a config. Until then, newer settings are left
    /// out. The leader proposes the file again when the version rises.
    ///
    /// # Errors
    /// If the file changes a setting that the version of an established cluster lacks.
    pub(super) fn usable_file(&self) -> Result<ClusterConfig, String> {
        let version = self.register.version();
        let usable = config::supported_part(&self.file, version);
        if self.register.has_view() {
            config::differences(&usable, &self.file)
                .try_for_each(|(key, ..)| config::check_supported(key, version))
                .map_err(|error| error.text.to_string())?;
        }
        Ok(usable)
    }

    /// The version of the next config.
    pub(super) fn next_version(&self) -> u64 {
        let next = self.register.config().map_or(0, |config| config.version + 1);
        next.max(self.wall_clock(self.last_step))
    }

    /// It was agreed on, or is void.
    pub(super) fn end_setting(&mut self, result: Result<(), Error>, effects: &mut Vec<Effect>) {
        if let Some(PendingSetting { request, done, .. }) = self.setting.take() {
            let reply = result.map_or_else(AdminReply::Refused, |()| AdminReply::Text(done));
            effects.push(Effect::Admin { request, reply });
        }
    }

    pub(super) fn answer_setting(&mut self, result: Result<(), String>, effects: &mut Vec<Effect>) {
        let overrides_profile = self.sql_settings() != self.wanted_sql_settings()
            && self.objection_to_change(self.last_step).is_none();
        match &mut self.setting {
            // The result is that of a former leader's change.
            Some(setting) if setting.deadline.is_some() => {}
            Some(setting)
                if result.is_ok()
                    && overrides_profile
                    && [REPEATABLE_READ, LOCK_WAIT_TIMEOUT].contains(&setting.key) =>
            {
                setting.deadline = Some(self.last_step + CHANGE_TIMEOUT);
            }
            _ => self.end_setting(result.map_err(wrong), effects),
        }
    }

    /// Answers a change that affects the SQL settings, once the data nodes have them on disk.
    pub(super) fn finish_setting(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Some(deadline) = self.setting.as_ref().and_then(|setting| setting.deadline) else { return };
        let version = self.register.definitions().version;
        let is_done = self.sql_settings() == self.wanted_sql_settings()
            && self
                .register
                .view()
                .up_members()
                .all(|member| self.report_of(member).is_some_and(|report| report.catalog >= version));
        if is_done {
            let overrides = self.describe_overrides();
            if let Some(setting) = self.setting.as_mut().filter(|setting| setting.key == SQL_PROFILE) {
                setting.done += &overrides;
            }
            self.end_setting(Ok(()), effects);
        } else if now >= deadline {
            let text =
                "not all data nodes stored the setting in time; check its value with `twofold config show`";
            self.end_setting(Err(Error::new(ErrorCode::OutcomePending, text)), effects);
        }
    }

    /// This node has stopped leading, or begun to.
    pub(super) fn fail_setting(&mut self, effects: &mut Vec<Effect>) {
        let text = "the management leader changed before the setting was committed; check its value with \
         `twofold config show`";
        self.end_setting(Err(Error::new(ErrorCode::OutcomePending, text)), effects);
    }

    /// The config by which the cluster goes, as far as it is known here, as a file; it says where each setting comes from.
    pub(super) fn describe_config(&self) -> String {
        let (config, defaults) = (&self.config().with_newer_nodes_of(&self.file), ClusterConfig::default());
        let sql = self.shown_sql_settings();
        let note = match sql.is_read_only {
            true => {
                format!("# {READ_ONLY} is true; `twofold config set {READ_ONLY} false` allows writes again\n")
            }
            false => String::new(),
        };
        note + &config::write_with_sql(config, sql, |key| {
            if let Some(note) = profile_note(sql, key) {
                return note;
            }
            let value = |config, profile: SqlProfile| {
                config::value(config, key).unwrap_or_else(|| format!("\"{}\"", profile.name()))
            };
            let is_set = if key == SQL_PROFILE { sql.is_explicit } else { self.register.is_set(key) };
            let present = value(config, sql.profile);
            let source = match (is_set, present == value(&defaults, sql.default_profile())) {
                (true, _) => "set by `twofold config set`",
                // The file may say so, too.
                (false, true) => "default",
                (false, false) => "twofold.toml",
            };
            let own = value(&self.file, self.file_profile(sql));
            match own == present {
                true => source.into(),
                false => format!("{source}; the twofold.toml of {} has {own}", self.name(self.id)),
            }
        })
    }

    /// Says once in its log that the cluster goes by something else than this node's file.
    pub(super) fn compare_file(&mut self, effects: &mut Vec<Effect>) {
        let Some(config) = self.register.config().filter(|_| !self.compared && !self.is_settling()) else {
            return;
        };
        // Settings that the cluster version lacks are either about to be applied, or reported by the leader.
        let file = config::supported_part(&self.file, self.register.version());
        let differences: Vec<String> = config::differences(config, &file)
            .map(|(key, present, own)| format!("{key} is {present}, not {own}"))
            .collect();
        self.compared = true;
        if !differences.is_empty() {
            effects.push(Effect::Notice(Notice::FileDiffers(differences.join(", "))));
        }
    }
}
