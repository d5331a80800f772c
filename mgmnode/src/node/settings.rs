//! Settings that people change while the cluster runs.

use twofold_proto::{
    config::ClusterConfig,
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::ViewNumber,
};

use super::{AdminReply, Effect, ManagementNode};
use crate::{config, events::Event, notice::Notice, register::Command};

/// A change that waits to be agreed on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PendingSetting {
    request: u64,
    /// What is so then.
    done: String,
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
        let changed = config::change(present, [(key, &*value)].into_iter()).map_err(wrong)?;
        let text = |config| config::value(config, key).unwrap_or_default();
        let (before, after) = (text(present), text(&changed));
        let done = match before == after {
            true => format!("{key} is {after} (unchanged)"),
            false => format!("{key} changed from {before} to {after}"),
        };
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
        self.setting = Some(PendingSetting { request, done });
        Ok(())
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
        if self.register.view().number != ViewNumber::default() {
            if version < ClusterVersion::V11 && !usable.roster.is_initial() {
                return Err(version.unsupported("the [nodes] section", ClusterVersion::V11).text);
            }
            config::differences(&usable, &self.file)
                .try_for_each(|(key, ..)| config::check_supported(key, version))
                .and_then(|()| config::check_ports_supported(&usable, version))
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
        if let Some(PendingSetting { request, done }) = self.setting.take() {
            let reply = result.map_or_else(AdminReply::Refused, |()| AdminReply::Text(done));
            effects.push(Effect::Admin { request, reply });
        }
    }

    pub(super) fn answer_setting(&mut self, result: Result<(), String>, effects: &mut Vec<Effect>) {
        self.end_setting(result.map_err(wrong), effects);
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
        config::write(config, |key| {
            let value = |config: &ClusterConfig| config::value(config, key).unwrap_or_default();
            let source = match (self.register.is_set(key), value(config) == value(&defaults)) {
                (true, _) => "set by `twofold config set`",
                // The file may say so, too.
                (false, true) => "default",
                (false, false) => "twofold.toml",
            };
            let own = value(&self.file);
            match own == value(config) {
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
