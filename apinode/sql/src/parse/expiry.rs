//! The table option `TTL = column + INTERVAL count unit`.

use super::{Parse, Parser, scanner::Scanner, text::quoted};
use crate::{error::SqlError, sql_mode::SqlMode};

const UNITS: [&str; 8] = ["SECOND", "MINUTE", "HOUR", "DAY", "WEEK", "MONTH", "QUARTER", "YEAR"];

/// The time at which a row expires.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Expiry {
    pub column: String,
    count: u32,
    unit: &'static str,
}

impl Expiry {
    /// Reads what it displays.
    pub fn parse(text: &str) -> Result<Expiry, SqlError> {
        Parser::new(Scanner::of(text), SqlMode::default()).expiry()
    }

    /// Holds for expired rows, in a form that an index on the column can serve. The cutoff is whole seconds.
    pub fn condition(&self) -> String {
        format!("{} <= UTC_TIMESTAMP() - INTERVAL {} {}", quoted(&self.column), self.count, self.unit)
    }
}

impl std::fmt::Display for Expiry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} + INTERVAL {} {}", quoted(&self.column), self.count, self.unit)
    }
}

impl Parser<'_> {
    /// `column [+ INTERVAL count unit]`
    pub(super) fn expiry(&mut self) -> Parse<Expiry> {
        let column = self.name()?;
        let (count, unit) =
            if self.take("+ INTERVAL") { (self.integer()?, self.expect_one(&UNITS)?) } else { (0, UNITS[0]) };
        Ok(Expiry { column, count, unit })
    }
}
