//! SHOW, DESCRIBE, CHECK TABLE, CHECKSUM TABLE and REPAIR TABLE, after their first word.

use twofold_expr::error::SqlError;

use super::{
    Parse, Parser, Syntax,
    ast::{Expr, Name},
    program::ProgramSyntax,
};

/// What a statement lists.
#[derive(Clone, PartialEq, Debug)]
pub enum Subject {
    /// SHOW DATABASES.
    Databases,
    /// SHOW TABLES.
    Tables {
        /// The database after FROM.
        database: Option<String>,
        /// FULL.
        full: bool,
    },
    /// SHOW COLUMNS and DESCRIBE.
    Columns {
        /// The table or view.
        table: Name,
        /// FULL.
        full: bool,
    },
    /// SHOW INDEX.
    Index(Name),
    /// SHOW VARIABLES.
    Variables {
        /// GLOBAL.
        global: bool,
    },
    /// SHOW STATUS.
    Status {
        /// GLOBAL.
        global: bool,
    },
    /// SHOW PROCESSLIST.
    Processes {
        /// FULL.
        full: bool,
    },
    /// SHOW BINARY LOG STATUS.
    LogStatus,
    /// SHOW BINARY LOGS.
    LogFiles,
    /// SHOW CREATE TABLE, which also shows views.
    CreateTable(Name),
    /// SHOW CREATE VIEW.
    CreateView(Name),
    /// SHOW WARNINGS and SHOW ERRORS.
    Diagnostics {
        /// ERRORS.
        errors_only: bool,
        /// The positions that LIMIT selects.
        range: std::ops::Range<u64>,
    },
    /// CHECK TABLE and REPAIR TABLE, which list a message for each table.
    Maintenance {
        /// `check` or `repair`.
        operation: &'static str,
        /// The tables.
        tables: Vec<Name>,
    },
    /// SHOW CREATE DATABASE.
    CreateDatabase {
        /// The database.
        name: String,
        /// IF NOT EXISTS.
        if_not_exists: bool,
    },
}

/// A SHOW or DESCRIBE statement.
#[derive(Clone, PartialEq, Debug)]
pub struct Listing {
    /// What it lists.
    pub subject: Subject,
    /// The pattern after LIKE.
    pub like: Option<String>,
    /// The condition after WHERE.
    pub condition: Option<Expr>,
}

fn unfiltered(subject: Subject) -> Syntax {
    Syntax::Listing(Box::new(Listing { subject, like: None, condition: None }))
}

pub(super) fn maintenance(operation: &'static str, tables: Vec<Name>) -> Syntax {
    unfiltered(Subject::Maintenance { operation, tables })
}

impl Parser<'_> {
    pub(super) fn show(&mut self) -> Parse<Syntax> {
        if self.take("CREATE") {
            return self.show_create();
        }
        if self.take("GRANTS") {
            return self.show_grants();
        }
        if let Some(errors_only) = self.choose(&[("WARNINGS", false), ("ERRORS", true)]) {
            let range = self.after("LIMIT", Self::shown_range)?.unwrap_or(0..u64::MAX);
            return Ok(unfiltered(Subject::Diagnostics { errors_only, range }));
        }
        if self.take_any(&["BINARY LOG STATUS", "MASTER STATUS"]) {
            return Ok(unfiltered(Subject::LogStatus));
        }
        if self.take_any(&["BINARY LOGS", "MASTER LOGS"]) {
            return Ok(unfiltered(Subject::LogFiles));
        }
        self.refuse(&["EXTENDED"], "SHOW EXTENDED")?;
        let full = self.take("FULL");
        if self.take("PROCESSLIST") {
            return Ok(unfiltered(Subject::Processes { full }));
        }
        if let Some(query) = self.show_as_query()? {
            return Ok(query);
        }
        let subject = self.shown_subject(full)?;
        let has_pattern = !matches!(subject, Subject::Index(_)) && self.take("LIKE");
        let like = has_pattern.then(|| self.pattern()).transpose()?;
        let condition = if has_pattern { None } else { self.after("WHERE", Self::expr)? };
        Ok(Syntax::Listing(Box::new(Listing { subject, like, condition })))
    }

    fn shown_subject(&mut self, full: bool) -> Parse<Subject> {
        Ok(if self.take("TABLES") {
            Subject::Tables { database: self.shown_database()?, full }
        } else if self.take_any(&["COLUMNS", "FIELDS"]) {
            Subject::Columns { table: self.shown_table()?, full }
        } else if full {
            return Err(self.wanted("TABLES, COLUMNS, TRIGGERS or PROCESSLIST"));
        } else if self.take_any(&["DATABASES", "SCHEMAS"]) {
            Subject::Databases
        } else if self.take_any(&["INDEX", "INDEXES", "KEYS"]) {
            Subject::Index(self.shown_table()?)
        } else {
            let global = self.take_one(&["GLOBAL", "SESSION", "LOCAL"]) == Some("GLOBAL");
            match self.take_one(&["VARIABLES", "STATUS"]) {
                Some("STATUS") => Subject::Status { global },
                Some(_) => Subject::Variables { global },
                None if self.is_name() => {
                    let words = self.tokens().take(4).take_while(|token| token.is_name());
                    let words: Vec<String> = words.map(|word| word.value().to_uppercase()).collect();
                    return Err(SqlError::not_supported(format_args!("SHOW {}", words.join(" "))));
                }
                None => return Err(self.wanted("what to show")),
            }
        })
    }

    fn show_create(&mut self) -> Parse<Syntax> {
        if self.take("USER") {
            return self.show_create_user();
        }
        if self.take("EVENT") {
            return self.program_name().map(Syntax::ShowCreateEvent);
        }
        if let Some(kind) = self.program_kind() {
            return Ok(ProgramSyntax::ShowCreate(kind, self.program_name()?).into_syntax());
        }
        if self.take_any(&["DATABASE", "SCHEMA"]) {
            let if_not_exists = self.take("IF NOT EXISTS");
            return Ok(unfiltered(Subject::CreateDatabase { name: self.name_or_string()?, if_not_exists }));
        }
        let subject = if self.expect_one(&["TABLE", "VIEW"])? == "VIEW" {
            Subject::CreateView
        } else {
            Subject::CreateTable
        };
        Ok(unfiltered(subject(self.object_name()?)))
    }

    /// `[offset,] count` or `count OFFSET offset`
    fn shown_range(&mut self) -> Parse<std::ops::Range<u64>> {
        let first = self.integer()?;
        let (offset, count): (u64, u64) = match self.take_one(&[",", "OFFSET"]) {
            Some(",") => (first, self.integer()?),
            Some(_) => (self.integer()?, first),
            None => (0, first),
        };
        Ok(offset..offset.saturating_add(count))
    }

    /// The string after LIKE.
    fn pattern(&mut self) -> Parse<String> {
        self.take_any(&["_UTF8MB4", "_UTF8MB3", "_UTF8"]);
        self.string()
    }

    /// `[{FROM | IN} database]`
    pub(super) fn shown_database(&mut self) -> Parse<Option<String>> {
        self.take_any(&["FROM", "IN"]).then(|| self.name_or_string()).transpose()
    }

    /// `FROM table [FROM database]`
    fn shown_table(&mut self) -> Parse<Name> {
        self.expect_one(&["FROM", "IN"])?;
        let mut name = self.object_name()?;
        if self.take_any(&["FROM", "IN"]) {
            name.0.splice(..name.0.len() - 1, [self.ident()?]);
        }
        Ok(name)
    }

    /// `table [column]`
    pub(super) fn describe(&mut self) -> Parse<Syntax> {
        let subject = Subject::Columns { table: self.object_name()?, full: false };
        if matches!(self.kind, super::lexer::Kind::Hex | super::lexer::Kind::Bits) {
            return Err(SqlError::not_supported("a binary pattern in DESCRIBE"));
        }
        let like = (!self.is_at_end()).then(|| self.name_or_string()).transpose()?;
        Ok(Syntax::Listing(Box::new(Listing { subject, like, condition: None })))
    }

    pub(super) fn check_tables(&mut self) -> Parse<Syntax> {
        self.maintenance("check", &["FOR", "UPGRADE", "QUICK", "FAST", "MEDIUM", "EXTENDED", "CHANGED"])
    }

    pub(super) fn checksum_tables(&mut self) -> Parse<Syntax> {
        let tables = self.table_list()?;
        let is_quick = self.take_one(&["QUICK", "EXTENDED"]) == Some("QUICK");
        Ok(Syntax::Checksum(tables, is_quick))
    }

    pub(super) fn repair_tables(&mut self) -> Parse<Syntax> {
        self.no_binlog();
        self.maintenance("repair", &["QUICK", "EXTENDED", "USE_FRM"])
    }

    fn maintenance(&mut self, operation: &'static str, options: &[&str]) -> Parse<Syntax> {
        let tables = self.table_list()?;
        while self.take_any(options) {}
        Ok(maintenance(operation, tables))
    }
}
