//! FLUSH.

use sqlparser::ast::ObjectName;

use super::{Parse, Parser, Syntax};
use crate::account::AccountStatement;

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

/// A FLUSH statement. There are no caches or logs to flush, so only its lock has an effect.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Flush {
    /// The tables of FLUSH TABLES; none for all.
    pub tables: Vec<ObjectName>,
    /// WITH READ LOCK.
    pub locks: bool,
}

impl Parser<'_> {
    pub(super) fn flush(&mut self) -> Parse<Syntax> {
        if self.advanced().is_at_end() && self.take("PRIVILEGES") {
            return Ok(Syntax::Account(AccountStatement::Flush));
        }
        self.no_binlog();
        if !self.take_any(&["TABLE", "TABLES"]) {
            self.list(|parser| {
                parser.refuse_named("FLUSH ", &["STATUS", "RELAY LOGS FOR CHANNEL"])?;
                parser.expect_one(&CACHES)
            })?;
            return Ok(Syntax::Flush(Flush::default()));
        }
        let has_tables = !self.is_at_end() && !self.is("WITH");
        let tables = if has_tables { self.list(Self::object_name)? } else { Vec::new() };
        self.refuse(&["FOR EXPORT"], "FLUSH TABLES … FOR EXPORT")?;
        Ok(Syntax::Flush(Flush { tables, locks: self.take("WITH READ LOCK") }))
    }
}
