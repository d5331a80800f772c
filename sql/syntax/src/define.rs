//! CREATE of databases, tables and indexes, DROP and TRUNCATE, after their first words; and the options of tables.

use twofold_expr::error::SqlError;
use twofold_proto::{Durability, catalog::disk_table::Storage};

use super::{
    Parse, Parser, Syntax,
    alter::{Alter, Clause},
    ast::{Constraint, CreateTable, Dropped, Key, KeyKind, TableOption},
};

const DURABILITIES: [(&str, Option<Durability>); 3] =
    [("MEMORY", Some(Durability::Memory)), ("DISK", Some(Durability::Disk)), ("DEFAULT", None)];

/// The options of the form `name [=] value`. The binder honours or refuses each.
const OPTIONS: [&str; 24] = [
    "AUTOEXTEND_SIZE",
    "AVG_ROW_LENGTH",
    "CHECKSUM",
    "COMPRESSION",
    "CONNECTION",
    "DATA DIRECTORY",
    "DELAY_KEY_WRITE",
    "ENGINE_ATTRIBUTE",
    "INDEX DIRECTORY",
    "INSERT_METHOD",
    "KEY_BLOCK_SIZE",
    "MAX_ROWS",
    "MIN_ROWS",
    "PACK_KEYS",
    "PASSWORD",
    "READ ONLY",
    "ROW_FORMAT",
    "SECONDARY_ENGINE",
    "SECONDARY_ENGINE_ATTRIBUTE",
    "STATS_AUTO_RECALC",
    "STATS_PERSISTENT",
    "STATS_SAMPLE_PAGES",
    "TABLE_CHECKSUM",
    "TABLESPACE",
];

/// An ordinary table in place of one of these would give other results.
pub const ENGINES_WITHOUT_ROWS: [&str; 6] =
    ["BLACKHOLE", "FEDERATED", "MERGE", "MRG_MyISAM", "SPIDER", "CONNECT"];

impl Parser<'_> {
    /// `[IF NOT EXISTS] name [options]`
    pub(super) fn create_database(&mut self) -> Parse<Syntax> {
        let (if_not_exists, name) = (self.take("IF NOT EXISTS"), self.name_or_string()?);
        let (mut charset, mut collation) = (None, None);
        loop {
            match self.text_option()? {
                Some(TableOption::Charset(name)) => charset = Some(name),
                Some(TableOption::Collation(name)) => collation = Some(name),
                _ if self.no_encryption()? => {}
                _ => return Ok(Syntax::CreateDatabase { name, if_not_exists, charset, collation }),
            }
        }
    }

    /// `[DEFAULT] {CHARACTER SET | COLLATE} [=] name`, if that comes next.
    fn text_option(&mut self) -> Parse<Option<TableOption>> {
        let is_charset = self.take_charset()
            || self.take_any(&["DEFAULT CHARACTER SET", "DEFAULT CHAR SET", "DEFAULT CHARSET"]);
        if !is_charset && !self.take_any(&["COLLATE", "DEFAULT COLLATE"]) {
            return Ok(None);
        }
        self.take("=");
        self.charset_name()
            .map(if is_charset { TableOption::Charset } else { TableOption::Collation })
            .map(Some)
    }

    /// Passes `[DEFAULT] ENCRYPTION [=] 'N'`, which `mysqldump` writes for every database. Any other value is refused.
    fn no_encryption(&mut self) -> Parse<bool> {
        if !self.take_any(&["DEFAULT ENCRYPTION", "ENCRYPTION"]) {
            return Ok(false);
        }
        self.take("=");
        if self.string()?.eq_ignore_ascii_case("n") {
            Ok(true)
        } else {
            Err(SqlError::not_supported("ENCRYPTION"))
        }
    }

    /// `[IF NOT EXISTS] name {LIKE table | [(definitions)] [options] [PARTITION BY …] [query]}`
    pub(super) fn create_table(&mut self, is_temporary: bool) -> Parse<Syntax> {
        let mut table = Box::new(CreateTable {
            if_not_exists: self.take("IF NOT EXISTS"),
            name: self.object_name()?,
            is_temporary,
            like: None,
            columns: Vec::new(),
            constraints: Vec::new(),
            options: Vec::new(),
            partitions: None,
        });
        if let Some(start) = self.take_one(&["LIKE", "( LIKE"]) {
            table.like = Some(self.object_name()?);
            if start != "LIKE" {
                self.expect(")")?;
            }
            return Ok(Syntax::CreateTable(table));
        }
        if self.is("(") && !self.at_subquery() {
            self.parenthesized_items(|parser| {
                match parser.table_constraint()? {
                    Some(constraint) => table.constraints.push(constraint),
                    None if parser.is_name() => table.columns.push(parser.column_definition()?),
                    None => return Err(parser.wanted("a column or a constraint")),
                }
                Ok(())
            })?;
        }
        while self.table_option(&mut table.options)? {
            self.take(",");
        }
        table.partitions = self.after("PARTITION BY", Self::logical_partitions)?;
        if self.is_at_end() { Ok(Syntax::CreateTable(table)) } else { self.create_as(*table) }
    }

    /// Reads one option of a table or database. False if none comes next.
    pub(super) fn table_option(&mut self, options: &mut Vec<TableOption>) -> Parse<bool> {
        self.refuse_named("table option ", &["START TRANSACTION", "UNION"])?;
        if let Some(option) = self.text_option()? {
            options.push(option);
            return Ok(true);
        }
        let known = self.take_one(&["AUTO_INCREMENT", "COMMENT", "DURABILITY", "ENGINE", "STORAGE", "TTL"]);
        let Some(name) = known.or_else(|| self.take_one(&OPTIONS)) else { return self.no_encryption() };
        self.take("=");
        options.push(match name {
            "AUTO_INCREMENT" => TableOption::AutoIncrement(self.option_value()?),
            "COMMENT" => TableOption::Comment(self.string()?),
            "DURABILITY" => {
                let (start, level) = (self.scanner, self.name_or_string()?);
                let known = DURABILITIES.iter().find(|(word, _)| word.eq_ignore_ascii_case(&level));
                TableOption::Durability(known.ok_or_else(|| start.wanted("MEMORY or DISK or DEFAULT"))?.1)
            }
            "ENGINE" => {
                let name = self.name_or_string()?;
                if ENGINES_WITHOUT_ROWS.iter().any(|engine| engine.eq_ignore_ascii_case(&name)) {
                    return Err(SqlError::not_supported(format_args!(
                        "ENGINE={name}, which stores no rows of its own"
                    )));
                }
                TableOption::Engine
            }
            "STORAGE" => TableOption::Storage(
                self.expect_choice(&[("DISK", Storage::Disk), ("MEMORY", Storage::Memory)])?,
            ),
            "TTL" => TableOption::Expiry(Some(self.expiry()?)),
            other => self.option_value().map(|_| TableOption::Other(other))?,
        });
        Ok(true)
    }

    /// The text of a word or a literal.
    fn option_value(&mut self) -> Parse<String> {
        if self.is_name() { self.name() } else { self.literal().map(|value| value.to_string()) }
    }

    /// `name [USING method] ON table (parts) [options] [ALGORITHM …] [LOCK …]`. Unlike in MySQL, the name is optional.
    pub(super) fn create_index(&mut self, kind: KeyKind) -> Parse<Syntax> {
        self.refuse(&["IF NOT EXISTS"], "IF NOT EXISTS for an index")?;
        let mut key = Key::new(kind, if self.is("ON") { None } else { Some(self.name_or_string()?) });
        self.index_method(&mut key)?;
        self.expect("ON")?;
        let table = self.object_name()?;
        self.index_method(&mut key)?;
        key.parts = self.key_parts()?;
        self.index_options(&mut key)?;
        let mut clauses = vec![Clause::Add(Box::new(Constraint::Key(key)))];
        while let Some(clause) = self.alter_method()? {
            clauses.push(clause);
        }
        Ok(Syntax::Alter(Box::new(Alter::Index(table, clauses))))
    }

    /// `{[TEMPORARY] TABLE | VIEW | DATABASE} [IF EXISTS] name, …`. As in MySQL, RESTRICT and CASCADE have no meaning.
    pub(super) fn drop_objects(&mut self) -> Parse<Syntax> {
        let kind = match self.take("TEMPORARY") {
            true => self.expect_one(&["TABLE", "TABLES"]).map(|_| Dropped::TemporaryTable)?,
            false => self.expect_choice(&[
                ("TABLE", Dropped::Table),
                ("TABLES", Dropped::Table),
                ("VIEW", Dropped::View),
                ("DATABASE", Dropped::Database),
                ("SCHEMA", Dropped::Database),
            ])?,
        };
        let (if_exists, names) = (self.take("IF EXISTS"), self.list(Self::object_name)?);
        self.take_any(&["CASCADE", "RESTRICT"]);
        self.take("PURGE");
        Ok(Syntax::Drop { kind, if_exists, names })
    }

    /// `[TABLE] name`. MySQL has neither IF EXISTS nor ONLY, and they have no effect.
    pub(super) fn truncate(&mut self) -> Parse<Syntax> {
        self.take("TABLE");
        self.take("IF EXISTS");
        if self.advanced().is_name() {
            self.take("ONLY");
        }
        let name = self.object_name()?;
        self.take("*");
        Ok(Syntax::Truncate(name))
    }
}
