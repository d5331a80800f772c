//! Named values at the end of [`Column::declared`], for attributes that [`Column`] and [`crate::schema::Index`] have no field for.
//! They require cluster version 8.
//!
//! Each annotation is `\0name=value\0`. In names and values, `%`, `=` and the zero byte are written as `%25`, `%3D` and `%00`.
//! The declaration before them never ends with a zero byte, so they are read from the end.

use crate::schema::Column;

/// Marks the integer column that places the rows of a table with PARTITION BY HASH; see [`crate::placement::KeyHash::spread`].
pub const SPREAD: &str = "spread";

/// Splits off the last annotation, and returns its escaped name and value.
fn split_last(declared: &str) -> Option<(&str, (&str, &str))> {
    let (before, annotation) = declared.strip_suffix('\0')?.rsplit_once('\0')?;
    Some((before, annotation.split_once('=')?))
}

/// A declaration without its annotations.
pub fn unannotated(mut declared: &str) -> &str {
    while let Some((before, _)) = split_last(declared) {
        declared = before;
    }
    declared
}

fn escaped(text: &str) -> String {
    text.replace('%', "%25").replace('=', "%3D").replace('\0', "%00")
}

fn unescaped(text: &str) -> String {
    text.replace("%00", "\0").replace("%3D", "=").replace("%25", "%")
}

impl Column {
    /// The names and values of its annotations, last first.
    pub fn annotations(&self) -> impl Iterator<Item = (String, String)> + '_ {
        std::iter::successors(split_last(&self.declared), |(before, _)| split_last(before))
            .map(|(_, (name, value))| (unescaped(name), unescaped(value)))
    }

    /// The value of the annotation with this name.
    pub fn annotation(&self, name: &str) -> Option<String> {
        self.annotations().find(|(found, _)| found == name).map(|(_, value)| value)
    }

    /// Sets an annotation, or removes it if `value` is `None`.
    pub fn annotate(&mut self, name: &str, value: Option<&str>) {
        let mut all: Vec<(String, String)> = self.annotations().filter(|(found, _)| found != name).collect();
        all.extend(value.map(|value| (name.to_owned(), value.to_owned())));
        // Equal definitions must have equal bytes.
        all.sort_unstable();
        self.declared.truncate(unannotated(&self.declared).len());
        for (name, value) in all {
            self.declared += &format!("\0{}={}\0", escaped(&name), escaped(&value));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::schema::ColumnType;

    proptest! {
        #[test]
        fn any_text_survives(name in "[a%=\\x0003D25]{0,8}", value in "[a%=\\x0003D25]{0,12}") {
            let base = "enum('\0a=b\0')";
            let mut column = Column { declared: base.into(), ..Column::new("c", ColumnType::Bool) };
            column.annotate("other", Some("kept"));
            column.annotate(&name, Some("replaced"));
            column.annotate(&name, Some(&value));
            prop_assert_eq!(column.annotation(&name), Some(value));
            prop_assert_eq!(unannotated(&column.declared), base);
            column.annotate(&name, None);
            prop_assert_eq!(column.annotations().collect::<Vec<_>>(), [("other".to_owned(), "kept".to_owned())]);
        }
    }
}
