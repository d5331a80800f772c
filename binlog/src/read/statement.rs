//! Decides what a logged statement means for the followed databases.

use twofold_sql::{bind::TableName, parse::text::quoted};

use super::{
    Scope,
    query::{Query, collation_name},
    words::{Word, words},
};
use crate::{Invalid, table::qualified};

const OBJECTS: [&str; 16] = [
    "DATABASE",
    "SCHEMA",
    "TABLE",
    "TABLES",
    "INDEX",
    "VIEW",
    "TRIGGER",
    "PROCEDURE",
    "FUNCTION",
    "EVENT",
    "SEQUENCE",
    "USER",
    "ROLE",
    "TABLESPACE",
    "SERVER",
    "INSTANCE",
];
/// The most words between CREATE and the kind of its object.
const MODIFIERS_MAX: usize = 24;

/// A schema change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Definition {
    /// The default database, if it is followed.
    pub database: Option<String>,
    /// Gives the session the settings that the source's session had.
    pub settings: String,
    /// That session's time zone, if the change depends on it. It can be SYSTEM.
    pub time_zone: Option<String>,
    /// The statements that make the change.
    pub statements: Vec<String>,
    /// Whether they have the same result if they run again. Otherwise there is one, which is atomic.
    pub is_repeatable: bool,
    /// The database that it creates.
    pub new_database: Option<String>,
}

#[derive(Debug)]
pub(super) enum Statement {
    Begin,
    Commit,
    Rollback,
    RollbackToSavepoint,
    /// It changes nothing in the followed databases.
    Irrelevant,
    Account,
    Define(Result<Definition, Invalid>),
}

pub(super) fn classify(query: &Query, scope: &Scope) -> Statement {
    match &*query.text {
        "BEGIN" => Statement::Begin,
        "COMMIT" => Statement::Commit,
        text => {
            let words = words(text, !query.sql_mode.contains("NO_BACKSLASH_ESCAPES"));
            Classifier { query, scope, words: &words, at: 0 }.statement()
        }
    }
}

struct Classifier<'a> {
    query: &'a Query,
    scope: &'a Scope,
    words: &'a [Word],
    at: usize,
}

impl Classifier<'_> {
    /// Passes these space-separated keywords, if they come next.
    fn take(&mut self, keywords: &str) -> bool {
        let is_next = |(keyword, at): (&str, usize)| self.words.get(at).is_some_and(|word| word.is(keyword));
        let are_next = keywords.split(' ').zip(self.at..).all(is_next);
        self.at += if are_next { keywords.split(' ').count() } else { 0 };
        are_next
    }

    fn take_any(&mut self, choices: &[&'static str]) -> Option<&'static str> {
        choices.iter().copied().find(|choice| self.take(choice))
    }

    fn word(&mut self) -> String {
        self.at += 1;
        self.words.get(self.at - 1).map(|word| word.text.clone()).unwrap_or_default()
    }

    fn name(&mut self) -> TableName {
        let first = self.word();
        match self.take(".") {
            true => TableName { database: first, table: self.word() },
            false => TableName { database: self.query.database.clone(), table: first },
        }
    }

    fn rest_has(&self, keyword: &str) -> Option<usize> {
        (self.at..self.words.len()).find(|&at| self.words[at].is(keyword))
    }

    fn statement(mut self) -> Statement {
        if let Some(verb) = self.take_any(&["CREATE", "ALTER", "DROP", "RENAME"]) {
            return self.definition(verb);
        }
        match self.word().to_uppercase().as_str() {
            "BEGIN" => Statement::Begin,
            "XA" if self.take("START") => Statement::Begin,
            "COMMIT" => Statement::Commit,
            "ROLLBACK" if self.take("TO") => Statement::RollbackToSavepoint,
            "ROLLBACK" => Statement::Rollback,
            "TRUNCATE" => {
                self.take("TABLE");
                let name = self.name();
                self.define_in(&name.database, vec![self.query.text.clone()], true)
            }
            "GRANT" | "REVOKE" => Statement::Account,
            "SET" if self.take_any(&["PASSWORD", "DEFAULT ROLE"]).is_some() => Statement::Account,
            "" | "XA" | "SAVEPOINT" | "RELEASE" | "ANALYZE" | "OPTIMIZE" | "REPAIR" | "FLUSH" => {
                Statement::Irrelevant
            }
            _ if self.may_concern_scope() => {
                self.refuse("it is not supported, or its session lacked binlog_format = ROW")
            }
            _ => Statement::Irrelevant,
        }
    }

    fn may_concern_scope(&self) -> bool {
        let qualifies = |pair: &[Word]| pair[1].is(".") && self.scope.has(&pair[0].text);
        self.scope.has(&self.query.database) || self.words.windows(2).any(qualifies)
    }

    fn definition(mut self, verb: &str) -> Statement {
        let replaces = self.take("OR REPLACE");
        if self.take("TEMPORARY") {
            return Statement::Irrelevant;
        }
        let is_object = |word: &Word| OBJECTS.iter().any(|object| word.is(object));
        let Some(modifiers) = self.words[self.at..].iter().take(MODIFIERS_MAX).position(is_object) else {
            return if self.may_concern_scope() {
                self.refuse("it is not supported")
            } else {
                Statement::Irrelevant
            };
        };
        self.at += modifiers;
        let object = self.word().to_uppercase();
        self.take_any(&["IF EXISTS", "IF NOT EXISTS"]);
        match (verb, &*object) {
            (_, "USER" | "ROLE") => Statement::Account,
            (_, "TABLESPACE" | "SERVER" | "INSTANCE") => Statement::Irrelevant,
            (_, "DATABASE" | "SCHEMA") => self.database(verb, replaces),
            ("RENAME", _) => self.rename(),
            ("DROP", "TABLE" | "TABLES" | "VIEW") => {
                self.drop_list(if object == "VIEW" { "VIEW" } else { "TABLE" })
            }
            (_, "INDEX") => {
                self.at = self.rest_has("ON").map_or(self.at, |on| on + 1);
                let table = self.name();
                self.define_in(&table.database, vec![self.portable_text()], false)
            }
            ("ALTER", "TABLE") => self.alter_table(),
            _ => {
                let name = self.name();
                match &*object {
                    "EVENT" | "SEQUENCE" if self.scope.has(&name.database) => {
                        self.refuse("events and sequences are not replicated")
                    }
                    "VIEW" => self.define_in(&name.database, vec![self.query.text.clone()], replaces),
                    _ if replaces => self.replace(&object, &name),
                    _ => self.define_in(&name.database, vec![self.portable_text()], false),
                }
            }
        }
    }

    fn database(mut self, verb: &str, replaces: bool) -> Statement {
        let is_unnamed = self.take_any(&["DEFAULT", "CHARACTER", "CHARSET", "COLLATE"]).is_some();
        let name = if is_unnamed { self.query.database.clone() } else { self.word() };
        let drop = format!("DROP DATABASE IF EXISTS {}", quoted(&name));
        if verb != "CREATE" {
            return self.define_in(
                &name,
                vec![if verb == "DROP" { drop } else { self.query.text.clone() }],
                true,
            );
        }
        let options = self.words.get(self.at - 1).map_or("", |name| &self.query.text[name.range.end..]);
        let mut create = format!("CREATE DATABASE IF NOT EXISTS {}", quoted(&name));
        if ["CHARACTER", "CHARSET", "COLLATE"].iter().all(|option| self.rest_has(option).is_none()) {
            match collation_name(self.query.server_collation) {
                Some(collation) => create += &format!(" COLLATE {collation}"),
                None if self.scope.has(&name) => {
                    return self.refuse("Twofold lacks the server's default collation");
                }
                None => {}
            }
        }
        let statements = replaces.then_some(drop).into_iter().chain([create + options]).collect();
        match self.define_in(&name, statements, true) {
            Statement::Define(Ok(definition)) => {
                Statement::Define(Ok(Definition { database: None, new_database: Some(name), ..definition }))
            }
            other => other,
        }
    }

    fn drop_list(mut self, object: &str) -> Statement {
        let mut names = vec![self.name()];
        while self.take(",") {
            names.push(self.name());
        }
        names.retain(|name| self.scope.has(&name.database));
        let list = names.iter().map(qualified).collect::<Vec<_>>().join(", ");
        let database = names.first().map_or("", |name| &name.database);
        self.define_in(database, vec![format!("DROP {object} IF EXISTS {list}")], true)
    }

    fn rename(mut self) -> Statement {
        let mut pairs = Vec::new();
        while pairs.is_empty() || self.take(",") {
            let old = self.name();
            self.take("TO");
            pairs.push((old, self.name()));
        }
        if pairs.iter().any(|(old, new)| self.scope.has(&old.database) != self.scope.has(&new.database)) {
            return self.refuse("it moves a table into or out of the followed databases");
        }
        pairs.retain(|(old, _)| self.scope.has(&old.database));
        let list: Vec<String> =
            pairs.iter().map(|(old, new)| format!("{} TO {}", qualified(old), qualified(new))).collect();
        let database = pairs.first().map_or("", |(old, _)| &old.database);
        self.define_in(database, vec![format!("RENAME TABLE {}", list.join(", "))], false)
    }

    fn alter_table(mut self) -> Statement {
        let (name, text) = (self.name(), self.portable_text());
        while let Some(rename) = self.rest_has("RENAME") {
            self.at = rename + 1;
            if self.take_any(&["COLUMN", "INDEX", "KEY"]).is_none() {
                self.take_any(&["TO", "AS"]);
                if self.scope.has(&self.name().database) != self.scope.has(&name.database) {
                    return self.refuse("it moves a table into or out of the followed databases");
                }
            }
        }
        self.define_in(&name.database, vec![text], false)
    }

    /// MariaDB's CREATE OR REPLACE.
    fn replace(&self, object: &str, name: &TableName) -> Statement {
        let (text, words) = (&self.query.text, self.words);
        let create = [&text[..words[1].range.start], &text[words[2].range.end..]].concat();
        self.define_in(
            &name.database,
            vec![format!("DROP {object} IF EXISTS {}", qualified(name)), create],
            true,
        )
    }

    /// The text without the clauses that only say how the source is to run it: ALGORITHM, LOCK and START TRANSACTION.
    fn portable_text(&self) -> String {
        let (mut text, words) = (self.query.text.clone(), self.words);
        let is_table_change = words.iter().take(4).any(|word| word.is("TABLE") || word.is("INDEX"));
        let is = |at: usize, choices: &[&str]| {
            words.get(at).is_some_and(|word| choices.iter().any(|it| word.is(it)))
        };
        for at in (1..words.len()).rev().filter(|_| is_table_change) {
            let value = at + 1 + usize::from(is(at + 1, &["="]));
            let is_method = is(at, &["ALGORITHM"])
                && is(value, &["DEFAULT", "INSTANT", "INPLACE", "NOCOPY", "COPY"])
                || is(at, &["LOCK"]) && is(value, &["DEFAULT", "NONE", "SHARED", "EXCLUSIVE"]);
            let last = match () {
                () if is(at, &["START"]) && is(at + 1, &["TRANSACTION"]) => at + 1,
                () if is_method && !is(at - 1, &["."]) => value,
                () => continue,
            };
            // A clause at the start of the list takes the comma after it, unless a later one has taken that.
            let comma = if is(at - 1, &[","]) {
                Some(at - 1)
            } else {
                Some(last + 1).filter(|&next| is(next, &[","]))
            };
            for word in (at..=last).chain(comma).map(|at| &words[at]) {
                text.replace_range(word.range.clone(), &" ".repeat(word.range.len()));
            }
        }
        text
    }

    fn refuse(&self, reason: &str) -> Statement {
        Statement::Define(Err(Invalid(format!(
            "the statement `{:.200}` cannot be applied: {reason}",
            self.query.text
        ))))
    }

    fn define_in(&self, database: &str, statements: Vec<String>, is_repeatable: bool) -> Statement {
        let query = self.query;
        if !self.scope.has(database) {
            return Statement::Irrelevant;
        }
        if query.is_garbled {
            return self.refuse("its character set is not supported");
        }
        Statement::Define(Ok(Definition {
            database: Some(query.database.clone()).filter(|default| self.scope.has(default)),
            settings: query.settings(),
            time_zone: query.time_zone(),
            statements,
            is_repeatable,
            new_database: None,
        }))
    }
}
