//! The annotations at the end of a column's declaration.
//!
//! They are sorted by name. In them, `%`, `=` and the zero byte are written as `%25`, `%3D` and `%00`. The text before them never
//! ends with a zero byte, so they are read from the end.

use std::collections::BTreeMap;

/// Values by their names.
pub(super) type Annotations = BTreeMap<String, String>;

/// Splits off the last annotation, and returns its escaped name and value.
fn split_last(declared: &str) -> Option<(&str, (&str, &str))> {
    let (before, annotation) = declared.strip_suffix('\0')?.rsplit_once('\0')?;
    Some((before, annotation.split_once('=')?))
}

/// The names and values of a declaration's annotations, last first.
pub(super) fn annotations(declared: &str) -> impl Iterator<Item = (String, String)> {
    let all = std::iter::successors(split_last(declared), |(before, _)| split_last(before));
    all.map(|(_, (name, value))| (unescaped(name), unescaped(value)))
}

/// A declaration without its annotations.
pub(super) fn unannotated(mut declared: &str) -> &str {
    while let Some((before, _)) = split_last(declared) {
        declared = before;
    }
    declared
}

/// Appends annotations to a declaration that has none.
pub(super) fn annotated(mut declared: String, annotations: &Annotations) -> String {
    for (name, value) in annotations {
        declared += &format!("\0{}={}\0", escaped(name), escaped(value));
    }
    declared
}

fn escaped(text: &str) -> String {
    text.replace('%', "%25").replace('=', "%3D").replace('\0', "%00")
}

fn unescaped(text: &str) -> String {
    text.replace("%00", "\0").replace("%3D", "=").replace("%25", "%")
}
