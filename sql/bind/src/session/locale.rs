//! The names of months and days that `lc_time_names` selects.

use twofold_expr::{
    error::{SqlError, codes},
    value::Datum,
};

/// One locale in each line, in the order of MySQL's numbers. Its name is followed by one list for each of [`SPECIFIERS`].
const LOCALES: &str = include_str!("locales.txt");
/// The specifiers of DATE_FORMAT for months, short months, days from Monday, and short days.
const SPECIFIERS: [char; 4] = ['M', 'b', 'W', 'a'];

/// A line of [`LOCALES`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Locale(&'static str);

impl Locale {
    /// The locale with this name or number.
    pub fn find(value: &Datum) -> Result<Locale, SqlError> {
        let (mut all, name) = (LOCALES.lines().map(Locale), value.text());
        let found = match value {
            Datum::Int(_) | Datum::UInt(_) => name.parse().ok().and_then(|number| all.nth(number)),
            _ => all.find(|locale| locale.name().eq_ignore_ascii_case(&name)),
        };
        found.ok_or_else(|| SqlError::new(codes::UNKNOWN_LOCALE, format!("Unknown locale: '{name:.64}'")))
    }

    pub fn name(self) -> &'static str {
        self.0.split('|').next().unwrap_or_default()
    }

    pub fn is_default(self) -> bool {
        self.name() == "en_US"
    }

    /// The names that a specifier of DATE_FORMAT stands for; `None` if it is the same in all locales.
    pub fn names(self, specifier: char) -> Option<impl Iterator<Item = &'static str>> {
        let position = SPECIFIERS.iter().position(|known| *known == specifier)?;
        Some(self.0.split('|').nth(1 + position)?.split(';'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_locale_has_all_names() {
        for locale in LOCALES.lines().map(Locale) {
            let counts = SPECIFIERS.map(|specifier| locale.names(specifier).unwrap().count());
            assert_eq!(counts, [12, 12, 7, 7], "{}", locale.name());
        }
    }
}
