//! Reads the definitions of objects at either side, and creates them here.

use std::collections::BTreeSet;

use twofold_binlog::{
    modes,
    object::{Kind, Object},
    read::{
        shown_definition,
        words::{Word, words},
    },
    table::literal,
};
use twofold_cluster_client::tables::Tables;
use twofold_proto::catalog::stored_program::{ProgramKey, ProgramKind};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_bind::information::{programs, views};

use super::{
    Cell, Console, globals,
    inventory::{self, Listed, Server},
    source::Source,
};
use crate::{Error, Result};

const DUPLICATE_CHECK_NAME: u16 = 3822;
/// MySQL's DROP TRIGGER locks its trigger, and then waits for the backup lock that another of our connections may hold. The source
/// cannot detect that cycle, so reading a definition gives up after this time.
const LOCK_WAIT_SECONDS: u32 = 5;

/// An object, and the statement that creates it here. An event is created disabled.
#[derive(Clone, Debug)]
pub(super) struct Definition {
    pub object: Object,
    pub statement: Result<String>,
    pub sql_mode: String,
    /// The modes of a program that Twofold lacks.
    pub other_modes: String,
    /// That of its literals, or the default of a database.
    pub collation: String,
    /// That of an event's schedule.
    pub time_zone: String,
}

impl Definition {
    pub async fn read(server: Server<'_>, object: Object) -> Result<Definition> {
        let (mut row, is_mariadb) = (Vec::new(), server.is_mariadb());
        let mut keep = |cells: &[Cell<'_>]| {
            row = cells.iter().map(|cell| cell.as_deref().unwrap_or_default().to_vec()).collect()
        };
        // A conversion would put question marks into the strings of a table's expressions.
        let is_raw = server.is_mysql() && object.kind == Kind::Table;
        if is_raw {
            server.execute("SET character_set_results = NULL").await?;
        }
        let shown =
            server.run(format!("SHOW CREATE {} {}", object.kind.keyword(), object.quoted()), &mut keep).await;
        if is_raw {
            server.execute("SET character_set_results = utf8mb4").await?;
        }
        let bytes = |at: usize| row.get(at).map_or(&[][..], |bytes: &Vec<u8>| bytes);
        let text = |at: usize| str::from_utf8(bytes(at)).ok().map(String::from);
        let (field, plain) =
            (|at: usize| text(at).unwrap_or_default(), || "NO_AUTO_VALUE_ON_ZERO".to_owned());
        let (text, mode, collation, time_zone) = match object.kind {
            Kind::Database | Kind::Table => {
                (shown_definition(bytes(1), is_mariadb), plain(), String::new(), None)
            }
            Kind::View => (text(1), plain(), field(3), None),
            Kind::Event => (text(3).as_deref().map(disabled), field(1), field(5), Some(field(2))),
            _ => (text(2), field(1), field(4), None),
        };
        let statement = match (shown, text) {
            (Err(error), _) if error.is_temporary => return Err(error),
            (Err(error), _) => Err(error),
            (_, None) => {
                Err(Error::new("its definition has bytes that are not text; write them in hexadecimal"))
            }
            (_, Some(text)) if text.is_empty() => {
                Err(Error::new("the user may not read its definition; grant SELECT on *.*"))
            }
            (_, Some(text)) if is_mariadb && object.kind == Kind::Table => {
                Ok(with_exact_defaults(server, &object, text).await?)
            }
            (_, Some(text)) => Ok(text),
        };
        let collation = match object.kind {
            Kind::Database => {
                let (columns, names) =
                    ("SCHEMA_NAME, DEFAULT_COLLATION_NAME", [object.name.database.clone()]);
                inventory::listed(server, columns, "SCHEMATA", "", &names)
                    .await?
                    .concat()
                    .pop()
                    .unwrap_or_default()
            }
            _ => collation,
        };
        let (sql_mode, other_modes) = (modes::names(modes::bits(&mode)), modes::other_names(&mode).join(","));
        Ok(Definition {
            object,
            statement,
            sql_mode,
            other_modes,
            collation,
            time_zone: time_zone.unwrap_or("+00:00".into()),
        })
    }

    /// The words of its statement.
    pub fn words(&self, is_mariadb: bool) -> Vec<Word> {
        words(self.statement.as_deref().unwrap_or_default(), &self.sql_mode, is_mariadb)
    }

    /// Whether its statement has PARTITION BY.
    pub fn is_partitioned(&self) -> bool {
        self.words(false).windows(2).any(|pair| pair[0].is("PARTITION") && pair[1].is("BY"))
    }

    /// Whether two statements differ only in spacing, comments and the case of keywords.
    pub fn has_words_of(&self, other: &Definition) -> bool {
        let texts = |definition: &Definition| {
            definition
                .words(false)
                .into_iter()
                .map(|word| if word.is_quoted { word.text } else { word.text.to_lowercase() })
        };
        self.statement.is_ok() && texts(self).eq(texts(other))
    }

    /// The user and the host of its definer, if it runs with that account's privileges.
    pub fn definer(&self) -> Option<(String, String)> {
        let words = self.words(false);
        let is_invoker = words.windows(2).any(|pair| pair[0].is("SECURITY") && pair[1].is("INVOKER"));
        let at = words
            .iter()
            .take(8)
            .position(|word| word.is("DEFINER"))
            .filter(|_| !is_invoker && self.object.kind != Kind::Table)?;
        let host = words.get(at + 4).filter(|_| words[at + 3].is("@")).map_or("%", |host| &host.text);
        Some((words.get(at + 2)?.text.clone(), host.into()))
    }

    /// The definition of a table under another name.
    pub fn renamed(&self, name: &TableName) -> Definition {
        let mut statement = self.statement.clone();
        if let (Ok(text), [_, _, old, ..]) = (&mut statement, &self.words(false)[..]) {
            text.replace_range(old.range.clone(), &quoted(&name.table));
        }
        Definition { statement, ..self.clone() }
    }

    /// Creates it. The session keeps its settings.
    pub async fn create(&self, session: Server<'_>) -> Result<()> {
        match self.run(session, self.statement.clone()?).await {
            // In MariaDB, the name of a CHECK constraint need only be unique in its table.
            Err(error) if error.number == DUPLICATE_CHECK_NAME => {
                self.run(session, self.without_check_names()).await
            }
            other => other,
        }
    }

    fn without_check_names(&self) -> String {
        let mut text = self.statement.clone().unwrap_or_default();
        for named in self
            .words(false)
            .windows(3)
            .rev()
            .filter(|named| named[0].is("CONSTRAINT") && named[2].is("CHECK"))
        {
            text.replace_range(named[0].range.start..named[2].range.start, "");
        }
        text
    }

    /// Gives an existing database, view, routine or event this definition.
    pub async fn replace(&self, session: Server<'_>) -> Result<()> {
        let (statement, name) = (self.statement.clone()?, self.object.quoted());
        match self.object.kind {
            Kind::Database => {
                self.run(session, format!("ALTER DATABASE {name} COLLATE {}", quoted(&self.collation))).await
            }
            Kind::View => self.run(session, statement.replacen("CREATE", "CREATE OR REPLACE", 1)).await,
            _ => {
                drop_object(session, &self.object).await?;
                self.run(session, statement).await
            }
        }
    }

    async fn run(&self, session: Server<'_>, statement: String) -> Result<()> {
        if self.object.kind != Kind::Database {
            session.execute(format!("USE {}", quoted(&self.object.name.database))).await?;
        }
        let is_unicode = self.collation.starts_with("utf8") && self.object.kind != Kind::Database;
        let collation = if is_unicode { literal(&self.collation) } else { "DEFAULT".into() };
        let (mode, zone) = (literal(&self.sql_mode), literal(&self.time_zone));
        session
            .execute(format!("SET sql_mode = {mode}, collation_connection = {collation}, time_zone = {zone}"))
            .await?;
        session.execute(statement).await.map(drop)
    }
}

/// MariaDB prints a question mark for an emoji in a column's default.
async fn with_exact_defaults(server: Server<'_>, table: &Object, mut text: String) -> Result<String> {
    let words = words(&text, "", true);
    for at in (1..words.len()).rev().filter(|&at| words[at - 1].is("DEFAULT") && words[at].text.contains('?'))
    {
        let Some(column) = words[..at].iter().rfind(|word| text[..word.range.start].ends_with("\n  ")) else {
            continue;
        };
        // This also works for a NOT NULL column of an empty table.
        let (name, table) = (quoted(&column.text), table.quoted());
        let query = format!(
            "SELECT DEFAULT(t.{name}) FROM (SELECT 1) one LEFT JOIN (SELECT {name} FROM {table} LIMIT 0) t ON FALSE"
        );
        let value = server.rows(query).await?.concat().concat();
        if value.chars().any(|character| character > '\u{ffff}') {
            text.replace_range(words[at].range.clone(), &literal(&value));
        }
    }
    Ok(text)
}

/// The text of SHOW CREATE EVENT, with the status DISABLE.
fn disabled(text: &str) -> String {
    let words = words(text, "", false);
    let Some(at) = words.iter().position(|word| word.is("PRESERVE")).filter(|at| at + 3 < words.len()) else {
        return text.into();
    };
    let last = if words[at + 2].is("ON") { at + 3 } else { at + 1 };
    [&text[..words[at + 1].range.start], "DISABLE", &text[words[last].range.end..]].concat()
}

pub(super) async fn drop_object(session: Server<'_>, object: &Object) -> Result<()> {
    session.execute(format!("DROP {} IF EXISTS {}", object.kind.keyword(), object.quoted())).await.map(drop)
}

/// The definitions of the wanted objects in some databases.
pub(super) async fn of(
    server: Server<'_>,
    databases: &[String],
    is_wanted: impl Fn(&Listed) -> bool,
) -> Result<Vec<Definition>> {
    let mut definitions = Vec::new();
    for listed in inventory::objects(server, databases).await?.into_iter().filter(is_wanted) {
        definitions.push(Definition::read(server, listed.object).await?);
    }
    Ok(definitions)
}

/// Like [`of`], with a name for the source's time zone SYSTEM.
pub(super) async fn of_source(
    source: &mut Source,
    databases: &[String],
    is_wanted: impl Fn(&Listed) -> bool,
) -> Result<Vec<Definition>> {
    source.execute(&format!("SET lock_wait_timeout = {LOCK_WAIT_SECONDS}")).await?;
    let definitions = of(source, databases, is_wanted).await;
    let reset = source.execute("SET lock_wait_timeout = DEFAULT").await;
    let mut definitions =
        definitions.map_err(|error| error.within("cannot read the source's definitions"))?;
    reset?;
    let mut in_system_zone = definitions.iter_mut().filter(|it| it.time_zone == "SYSTEM").peekable();
    if in_system_zone.peek().is_some() {
        let zone = globals::time_zone_of(source, "SYSTEM".into(), "+00:00").await;
        for definition in in_system_zone {
            match &zone {
                Ok(zone) => definition.time_zone.clone_from(zone),
                Err(error) if error.is_temporary => return Err(error.clone()),
                Err(error) => definition.statement = Err(error.clone()),
            }
        }
    }
    Ok(definitions)
}

/// Like [`of`], with this cluster's views and functions in the words in which they were created. SHOW CREATE imitates MySQL's, which
/// differ from MariaDB's.
pub(super) async fn of_cluster(
    tables: &Tables,
    session: Server<'_>,
    databases: &[String],
    is_wanted: impl Fn(&Listed) -> bool,
) -> Result<Vec<Definition>> {
    let mut definitions = of(session, databases, is_wanted).await?;
    for Definition { object, statement, .. } in &mut definitions {
        let Object { kind, name } = &*object;
        let stored = match kind {
            Kind::View => tables
                .view(&name.catalog())
                .map(|view| views::create_statement(view, object.quoted(), &view.query)),
            Kind::Function => tables
                .program(&ProgramKey::new(ProgramKind::Function, &name.database, &name.table))
                .map(|function| programs::create_statement(function)),
            _ => None,
        };
        *statement = stored.map_or(statement.clone(), Ok);
    }
    Ok(definitions)
}

/// The databases of some objects.
pub(super) fn databases_of<'a>(objects: impl IntoIterator<Item = &'a Object>) -> Vec<String> {
    Vec::from_iter(objects.into_iter().map(|object| object.name.database.clone()).collect::<BTreeSet<_>>())
}

/// Creates objects. Returns a message for each view or event that does not load.
pub(super) async fn create_all(
    console: &dyn Console,
    session: Server<'_>,
    definitions: &[Definition],
) -> Result<Vec<String>> {
    let (mut left, mut done) = (definitions.iter().collect::<Vec<_>>(), 0);
    // A view can precede the views that it reads.
    loop {
        let mut failed = Vec::new();
        for &definition in &left {
            match definition.create(session).await {
                Ok(()) => done += 1,
                Err(error)
                    if matches!(definition.object.kind, Kind::View | Kind::Event) && !error.is_temporary =>
                {
                    failed.push((definition, error))
                }
                Err(error) => return Err(error.within(format_args!("cannot create {}", definition.object))),
            }
            console.progress("creating definitions", done, definitions.len() as u64);
        }
        if failed.len() == left.len() {
            let omitted = failed.iter().map(|(it, error)| format!("{} was not copied: {error}", it.object));
            return Ok(omitted.collect());
        }
        left = failed.into_iter().map(|(definition, _)| definition).collect();
    }
}
