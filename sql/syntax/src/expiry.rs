//! The table option `TTL = column + INTERVAL count unit`.

use twofold_expr::{error::SqlError, sql_mode::SqlMode, time_zone::TimeZone};
use twofold_sql_accounts::name::quoted;

use super::{Parse, Parser, scanner::Scanner};

/// The column with the expiry times of single rows: Unix times in milliseconds, or NULL for a row that does not expire.
pub const COLUMN: &str = "_expiry_ms";

const UNITS: [&str; 8] = ["SECOND", "MINUTE", "HOUR", "DAY", "WEEK", "MONTH", "QUARTER", "YEAR"];

/// The time at which a row expires.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// The column that the time is counted from.
    pub column: String,
    count: u32,
    unit: &'static str,
}

impl Expiry {
    /// Reads what it displays.
    pub fn parse(text: &str) -> Result<Expiry, SqlError> {
        Parser::new(Scanner::of(text), SqlMode::default()).expiry()
    }

    /// Holds for expired rows in a session with this time zone, in a form that an index on the column can serve. The cutoff is
    /// whole seconds.
    pub fn condition(&self, zone: &TimeZone, is_timestamp: bool) -> String {
        let (column, cutoff) =
            (quoted(&self.column), format!("UTC_TIMESTAMP() - INTERVAL {} {}", self.count, self.unit));
        if zone.is_utc() {
            return format!("{column} <= {cutoff}");
        }
        let local = format!("{column} <= CONVERT_TZ({cutoff}, '+00:00', '{zone}')");
        match is_timestamp {
            // A change of the clocks repeats local times.
            true => format!(
                "{local} AND UNIX_TIMESTAMP({column}) <= TIMESTAMPDIFF(SECOND, '1970-01-01', {cutoff})"
            ),
            false => local,
        }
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
