//! The values of `sql_mode`.

use std::{fmt, ops::BitOr};

use crate::error::{SqlError, codes};

/// The names of MySQL's modes, by bit. MySQL lists a set in this order.
const NAMES: [&str; 33] = [
    "REAL_AS_FLOAT",
    "PIPES_AS_CONCAT",
    "ANSI_QUOTES",
    "IGNORE_SPACE",
    "",
    "ONLY_FULL_GROUP_BY",
    "NO_UNSIGNED_SUBTRACTION",
    "NO_DIR_IN_CREATE",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "",
    "ANSI",
    "NO_AUTO_VALUE_ON_ZERO",
    "NO_BACKSLASH_ESCAPES",
    "STRICT_TRANS_TABLES",
    "STRICT_ALL_TABLES",
    "NO_ZERO_IN_DATE",
    "NO_ZERO_DATE",
    "ALLOW_INVALID_DATES",
    "ERROR_FOR_DIVISION_BY_ZERO",
    "TRADITIONAL",
    "",
    "HIGH_NOT_PRECEDENCE",
    "NO_ENGINE_SUBSTITUTION",
    "PAD_CHAR_TO_FULL_LENGTH",
    "TIME_TRUNCATE_FRACTIONAL",
];
/// Modes that MySQL 8 has removed, and that older clients and dump tools still set. They are dropped with a warning.
const REMOVED: [&str; 4] = ["NO_AUTO_CREATE_USER", "NO_KEY_OPTIONS", "NO_TABLE_OPTIONS", "NO_FIELD_OPTIONS"];
/// Modes that are refused.
const UNSUPPORTED: [&str; 4] =
    ["NO_UNSIGNED_SUBTRACTION", "HIGH_NOT_PRECEDENCE", "PAD_CHAR_TO_FULL_LENGTH", "TIME_TRUNCATE_FRACTIONAL"];

/// A set of modes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SqlMode(u64);

impl SqlMode {
    /// The empty set.
    pub const NONE: SqlMode = SqlMode(0);
    /// REAL means FLOAT instead of DOUBLE.
    pub const REAL_AS_FLOAT: SqlMode = SqlMode(1);
    /// `||` concatenates.
    pub const PIPES_AS_CONCAT: SqlMode = SqlMode(1 << 1);
    /// Double quotes enclose names instead of strings.
    pub const ANSI_QUOTES: SqlMode = SqlMode(1 << 2);
    const IGNORE_SPACE: SqlMode = SqlMode(1 << 3);
    /// A grouped or DISTINCT query can use only columns that have one value per result row.
    pub const ONLY_FULL_GROUP_BY: SqlMode = SqlMode(1 << 5);
    const ANSI: SqlMode = SqlMode(1 << 18);
    /// 0 is a value for AUTO_INCREMENT columns.
    pub const NO_AUTO_VALUE_ON_ZERO: SqlMode = SqlMode(1 << 19);
    /// A backslash is an ordinary character.
    pub const NO_BACKSLASH_ESCAPES: SqlMode = SqlMode(1 << 20);
    const STRICT_TRANS_TABLES: SqlMode = SqlMode(1 << 21);
    const STRICT_ALL_TABLES: SqlMode = SqlMode(1 << 22);
    /// Either strict mode: a value that does not fit its column is an error. All tables are transactional, so the two agree.
    pub const STRICT: SqlMode = SqlMode(Self::STRICT_TRANS_TABLES.0 | Self::STRICT_ALL_TABLES.0);
    /// A date whose month or day is zero is invalid.
    pub const NO_ZERO_IN_DATE: SqlMode = SqlMode(1 << 23);
    /// `0000-00-00` is invalid.
    pub const NO_ZERO_DATE: SqlMode = SqlMode(1 << 24);
    /// Any day up to 31 is valid in any month.
    pub const ALLOW_INVALID_DATES: SqlMode = SqlMode(1 << 25);
    /// A division by zero gives a warning, or an error in a strict write.
    pub const ERROR_FOR_DIVISION_BY_ZERO: SqlMode = SqlMode(1 << 26);
    const TRADITIONAL: SqlMode = SqlMode(1 << 27);
    const NO_ENGINE_SUBSTITUTION: SqlMode = SqlMode(1 << 30);

    /// Whether it has any of these modes.
    #[inline]
    pub fn has(self, modes: SqlMode) -> bool {
        self.0 & modes.0 != 0
    }

    /// The same without these modes.
    #[must_use]
    pub fn without(self, modes: SqlMode) -> SqlMode {
        SqlMode(self.0 & !modes.0)
    }

    /// Reads a list of names, or a number with one bit for each mode. `warn` is called for each mode that is dropped.
    ///
    /// # Errors
    /// 1231 for an unknown mode, 1235 for an unsupported one.
    pub fn parse(text: &str, mut warn: impl FnMut(SqlError)) -> Result<SqlMode, SqlError> {
        let unknown = |name: &str| {
            let text = format!("Variable 'sql_mode' can't be set to the value of '{name:.200}'");
            SqlError::new(codes::WRONG_VARIABLE_VALUE, text)
        };
        let mut mode = SqlMode::NONE;
        if let Ok(bits) = text.parse() {
            mode = SqlMode(bits);
            if mode.names().count() != bits.count_ones() as usize {
                return Err(unknown(text));
            }
        } else {
            for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
                let is_meant = |known: &&str| known.eq_ignore_ascii_case(name);
                match NAMES.iter().position(is_meant) {
                    Some(bit) => mode.0 |= 1 << bit,
                    None if REMOVED.iter().any(is_meant) => {
                        warn(SqlError::new(
                            codes::NOT_SUPPORTED,
                            format!("sql_mode {name} is obsolete and has no effect"),
                        ));
                    }
                    None => return Err(unknown(name)),
                }
            }
        }
        match mode.names().find(|name| UNSUPPORTED.contains(name)) {
            Some(name) => Err(SqlError::not_supported(format_args!("sql_mode {name}"))),
            None => Ok(mode.expanded()),
        }
    }

    /// Adds the modes that ANSI and TRADITIONAL stand for.
    fn expanded(mut self) -> SqlMode {
        if self.has(Self::ANSI) {
            self = self
                | Self::REAL_AS_FLOAT
                | Self::PIPES_AS_CONCAT
                | Self::ANSI_QUOTES
                | Self::IGNORE_SPACE
                | Self::ONLY_FULL_GROUP_BY;
        }
        if self.has(Self::TRADITIONAL) {
            self = self | Self::STRICT | SqlMode::default().without(Self::ONLY_FULL_GROUP_BY);
        }
        self
    }

    fn names(self) -> impl Iterator<Item = &'static str> {
        let listed = NAMES
            .into_iter()
            .enumerate()
            .filter(move |(bit, name)| self.0 >> bit & 1 == 1 && !name.is_empty());
        listed.map(|(_, name)| name)
    }
}

/// MySQL 8.4's default.
impl Default for SqlMode {
    #[inline]
    fn default() -> SqlMode {
        Self::ONLY_FULL_GROUP_BY
            | Self::STRICT_TRANS_TABLES
            | Self::NO_ZERO_IN_DATE
            | Self::NO_ZERO_DATE
            | Self::ERROR_FOR_DIVISION_BY_ZERO
            | Self::NO_ENGINE_SUBSTITUTION
    }
}

impl BitOr for SqlMode {
    type Output = SqlMode;

    #[inline]
    fn bitor(self, other: SqlMode) -> SqlMode {
        SqlMode(self.0 | other.0)
    }
}

impl fmt::Display for SqlMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().collect::<Vec<_>>().join(","))
    }
}
