//! Rewrites the text of a source's definition so that it means the same here, or finds that it cannot.

use std::ops::Range;

use twofold_sql_accounts::name::quoted;
use twofold_sql_syntax::quoting::Quoting;

use super::words::{Word, words};
use crate::table::put_bytes;

/// MariaDB's default collation of utf8mb4.
pub(super) const MARIADB_COLLATION: &str = "utf8mb4_general_ci";

/// A statement, and replacements of parts of it.
pub(super) struct Text<'a> {
    text: &'a str,
    words: &'a [Word],
    edits: Vec<(Range<usize>, String)>,
}

impl<'a> Text<'a> {
    pub fn new(text: &'a str, words: &'a [Word]) -> Text<'a> {
        Text { text, words, edits: Vec::new() }
    }

    fn is(&self, at: usize, choices: &[&str]) -> bool {
        self.words.get(at).is_some_and(|word| choices.iter().any(|choice| word.is(choice)))
    }

    pub fn replace(&mut self, at: usize, new: String) {
        self.edits.extend(self.words.get(at).map(|word| (word.range.clone(), new)));
    }

    /// The text from a word on. Of two replacements of one word, the first counts.
    pub fn from(&self, at: usize) -> String {
        let mut edits: Vec<_> = self.edits.iter().collect();
        edits.sort_by_key(|(range, _)| range.start);
        let mut copied =
            at.checked_sub(1).and_then(|last| self.words.get(last)).map_or(0, |word| word.range.end);
        let mut result = String::new();
        for (range, new) in edits {
            if range.start >= copied {
                result.extend([&self.text[copied..range.start], new]);
                copied = range.end;
            }
        }
        result + &self.text[copied..]
    }

    /// Removes the clauses that only say how the source is to run it: ALGORITHM, LOCK and START TRANSACTION.
    pub fn remove_methods(&mut self) {
        for at in (1..self.words.len()).rev() {
            let value = at + 1 + usize::from(self.is(at + 1, &["="]));
            let is_method = self.is(at, &["ALGORITHM"])
                && self.is(value, &["DEFAULT", "INSTANT", "INPLACE", "NOCOPY", "COPY"])
                || self.is(at, &["LOCK"]) && self.is(value, &["DEFAULT", "NONE", "SHARED", "EXCLUSIVE"]);
            let last = match () {
                () if self.is(at, &["START"]) && self.is(at + 1, &["TRANSACTION"]) => at + 1,
                () if is_method && !self.is(at - 1, &["."]) => value,
                () => continue,
            };
            // A clause at the start of the list takes the comma after it, unless a later one has taken that.
            let comma = [at - 1, last + 1].into_iter().find(|&next| self.is(next, &[","]));
            (at..=last).chain(comma).for_each(|at| self.replace(at, " ".into()));
        }
    }

    /// The words of the column definition or the list of options that has a word, without those in parentheses.
    fn element(&self, at: usize) -> impl Iterator<Item = &Word> {
        let side = |words: Vec<&'a Word>, [open, close]: [&'static str; 2]| {
            let level = |depth: &mut u32, word: &'a Word| {
                if *depth == 0 && (word.is(close) || word.is(",")) {
                    return None;
                }
                *depth = *depth + u32::from(word.is(open)) - u32::from(word.is(close));
                Some(Some(word).filter(|_| *depth == 0))
            };
            words.into_iter().scan(0, level).flatten().collect::<Vec<_>>()
        };
        // No definition is longer, and the bound keeps the work linear.
        const REACH: usize = 256;
        let before = side(self.words[..at].iter().rev().take(REACH).collect(), [")", "("]);
        before.into_iter().chain(side(self.words[at..].iter().take(REACH).collect(), ["(", ")"]))
    }

    /// Adds a collation wherever utf8mb4 is named without one.
    pub fn name_utf8mb4_collation(&mut self, collation: &str) {
        for at in 1..self.words.len() {
            let clause = at - 1 - usize::from(at > 1 && self.is(at - 1, &["="]));
            if self.words[at].text.eq_ignore_ascii_case("utf8mb4")
                && self.is(clause, &["CHARSET", "SET"])
                && !self.element(at).any(|word| word.is("COLLATE") || word.is("BINARY"))
            {
                self.replace(at, format!("utf8mb4 COLLATE {collation}"));
            }
        }
    }

    /// Rewrites the clauses of a table that MariaDB writes otherwise than MySQL.
    pub fn translate_mariadb_table(&mut self) {
        self.expand_json();
        for at in 1..self.words.len() {
            if self.is(at, &["IGNORED"])
                && (self.is(at - 1, &[")"]) || self.words[at - 1].is_quoted && self.is(at + 1, &[",", ")"]))
            {
                self.replace(at, "INVISIBLE".into());
            }
            if self.is(at - 1, &["DEFAULT"])
                && let Some(last) = self.end_of_bare_expression(at)
            {
                let (start, end) = (self.words[at].range.start, self.words[last].range.end);
                self.edits.extend([(start..start, "(".into()), (end..end, ")".into())]);
            }
        }
    }

    /// The last word of a default that MySQL accepts only in parentheses: a call, a column, or a literal for a long column.
    fn end_of_bare_expression(&self, first: usize) -> Option<usize> {
        const LONG_TYPES: [&str; 9] = [
            "TINYTEXT",
            "TEXT",
            "MEDIUMTEXT",
            "LONGTEXT",
            "TINYBLOB",
            "BLOB",
            "MEDIUMBLOB",
            "LONGBLOB",
            "JSON",
        ];
        let has_type =
            |types: &[&str]| self.element(first).any(|word| types.iter().any(|name| word.is(name)));
        let is_clock = self.is(first, &["CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP"]);
        if self.is(first, &["(", ")", ",", "NULL", "CHARSET", "CHARACTER", "COLLATE"])
            || is_clock && has_type(&["DATETIME", "TIMESTAMP"])
        {
            return None;
        }
        let mut rest = first + 1..self.words.len();
        if self.is(first + 1, &["("]) {
            let mut depth = 0;
            return rest.find(|&at| {
                depth += i32::from(self.words[at].is("(")) - i32::from(self.words[at].is(")"));
                depth == 0
            });
        }
        let is_name = self.text[self.words[first].range.clone()].starts_with('`')
            || self.is(first, &["CURRENT_DATE", "CURRENT_TIME"]);
        let continues = |at: &usize| {
            self.words[*at].range.start == self.words[*at - 1].range.end && !self.is(*at, &[",", ")"])
        };
        (is_name || is_clock || has_type(&LONG_TYPES))
            .then(|| rest.take_while(continues).last().unwrap_or(first))
    }

    /// MariaDB's JSON is text that is checked, but kept as it was written.
    fn expand_json(&mut self) {
        const BEFORE_NAMES: [&str; 14] = [
            "(", ",", ".", "ADD", "COLUMN", "MODIFY", "CHANGE", "DROP", "AFTER", "TO", "TABLE", "EXISTS",
            "KEY", "INDEX",
        ];
        for at in 1..self.words.len() {
            if self.is(at, &["JSON"]) && !self.is(at - 1, &BEFORE_NAMES) && !self.is(at + 1, &["JSON"]) {
                let column = quoted(&self.words[at - 1].text);
                self.replace(
                    at,
                    format!(
                        "LONGTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin CHECK (json_valid({column}))"
                    ),
                );
            }
        }
    }

    /// Why a table's definition may mean something else here, or why the statement changes rows that the log lacks.
    pub fn table_doubt(
        &self,
        has_implicit_timestamp_defaults: bool,
        is_mariadb: bool,
    ) -> Option<&'static str> {
        let has = |keyword: &str| self.words.iter().any(|word| word.is(keyword));
        let positions =
            |keyword: &'static str| (0..self.words.len()).filter(move |&at| self.is(at, &[keyword]));
        let is_inline = |at: usize| !self.element(at).any(|word| word.is("FOREIGN"));
        let is_other_engine = |at: usize| {
            let engine = self.words.get(at + 1 + usize::from(self.is(at + 1, &["="])));
            engine.is_some_and(|engine| !engine.text.eq_ignore_ascii_case("InnoDB"))
        };
        Some(match () {
            () if is_mariadb && self.text.contains("/*M!") => "it has a comment that only MariaDB executes",
            () if has_implicit_timestamp_defaults && has("TIMESTAMP") => {
                "explicit_defaults_for_timestamp is off"
            }
            () if positions("REFERENCES").any(is_inline) => {
                "servers differ on REFERENCES in a column definition"
            }
            () if has("REFERENCES") && positions("ENGINE").any(is_other_engine) => {
                "its engine may ignore foreign keys"
            }
            () if has("ENGINE") && has("BLACKHOLE") => "its engine discards the rows that the log has",
            () if has("TABLESPACE") && (has("DISCARD") || has("IMPORT")) => "it replaces a tablespace",
            () if self.words.iter().take(3).any(|word| word.is("IGNORE")) => "ALTER IGNORE deletes rows",
            () => return None,
        })
    }
}

/// SHOW CREATE TABLE as text. MariaDB prints the default of a binary column as raw bytes, and MySQL the strings of expressions.
fn with_hexadecimal_strings(shown: &[u8]) -> Option<String> {
    if let Ok(text) = str::from_utf8(shown) {
        return Some(text.into());
    }
    let (mut text, mut rest, quoting) = (String::new(), shown, Quoting::default());
    while let Some(&first) = rest.first() {
        let length = match first {
            b'\'' | b'`' => quoting.length(rest)?,
            _ => memchr::memchr2(b'\'', b'`', rest).unwrap_or(rest.len()),
        };
        let (part, after) = rest.split_at(length);
        match str::from_utf8(part) {
            Ok(part) => text += part,
            Err(_) if first != b'\'' => return None,
            Err(_) => {
                text += if text.ends_with(' ') { "" } else { " " };
                put_bytes(&quoting.value(part), &mut text);
            }
        }
        rest = after;
    }
    Some(text)
}

/// The result of SHOW CREATE TABLE or DATABASE, as it must be run here; `None` if it is not text.
pub fn shown_definition(shown: &[u8], is_mariadb: bool) -> Option<String> {
    let text = with_hexadecimal_strings(shown)?;
    let words = words(&text, "", is_mariadb);
    let mut result = Text::new(&text, &words);
    if is_mariadb {
        result.name_utf8mb4_collation(MARIADB_COLLATION);
        result.translate_mariadb_table();
    }
    Some(result.from(0))
}
