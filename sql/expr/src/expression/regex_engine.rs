//! The two engines of regular expressions. The linear one runs every pattern that it can.

use std::ops::Range;

use crate::error::{SqlError, codes};

/// The linear engine cannot look ahead. A pattern reads on instead, after an empty group whose name has this prefix. The match ends there.
pub(super) const END_GROUP: &str = "_end_of_match_";

fn is_end_group(name: Option<&str>) -> bool {
    name.is_some_and(|name| name.starts_with(END_GROUP))
}

#[derive(Debug)]
pub(super) enum Regex {
    /// The flag says that every match begins a line. As in ICU, no line begins after a final line break.
    Linear(regex::Regex, bool),
    /// For lookaround, back references, atomic groups and possessive quantifiers.
    Backtracking(Box<fancy_regex::Regex>),
}

/// A match, with the offsets of its capture groups.
pub(super) struct Captures(Vec<Option<Range<usize>>>);

impl Captures {
    pub fn whole(&self) -> Range<usize> {
        self.0[0].clone().unwrap_or_default()
    }

    /// The groups by number; the first is the whole match.
    pub fn groups(&self) -> &[Option<Range<usize>>] {
        &self.0
    }
}

pub(super) fn too_much_backtracking() -> SqlError {
    SqlError::new(codes::REGEXP_TIMEOUT, "Timeout exceeded in regular expression match.")
}

impl Regex {
    pub fn is_match(&self, text: &str) -> Result<bool, SqlError> {
        match self {
            Regex::Linear(regex, false) => Ok(regex.is_match(text)),
            Regex::Linear(..) => Ok(self.captures_at(text, 0)?.is_some()),
            Regex::Backtracking(regex) => regex.is_match(text).map_err(|_| too_much_backtracking()),
        }
    }

    /// The first match from an offset on.
    pub fn captures_at(&self, text: &str, from: usize) -> Result<Option<Captures>, SqlError> {
        Ok(match self {
            Regex::Linear(regex, begins_line) => regex
                .captures_at(text, from)
                .filter(|all| !begins_line || all.get_match().start() < text.len().max(1))
                .map(|all| {
                    let groups = |ends: bool| {
                        let named = all.iter().zip(regex.capture_names());
                        named.filter(move |(_, name)| is_end_group(*name) == ends).map(|(group, _)| group)
                    };
                    let end = groups(true).flatten().next().map_or(text.len(), |group| group.start());
                    Captures(
                        groups(false)
                            .map(|group| Some(group?.start().min(end)..group?.end().min(end)))
                            .collect(),
                    )
                }),
            Regex::Backtracking(regex) => {
                let found = regex.captures_from_pos(text, from).map_err(|_| too_much_backtracking())?;
                found.map(|all| Captures(all.iter().map(|group| Some(group?.range())).collect()))
            }
        })
    }

    /// The number of the group with this name.
    pub fn group_named(&self, name: &str) -> Option<usize> {
        match self {
            Regex::Linear(regex, _) => {
                regex.capture_names().filter(|own| !is_end_group(*own)).position(|own| own == Some(name))
            }
            Regex::Backtracking(regex) => regex.capture_names().position(|own| own == Some(name)),
        }
    }

    /// The searches that one call may make. Each can use the whole limit on backtracking.
    pub fn searches_max(&self) -> usize {
        if matches!(self, Regex::Linear(..)) { usize::MAX } else { 1024 }
    }
}
