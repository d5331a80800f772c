//! Decides what a logged statement means for the followed databases. Each is applied, is known to be harmless, makes the link copy its
//! tables again, or is refused.

use std::collections::BTreeSet;

use twofold_sql_accounts::name::{TableName, quoted};

use super::{
    Upstream,
    dialect::{MARIADB_COLLATION, Text},
    query::{Query, collation_name},
    words::{Word, words},
};
use crate::{
    Invalid,
    object::{Kind, Object},
    table::qualified,
};

const OBJECTS: [&str; 17] = [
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
    "PACKAGE",
    "USER",
    "ROLE",
    "TABLESPACE",
    "SERVER",
    "INSTANCE",
];
/// The most words between CREATE and the kind of its object.
const MODIFIERS_MAX: usize = 24;

/// A schema change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Definition {
    /// The start of the logged text, for messages.
    pub text: String,
    /// The objects that it creates, changes or drops. A view that is renamed counts as a table.
    pub objects: BTreeSet<Object>,
    /// If its tables or views must be copied from the source instead, the reason.
    pub needs_copy: Option<String>,
    /// The default database, if it is followed.
    pub database: Option<String>,
    /// Gives the session the settings that the source's session had.
    pub settings: String,
    /// The `sql_mode` among them.
    pub sql_mode: String,
    /// That session's time zone, if the change depends on it. It can be SYSTEM.
    pub time_zone: Option<String>,
    /// When it started, in seconds since 1970.
    pub seconds: u32,
    /// The statements that make the change. An event has none, because it is only copied.
    pub statements: Vec<String>,
    /// Whether they have the same result if they run again. Otherwise there is one, which is atomic.
    pub is_repeatable: bool,
    /// Whether it is an ALTER TABLE, which can compute values.
    pub is_alteration: bool,
    /// The database that it creates.
    pub new_database: Option<String>,
}

#[derive(Debug)]
pub(super) enum Statement {
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    RollbackTo(String),
    /// XA END, with the transaction's ID.
    XaEnd(String),
    /// XA COMMIT or XA ROLLBACK.
    XaResolve {
        xid: String,
        commits: bool,
    },
    /// It changes nothing in the followed databases.
    Irrelevant,
    /// It defines a program or view elsewhere that names one of them.
    OutsideWriter,
    Account,
    Define(Result<Box<Definition>, Invalid>),
}

/// `stale` has the tables that will be copied, and do not exist here.
pub(super) fn classify(query: &Query, upstream: &Upstream, stale: &BTreeSet<TableName>) -> Statement {
    match &*query.text {
        "BEGIN" => Statement::Begin,
        "COMMIT" => Statement::Commit,
        _ if query.is_tentative => Statement::Irrelevant,
        text => {
            let words = words(text, &query.sql_mode, upstream.is_mariadb);
            let text = Text::new(text, &words);
            Classifier { query, upstream, stale, words: &words, text, start: 0, at: 0 }.statement()
        }
    }
}

struct Classifier<'a> {
    query: &'a Query,
    upstream: &'a Upstream,
    stale: &'a BTreeSet<TableName>,
    words: &'a [Word],
    text: Text<'a>,
    /// The first word of the statement proper.
    start: usize,
    at: usize,
}

/// The tables that a statement names.
#[derive(Default)]
struct Names {
    changed: Vec<TableName>,
    /// Those whose definitions it only reads.
    read: Vec<TableName>,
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

    /// Passes the words up to and including a keyword, if the rest has it.
    fn skip_past(&mut self, keyword: &str) -> bool {
        let found = (self.at..self.words.len()).find(|&at| self.words[at].is(keyword));
        found.map(|at| self.at = at + 1).is_some()
    }

    fn word(&mut self) -> String {
        self.at += 1;
        self.words.get(self.at - 1).map(|word| word.text.clone()).unwrap_or_default()
    }

    /// The name of a database or table, as the source stores it.
    fn stored_word(&mut self) -> String {
        let written = self.word();
        let stored = self.upstream.stored_name(&written);
        if stored != written {
            self.text.replace(self.at - 1, quoted(&stored));
        }
        stored
    }

    fn default_database(&self) -> String {
        self.upstream.stored_name(&self.query.database)
    }

    fn name(&mut self, is_table: bool) -> TableName {
        let is_qualified = self.words.get(self.at + 1).is_some_and(|word| word.is("."));
        let database = if is_qualified { self.stored_word() } else { self.default_database() };
        self.take(".");
        TableName { database, table: if is_table { self.stored_word() } else { self.word() } }
    }

    fn table(&mut self) -> TableName {
        self.name(true)
    }

    fn tables(&mut self) -> Vec<TableName> {
        let mut names = vec![self.table()];
        while self.take(",") {
            names.push(self.table());
        }
        names
    }

    fn is_followed(&self, name: &TableName) -> bool {
        self.upstream.scope.has(&name.database)
    }

    fn statement(mut self) -> Statement {
        // The event has the settings of this prefix.
        if self.take("SET STATEMENT") && self.skip_past("FOR") {
            self.start = self.at;
        }
        if let Some(verb) = self.take_any(&["CREATE", "ALTER", "DROP", "RENAME"]) {
            return self.definition(verb);
        }
        match self.word().to_uppercase().as_str() {
            "BEGIN" => Statement::Begin,
            "COMMIT" => Statement::Commit,
            "SAVEPOINT" => Statement::Savepoint(self.word().to_lowercase()),
            "ROLLBACK" if self.take_any(&["TO SAVEPOINT", "TO"]).is_some() => {
                Statement::RollbackTo(self.word().to_lowercase())
            }
            "ROLLBACK" => Statement::Rollback,
            "XA" if let Some(verb) = self.take_any(&["START", "END", "COMMIT", "ROLLBACK"]) => {
                let xid = self.text.from(self.at).trim().into();
                match verb {
                    "START" => Statement::Begin,
                    "END" => Statement::XaEnd(xid),
                    _ => Statement::XaResolve { xid, commits: verb == "COMMIT" },
                }
            }
            "TRUNCATE" => {
                self.take("TABLE");
                let name = self.table();
                let statement = format!("TRUNCATE TABLE {}", qualified(&name));
                self.regenerated(Kind::Table, vec![name], statement, true)
            }
            "REPAIR" if self.skip_past("TABLE") || self.skip_past("TABLES") => {
                let names = self.tables();
                self.copied(Kind::Table, names, "a repair can lose rows".into())
            }
            "GRANT" | "REVOKE" => Statement::Account,
            "SET" if self.take_any(&["PASSWORD", "DEFAULT ROLE"]).is_some() => Statement::Account,
            "" | "RELEASE" | "ANALYZE" | "OPTIMIZE" | "FLUSH" => Statement::Irrelevant,
            _ if self.may_write_scope() => {
                self.refuse("it is not supported, or its session lacked binlog_format = ROW")
            }
            _ => Statement::Irrelevant,
        }
    }

    fn names_scope(&self) -> bool {
        let is_followed = |name: &str| self.upstream.scope.has(&self.upstream.stored_name(name));
        is_followed(&self.query.database)
            || self.words.windows(2).any(|pair| pair[1].is(".") && is_followed(&pair[0].text))
    }

    /// A statement can also write through triggers, functions and views.
    fn may_write_scope(&self) -> bool {
        let listed = self.query.updated_databases.as_ref();
        let is_listed = listed.map(|names| names.iter().any(|name| self.upstream.scope.has(name)));
        self.names_scope() || is_listed.unwrap_or(self.upstream.has_outside_writers)
    }

    fn definition(mut self, verb: &str) -> Statement {
        let replaces = self.take("OR REPLACE");
        if self.take("TEMPORARY") {
            return Statement::Irrelevant;
        }
        if replaces {
            [self.at - 2, self.at - 1].into_iter().for_each(|at| self.text.replace(at, String::new()));
        }
        // A definer can have the name of a keyword.
        let is_object = |at: &usize| {
            OBJECTS.iter().any(|object| self.words[*at].is(object)) && !self.words[*at - 1].is("=")
        };
        let Some(object) = (self.at..self.words.len()).take(MODIFIERS_MAX).find(is_object) else {
            return if self.names_scope() {
                self.refuse("it is not supported")
            } else {
                Statement::Irrelevant
            };
        };
        self.at = object;
        let object = self.word().to_uppercase();
        self.take_any(&["IF EXISTS", "IF NOT EXISTS"]);
        match (verb, &*object) {
            (_, "USER" | "ROLE") => Statement::Account,
            (_, "TABLESPACE" | "SERVER" | "INSTANCE") => Statement::Irrelevant,
            (_, "DATABASE" | "SCHEMA") => self.database(verb, replaces),
            ("RENAME", _) => self.rename(),
            ("DROP", "TABLE" | "TABLES") => self.drop_list(Kind::Table),
            ("DROP", "VIEW") => self.drop_list(Kind::View),
            (_, "TABLE" | "INDEX") => {
                if object == "INDEX" {
                    self.skip_past("ON");
                }
                self.change_table(verb == "ALTER", replaces.then_some(&*object))
            }
            (_, "VIEW") => self.view(verb),
            (_, "EVENT") => self.event(verb),
            (_, "TRIGGER") => self.program(Kind::Trigger, verb, replaces),
            (_, "PROCEDURE") => self.program(Kind::Procedure, verb, replaces),
            (_, "FUNCTION") => self.program(Kind::Function, verb, replaces),
            _ => {
                self.take("BODY");
                let name = self.table();
                if self.is_followed(&name) {
                    self.refuse("Twofold has no such objects")
                } else {
                    Statement::Irrelevant
                }
            }
        }
    }

    fn name_default_collation(&mut self) {
        let of_mysql = || self.query.utf8mb4_collation.and_then(collation_name);
        if let Some(collation) = if self.upstream.is_mariadb { Some(MARIADB_COLLATION) } else { of_mysql() } {
            self.text.name_utf8mb4_collation(collation);
        }
    }

    fn database(mut self, verb: &str, replaces: bool) -> Statement {
        let is_option =
            |word: &Word| ["DEFAULT", "CHARACTER", "CHARSET", "COLLATE"].iter().any(|option| word.is(option));
        let is_unnamed = verb == "ALTER" && self.words.get(self.at).is_some_and(is_option);
        let name = if is_unnamed { self.default_database() } else { self.stored_word() };
        if !self.upstream.scope.has(&name) {
            return Statement::Irrelevant;
        }
        self.name_default_collation();
        let (drop, mut options) =
            (format!("DROP DATABASE IF EXISTS {}", quoted(&name)), self.text.from(self.at));
        if verb == "CREATE"
            && !self.words.iter().skip(self.at).any(|word| is_option(word) && !word.is("DEFAULT"))
        {
            match collation_name(self.query.server_collation) {
                Some(collation) => options = format!(" COLLATE {collation} {options}"),
                None => return self.refuse("Twofold lacks the server's default collation"),
            }
        }
        let statements = match verb {
            "DROP" => vec![drop],
            "ALTER" => vec![format!("ALTER DATABASE {}{options}", quoted(&name))],
            _ => {
                let create = format!("CREATE DATABASE IF NOT EXISTS {}{options}", quoted(&name));
                replaces.then_some(drop).into_iter().chain([create]).collect()
            }
        };
        let objects = [Object::database(&name)].into();
        let new_database = (verb == "CREATE").then_some(name);
        self.accept(Definition {
            objects,
            statements,
            new_database,
            database: None,
            is_repeatable: true,
            ..self.base("")
        })
    }

    fn drop_list(mut self, kind: Kind) -> Statement {
        let mut names = self.tables();
        names.retain(|name| self.is_followed(name));
        let list = names.iter().map(qualified).collect::<Vec<_>>().join(", ");
        let statements = vec![format!("DROP {} IF EXISTS {list}", kind.keyword())];
        self.accept(Definition {
            objects: self.objects(kind, names),
            statements,
            is_repeatable: true,
            ..self.base("")
        })
    }

    fn rename(mut self) -> Statement {
        let (mut names, mut steps) = (Vec::new(), Vec::new());
        loop {
            let old = self.table();
            self.skip_past("TO");
            let new = self.table();
            if self.is_followed(&old) || self.is_followed(&new) {
                steps.push(format!("{} TO {}", qualified(&old), qualified(&new)));
                names.extend([old, new]);
            }
            if !self.take(",") {
                return self.regenerated(
                    Kind::Table,
                    names,
                    format!("RENAME TABLE {}", steps.join(", ")),
                    false,
                );
            }
        }
    }

    /// Finds the other tables in the rest of a CREATE or ALTER TABLE.
    fn table_names(&mut self) -> Names {
        let own = self.table();
        let mut names = Names::default();
        if self.take_any(&["LIKE", "( LIKE"]).is_some() {
            names.read.push(self.table());
        }
        while self.at < self.words.len() {
            if self.take("REFERENCES") {
                let is_qualified = self.words.get(self.at + 1).is_some_and(|word| word.is("."));
                let parent = self.table();
                names.read.push(if is_qualified {
                    parent
                } else {
                    TableName { database: own.database.clone(), ..parent }
                });
            } else if self.take_any(&["RENAME COLUMN", "RENAME INDEX", "RENAME KEY"]).is_some() {
                continue;
            } else if self
                .take_any(&[
                    "RENAME TO",
                    "RENAME AS",
                    "RENAME =",
                    "RENAME",
                    "WITH TABLE",
                    "TO TABLE",
                    "CONVERT TABLE",
                ])
                .is_some()
            {
                names.changed.push(self.table());
            } else {
                self.at += 1;
            }
        }
        names.changed.insert(0, own);
        names
    }

    /// `replaced` is the kind of object in MariaDB's CREATE OR REPLACE.
    fn change_table(mut self, is_alteration: bool, replaced: Option<&str>) -> Statement {
        let (names, query) = (self.table_names(), self.query);
        let doubt = match () {
            () if !query.has_exact_literals() => Some("its session does not use UTF-8"),
            () if replaced == Some("INDEX") => Some("it replaces an index"),
            () => self.text.table_doubt(query.has_implicit_timestamp_defaults, self.upstream.is_mariadb),
        };
        if let Some(reason) = self.obstacle(&names).or(query.doubt.clone()).or(doubt.map(String::from)) {
            return self.copied(Kind::Table, names.changed, reason);
        }
        self.text.remove_methods();
        self.name_default_collation();
        if self.upstream.is_mariadb {
            self.text.translate_mariadb_table();
        }
        let drop = replaced.map(|_| format!("DROP TABLE IF EXISTS {}", qualified(&names.changed[0])));
        self.accept(Definition {
            objects: self.objects(Kind::Table, names.changed),
            statements: drop.into_iter().chain([self.text.from(self.start)]).collect(),
            is_repeatable: replaced.is_some(),
            is_alteration,
            ..self.base(&query.sql_mode)
        })
    }

    /// Why a statement with these tables cannot run here.
    fn obstacle(&self, names: &Names) -> Option<String> {
        names.changed.iter().chain(&names.read).find_map(|name| match () {
            () if !self.is_followed(name) => Some(format!("table `{name}` is not followed")),
            () if self.query.is_thread_specific => Some(format!("table `{name}` may be a temporary one")),
            () => self.stale.contains(name).then(|| format!("table `{name}` is being copied")),
        })
    }

    fn view(mut self, verb: &str) -> Statement {
        let (name, query) = (self.table(), self.query);
        if !self.is_followed(&name) {
            return self.outside();
        }
        let doubt = match () {
            () if !self.stale.is_empty() => Some("it may read a table that is being copied"),
            () => (!query.has_exact_literals()).then_some("its session does not use UTF-8"),
        };
        if let Some(reason) = query.doubt.clone().or(doubt.map(String::from)) {
            return self.copied(Kind::View, vec![name], reason);
        }
        // It has succeeded at the source, so replacing a view that exists is right.
        let is_conditional =
            self.words.windows(2).take(self.at).any(|pair| pair[0].is("NOT") && pair[1].is("EXISTS"));
        if verb == "CREATE" && !is_conditional {
            self.text.replace(self.start, "CREATE OR REPLACE".into());
        }
        let (objects, statements) = (self.objects(Kind::View, vec![name]), vec![self.text.from(self.start)]);
        self.accept(Definition { objects, statements, is_repeatable: true, ..self.base(&query.sql_mode) })
    }

    fn event(mut self, verb: &str) -> Statement {
        let mut names = vec![self.name(false)];
        if verb == "ALTER" && self.skip_past("RENAME") && self.take("TO") {
            names.push(self.name(false));
        }
        self.accept(Definition {
            objects: self.objects(Kind::Event, names),
            is_repeatable: true,
            ..self.base("")
        })
    }

    fn program(mut self, kind: Kind, verb: &str, replaces: bool) -> Statement {
        let (mut name, query) = (self.name(false), self.query);
        let table = (kind == Kind::Trigger && verb == "CREATE" && self.skip_past("ON")).then(|| {
            let is_qualified = self.words.get(self.at + 1).is_some_and(|word| word.is("."));
            let table = self.table();
            if is_qualified {
                name.database.clone_from(&table.database);
            }
            TableName { database: name.database.clone(), ..table }
        });
        if !self.is_followed(&name) {
            return self.outside();
        }
        // A table's copy includes its triggers.
        if table.is_some_and(|table| self.stale.contains(&table)) {
            return Statement::Irrelevant;
        }
        let drop = format!("DROP {} IF EXISTS {}", kind.keyword(), qualified(&name));
        let objects = self.objects(kind, vec![name]);
        if verb == "DROP" {
            return self.accept(Definition {
                objects,
                statements: vec![drop],
                is_repeatable: true,
                ..self.base("")
            });
        }
        match &query.doubt {
            Some(doubt) => self.refuse(doubt),
            None if query.is_garbled => self.refuse("its character set is not supported"),
            None if self.upstream.is_mariadb && query.text.contains("/*M!") => {
                self.refuse("it has a comment that only MariaDB executes")
            }
            None => {
                let statements =
                    replaces.then_some(drop).into_iter().chain([self.text.from(self.start)]).collect();
                self.accept(Definition {
                    objects,
                    statements,
                    is_repeatable: replaces,
                    ..self.base(&query.sql_mode)
                })
            }
        }
    }

    fn outside(&self) -> Statement {
        if self.names_scope() { Statement::OutsideWriter } else { Statement::Irrelevant }
    }

    fn objects(&self, kind: Kind, names: Vec<TableName>) -> BTreeSet<Object> {
        names.into_iter().filter(|name| self.is_followed(name)).map(|name| Object { kind, name }).collect()
    }

    /// A statement that was written anew from its names, and so depends on no setting.
    fn regenerated(
        &self,
        kind: Kind,
        changed: Vec<TableName>,
        statement: String,
        is_repeatable: bool,
    ) -> Statement {
        let names = Names { changed, read: Vec::new() };
        match self.obstacle(&names) {
            Some(reason) => self.copied(kind, names.changed, reason),
            None => self.accept(Definition {
                objects: self.objects(kind, names.changed),
                statements: vec![statement],
                is_repeatable,
                ..self.base("")
            }),
        }
    }

    fn copied(&self, kind: Kind, names: Vec<TableName>, reason: String) -> Statement {
        self.accept(Definition {
            objects: self.objects(kind, names),
            needs_copy: Some(reason),
            is_repeatable: true,
            ..self.base("")
        })
    }

    fn base(&self, sql_mode: &str) -> Definition {
        let query = self.query;
        Definition {
            text: format!("{:.200}", query.text),
            database: Some(self.default_database()).filter(|default| self.upstream.scope.has(default)),
            settings: query.settings(sql_mode),
            sql_mode: sql_mode.into(),
            time_zone: query.time_zone.clone(),
            seconds: query.seconds,
            ..Definition::default()
        }
    }

    fn accept(&self, definition: Definition) -> Statement {
        let is_ascii = |object: &Object| object.name.to_string().is_ascii();
        match () {
            () if definition.objects.is_empty() => Statement::Irrelevant,
            () if self.query.is_garbled && !definition.objects.iter().all(is_ascii) => {
                self.refuse("its character set is not supported")
            }
            () => Statement::Define(Ok(Box::new(definition))),
        }
    }

    fn refuse(&self, reason: &str) -> Statement {
        Statement::Define(Err(Invalid(format!(
            "the statement `{:.200}` cannot be applied: {reason}",
            self.query.text
        ))))
    }
}
