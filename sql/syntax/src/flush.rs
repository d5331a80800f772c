//! FLUSH.

use twofold_sql_accounts::account::AccountStatement;

use super::{Parse, Parser, Syntax, ast::Name};

/// The logs and caches. None of them exists here.
const CACHES: [&str; 11] = [
    "LOGS",
    "BINARY LOGS",
    "ENGINE LOGS",
    "ERROR LOGS",
    "GENERAL LOGS",
    "RELAY LOGS",
    "SLOW LOGS",
    "PRIVILEGES",
    "OPTIMIZER_COSTS",
    "USER_RESOURCES",
    "HOSTS",
];

/// A FLUSH statement. There are no caches or logs to flush, so only its lock and STATUS have an effect.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Flush {
    /// The tables of FLUSH TABLES; none for all.
    pub tables: Vec<Name>,
    /// WITH READ LOCK.
    pub locks: bool,
    /// STATUS.
    pub resets_status: bool,
}

impl Parser<'_> {
    pub(super) fn flush(&mut self) -> Parse<Syntax> {
        if self.advanced().is_at_end() && self.take("PRIVILEGES") {
            return self.account_statement(AccountStatement::Flush);
        }
        self.no_binlog();
        if !self.take_any(&["TABLE", "TABLES"]) {
            let flushed = self.list(|parser| {
                parser.refuse_named("FLUSH ", &["RELAY LOGS FOR CHANNEL"])?;
                if parser.take("STATUS") { Ok(true) } else { parser.expect_one(&CACHES).map(|_| false) }
            })?;
            return Ok(Syntax::Flush(Flush { resets_status: flushed.contains(&true), ..Flush::default() }));
        }
        let has_tables = !self.is_at_end() && !self.is("WITH");
        let tables = if has_tables { self.list(Self::object_name)? } else { Vec::new() };
        self.refuse(&["FOR EXPORT"], "FLUSH TABLES … FOR EXPORT")?;
        Ok(Syntax::Flush(Flush { tables, locks: self.take("WITH READ LOCK"), resets_status: false }))
    }
}
