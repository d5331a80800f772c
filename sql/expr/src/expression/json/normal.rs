//! MySQL's normal form of a JSON text: sorted members without duplicates, canonical escapes and numbers, and fixed spacing.
//!
//! The text is rewritten without building a [`Json`](super::document::Json) tree, so a column of any size stays readable
//! whatever `query_memory` is.

use std::borrow::Cow;

use super::{
    document::{DEPTH_MAX, double_digits, name_order, write_string},
    parse::Cursor,
    typed,
};
use crate::value::Datum;

/// The normal form of a string that is stored in a JSON column; `None` if it is invalid or exceeds a limit.
pub fn normal_input(text: &str) -> Option<String> {
    rewrite(text, false)
}

/// The normal form of the text of a JSON column; `None` if it is normal already, is invalid or exceeds a limit.
///
/// A document that is otherwise normal keeps numbers such as `1.50`, because that is how a JSON function writes a DECIMAL.
pub fn normal_column(text: &str) -> Option<String> {
    match normal_value(text)? {
        Datum::Text(normal) | Datum::Json(normal, _) => Some(normal),
        _ => None,
    }
}

/// The normal form of a text whose numbers [`normal_column`] would take for DECIMALs; `None` for any other text.
pub fn without_false_decimals(text: &str) -> Option<String> {
    let is_ambiguous = text.contains('.') && !text.contains('\t') && rewrite(text, true)? == text;
    is_ambiguous.then(|| normal_input(text))?.filter(|normal| normal != text)
}

/// Like [`normal_column`], with the types that the text [marks](typed).
pub(super) fn normal_value(text: &str) -> Option<Datum> {
    let kept = rewrite(text, true)?;
    if kept != text {
        return rewrite(text, false).map(Datum::Text);
    }
    kept.contains('\t').then(|| typed::datum(kept))
}

/// Gives a value that was read from a JSON column its normal form.
pub fn normalize_column(value: &mut Datum) {
    if let Datum::Text(text) = value
        && let Some(normal) = normal_value(text)
    {
        *value = normal;
    }
}

/// The value of the text of a JSON column, which is not normalized.
pub(crate) fn column_value(text: String) -> Datum {
    match text.contains("\t ").then(|| normal_value(&text)) {
        Some(Some(marked @ Datum::Json(..))) => marked,
        _ => Datum::Text(text),
    }
}

fn rewrite(text: &str, keeps_types: bool) -> Option<String> {
    let mut writer =
        Rewriter { cursor: Cursor { text, at: 0 }, keeps_types, out: String::with_capacity(text.len()) };
    writer.value(0)?;
    writer.cursor.peek().is_none().then_some(writer.out)
}

struct Rewriter<'t> {
    cursor: Cursor<'t>,
    /// Whether marks and the digits of decimals are copied.
    keeps_types: bool,
    out: String,
}

impl Rewriter<'_> {
    /// Copies a value that is inside `level` containers.
    fn value(&mut self, level: usize) -> Option<()> {
        let first = self.cursor.peek()?;
        if self.keeps_types && matches!(first, b'"' | b'-' | b'0'..=b'9') {
            self.out.extend(self.cursor.mark());
        }
        match first {
            b'[' | b'{' if level >= DEPTH_MAX => None,
            b'[' => self.list("[", "]", |writer| writer.value(level + 1)),
            b'{' => self.object(level),
            b'"' => self.string(),
            b'-' | b'0'..=b'9' => self.number(),
            _ => ["null", "true", "false"].into_iter().find_map(|word| self.copy(word)),
        }
    }

    fn copy(&mut self, token: &str) -> Option<()> {
        self.cursor.token(token).then(|| self.out += token)
    }

    fn string(&mut self) -> Option<()> {
        self.cursor.token("\"").then_some(())?;
        write_string(&self.cursor.string().ok()?, &mut self.out).ok()
    }

    fn number(&mut self) -> Option<()> {
        let digits = self.cursor.number().ok()?;
        let is_decimal = self.keeps_types && !digits.contains(['e', 'E']);
        if digits == "-0" {
            self.out += "0";
        } else if is_decimal || digits.parse::<i64>().is_ok() || digits.parse::<u64>().is_ok() {
            self.out += digits;
        } else {
            self.out += &double_digits(digits.parse().ok().filter(|value: &f64| value.is_finite())?);
        }
        Some(())
    }

    fn list(&mut self, open: &str, close: &str, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.copy(open)?;
        if self.copy(close).is_some() {
            return Some(());
        }
        item(self)?;
        while self.copy(",").is_some() {
            self.out += " ";
            item(self)?;
        }
        self.copy(close)
    }

    fn object(&mut self, level: usize) -> Option<()> {
        let (start, mut members) = (self.out.len(), Vec::new());
        self.list("{", "}", |writer| {
            let from = u32::try_from(writer.out.len()).ok()?;
            writer.string()?;
            writer.copy(":")?;
            writer.out += " ";
            writer.value(level + 1)?;
            members.push((from, u32::try_from(writer.out.len()).ok()?));
            Some(())
        })?;
        let member = |&(from, to): &(u32, u32)| &self.out[from as usize..to as usize];
        let order = |a: &(u32, u32), b: &(u32, u32)| name_order(&name(member(a)), &name(member(b)));
        if members.is_sorted_by(|a, b| order(a, b).is_lt()) {
            return Some(());
        }
        // Of several members with the same name, the last counts.
        members.sort_unstable_by(|a, b| order(a, b).then(b.cmp(a)));
        members.dedup_by(|a, b| order(a, b).is_eq());
        let mut sorted = String::with_capacity(self.out.len() - start);
        for range in &members {
            sorted += if sorted.is_empty() { "{" } else { ", " };
            sorted += member(range);
        }
        self.out.truncate(start);
        self.out.extend([&*sorted, "}"]);
        Some(())
    }
}

/// The name of a member that has been rewritten.
fn name(member: &str) -> Cow<'_, str> {
    Cursor { text: member, at: 1 }.string().unwrap_or_default()
}
