//! CREATE of databases, tables and indexes, DROP and TRUNCATE, after their first words; and the options of tables.

use sqlparser::ast::{
    self, AlterTableAlgorithm, AlterTableLock, AlterTableOperation, Expr, Ident, ObjectType, SqlOption,
    Statement, StorageType, helpers::stmt_create_table::CreateTableBuilder,
};
use twofold_expr::error::SqlError;

use super::{
    Parse, Parser, Syntax,
    alter::{Algorithm, Clause, Lock},
    statement::tree,
};

/// The key of that option in the tree. Its value is `MEMORY`, `DISK` or `DEFAULT`.
pub(crate) const DURABILITY: &str = "DURABILITY";

/// The options of the form `name [=] value`. The binder honours or refuses each.
const OPTIONS: [&str; 24] = [
    "AUTO_INCREMENT",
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
];

/// The options about text, and their names in the tree.
const TEXT_OPTIONS: [(&str, &str); 8] = [
    ("CHARACTER SET", "CHARACTER SET"),
    ("CHAR SET", "CHARACTER SET"),
    ("CHARSET", "CHARSET"),
    ("COLLATE", "COLLATE"),
    ("DEFAULT CHARACTER SET", "DEFAULT CHARACTER SET"),
    ("DEFAULT CHAR SET", "DEFAULT CHARACTER SET"),
    ("DEFAULT CHARSET", "DEFAULT CHARSET"),
    ("DEFAULT COLLATE", "DEFAULT COLLATE"),
];

/// An ordinary table in place of one of these would give other results.
pub const ENGINES_WITHOUT_ROWS: [&str; 6] =
    ["BLACKHOLE", "FEDERATED", "MERGE", "MRG_MyISAM", "SPIDER", "CONNECT"];

impl Parser<'_> {
    /// `[IF NOT EXISTS] name [options]`
    pub(super) fn create_database(&mut self) -> Parse<Syntax> {
        let (if_not_exists, db_name) = (self.take("IF NOT EXISTS"), self.ident()?.into());
        let (mut default_charset, mut default_collation) = (None, None);
        loop {
            if let Some(option) = self.choose(&TEXT_OPTIONS) {
                self.take("=");
                let target =
                    if option.ends_with("COLLATE") { &mut default_collation } else { &mut default_charset };
                *target = Some(self.name_or_string()?);
            } else if !self.no_encryption()? {
                break;
            }
        }
        Ok(tree(Statement::CreateDatabase {
            db_name,
            if_not_exists,
            location: None,
            managed_location: None,
            or_replace: false,
            transient: false,
            clone: None,
            data_retention_time_in_days: None,
            max_data_extension_time_in_days: None,
            external_volume: None,
            catalog: None,
            replace_invalid_characters: None,
            default_ddl_collation: None,
            storage_serialization_policy: None,
            comment: None,
            default_charset,
            default_collation,
            catalog_sync: None,
            catalog_sync_namespace_mode: None,
            catalog_sync_namespace_flatten_delimiter: None,
            with_tags: None,
            with_contacts: None,
        }))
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
    pub(super) fn create_table(&mut self, temporary: bool) -> Parse<Syntax> {
        let if_not_exists = self.take("IF NOT EXISTS");
        let table =
            CreateTableBuilder::new(self.object_name()?).temporary(temporary).if_not_exists(if_not_exists);
        if let Some(start) = self.take_one(&["LIKE", "( LIKE"]) {
            let like = ast::CreateTableLike { name: self.object_name()?, defaults: None };
            if start != "LIKE" {
                self.expect(")")?;
            }
            return Ok(tree(table.like(Some(ast::CreateTableLikeKind::Plain(like))).build().into()));
        }
        let (mut columns, mut constraints) = (Vec::new(), Vec::new());
        if self.is("(") && !self.at_subquery() {
            self.parenthesized_items(|parser| {
                match parser.table_constraint()? {
                    Some(constraint) => constraints.push(constraint),
                    None if parser.is_name() => columns.push(parser.column_definition()?),
                    None => return Err(parser.wanted("a column or a constraint")),
                }
                Ok(())
            })?;
        }
        let mut options = Vec::new();
        while self.table_option(&mut options)? {
            self.take(",");
        }
        let options = if options.is_empty() {
            ast::CreateTableOptions::None
        } else {
            ast::CreateTableOptions::Plain(options)
        };
        self.partition_by()?;
        let create =
            tree(table.columns(columns).constraints(constraints).table_options(options).build().into());
        if self.is_at_end() { Ok(create) } else { self.create_as(create) }
    }

    /// Reads one option of a table or database. False if none comes next.
    pub(super) fn table_option(&mut self, options: &mut Vec<SqlOption>) -> Parse<bool> {
        self.refuse_named("table option ", &["START TRANSACTION", "UNION"])?;
        if self.take("TTL") {
            self.take("=");
            self.parsed.mysql.expiry = Some(Some(self.expiry()?));
            return Ok(true);
        }
        let option = if self.take("COMMENT") {
            let comment = if self.take("=") { ast::CommentDef::WithEq } else { ast::CommentDef::WithoutEq };
            SqlOption::Comment(comment(self.string()?))
        } else if self.take("ENGINE") {
            self.take("=");
            let name = self.name_or_string()?;
            if ENGINES_WITHOUT_ROWS.iter().any(|engine| engine.eq_ignore_ascii_case(&name)) {
                return Err(SqlError::not_supported(format_args!(
                    "ENGINE={name}, which stores no rows of its own"
                )));
            }
            let (key, name) = (Ident::new("ENGINE"), Some(Ident::new(name)));
            SqlOption::NamedParenthesizedList(ast::NamedParenthesizedList {
                key,
                name,
                values: self.optional_names()?,
            })
        } else if self.take("TABLESPACE") {
            self.take("=");
            SqlOption::TableSpace(ast::TablespaceOption { name: self.name_or_string()?, storage: None })
        } else if self.take("STORAGE") {
            self.take("=");
            let storage =
                Some(self.expect_choice(&[("DISK", StorageType::Disk), ("MEMORY", StorageType::Memory)])?);
            SqlOption::TableSpace(ast::TablespaceOption { name: String::new(), storage })
        } else if self.take(DURABILITY) {
            self.take("=");
            const LEVELS: [&str; 3] = ["MEMORY", "DISK", "DEFAULT"];
            let level = match self.is_string() {
                true => {
                    let text = self.string()?;
                    let level = LEVELS.into_iter().find(|level| level.eq_ignore_ascii_case(&text));
                    level.ok_or_else(|| self.wanted(&LEVELS.join(" or ")))?
                }
                false => self.expect_one(&LEVELS)?,
            };
            SqlOption::KeyValue { key: Ident::new(DURABILITY), value: Expr::Identifier(Ident::new(level)) }
        } else if let Some(key) = self.choose(&TEXT_OPTIONS).or_else(|| self.take_one(&OPTIONS)) {
            self.take("=");
            let value =
                if self.is_name() { Expr::Identifier(self.ident()?) } else { Expr::Value(self.literal()?) };
            SqlOption::KeyValue { key: Ident::new(key), value }
        } else {
            return self.no_encryption();
        };
        options.push(option);
        Ok(true)
    }

    /// `name [USING method] ON table (parts) [options] [ALGORITHM …] [LOCK …]`. Unlike in MySQL, the name is optional.
    pub(super) fn create_index(&mut self, unique: bool) -> Parse<Syntax> {
        self.create_any_index(unique, None)
    }

    /// Likewise, or for a search index.
    pub(super) fn create_any_index(
        &mut self,
        unique: bool,
        search: Option<twofold_proto::search::Method>,
    ) -> Parse<Syntax> {
        self.refuse(&["IF NOT EXISTS"], "IF NOT EXISTS for an index")?;
        let name = if self.is("ON") { None } else { Some(self.ident()?.into()) };
        let using = self.index_method()?;
        self.expect("ON")?;
        let table_name = self.object_name()?;
        let using = self.index_method()?.or(using);
        let columns = self.key_parts()?;
        let index_options = match search {
            Some(method) => self.search_options(&columns, method)?,
            None => self.index_options(&columns)?,
        };
        let mut alter_options = Vec::new();
        while let Some(clause) = self.alter_method()? {
            let lock = |lock| AlterTableOperation::Lock { equals: true, lock };
            let algorithm = |algorithm| AlterTableOperation::Algorithm { equals: true, algorithm };
            alter_options.push(match clause {
                Clause::Algorithm(Algorithm::Instant) => algorithm(AlterTableAlgorithm::Instant),
                Clause::Algorithm(Algorithm::Inplace) => algorithm(AlterTableAlgorithm::Inplace),
                Clause::Algorithm(Algorithm::Copy) => algorithm(AlterTableAlgorithm::Copy),
                Clause::Lock(Lock::Default) => lock(AlterTableLock::Default),
                Clause::Lock(Lock::None) => lock(AlterTableLock::None),
                Clause::Lock(Lock::Writes) => lock(AlterTableLock::Shared),
                _ => algorithm(AlterTableAlgorithm::Default),
            });
        }
        Ok(tree(Statement::CreateIndex(ast::CreateIndex {
            name,
            table_name,
            using,
            columns,
            unique,
            concurrently: false,
            r#async: false,
            if_not_exists: false,
            include: Vec::new(),
            nulls_distinct: None,
            with: Vec::new(),
            predicate: None,
            index_options,
            alter_options,
        })))
    }

    /// `{[TEMPORARY] TABLE | VIEW | DATABASE} [IF EXISTS] name, …`. As in MySQL, RESTRICT and CASCADE have no meaning.
    pub(super) fn drop_objects(&mut self) -> Parse<Syntax> {
        let temporary = self.take("TEMPORARY");
        let kinds = [
            ("TABLE", ObjectType::Table),
            ("TABLES", ObjectType::Table),
            ("VIEW", ObjectType::View),
            ("DATABASE", ObjectType::Database),
            ("SCHEMA", ObjectType::Schema),
        ];
        let object_type = self.expect_choice(&kinds[..if temporary { 2 } else { kinds.len() }])?;
        let (if_exists, names) = (self.take("IF EXISTS"), self.list(Self::object_name)?);
        let cascade = self.take("CASCADE");
        let (restrict, purge) = (!cascade && self.take("RESTRICT"), self.take("PURGE"));
        Ok(tree(Statement::Drop {
            object_type,
            if_exists,
            names,
            cascade,
            restrict,
            purge,
            temporary,
            table: None,
        }))
    }

    /// `[TABLE] name`. MySQL has neither IF EXISTS nor ONLY, and they have no effect.
    pub(super) fn truncate(&mut self) -> Parse<Syntax> {
        let (table, if_exists) = (self.take("TABLE"), self.take("IF EXISTS"));
        let only = self.advanced().is_name() && self.take("ONLY");
        let target =
            ast::TruncateTableTarget { name: self.object_name()?, only, has_asterisk: self.take("*") };
        Ok(tree(Statement::Truncate(ast::Truncate {
            table_names: vec![target],
            partitions: None,
            table,
            if_exists,
            identity: None,
            cascade: None,
            on_cluster: None,
        })))
    }
}
