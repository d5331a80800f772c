//! MySQL's normal form of a JSON text: sorted members without duplicates, canonical escapes and numbers, and fixed spacing.
//!
//! The text is rewritten without building a [`Json`](super::document::Json) tree, so a column of any size stays readable
//! whatever `query_memory` is.

use std::borrow::Cow;

use super::{
    document::{DEPTH_MAX, double_digits, name_order, write_string},
    parse::Cursor,
};

/// The normal form of a string that is stored in a JSON column; `None` if it is invalid or exceeds a limit.
#[doc(hidden)]
pub fn normal_input(text: &str) -> Option<String> {
    rewrite(text, false)
}

/// The normal form of the text of a JSON column; `None` if it is normal already, is invalid or exceeds a limit.
///
/// A document that is otherwise normal keeps numbers such as `1.50`, because that is how a JSON function writes a DECIMAL.
#[doc(hidden)]
pub fn normal_column(text: &str) -> Option<String> {
    if rewrite(text, true)? == text { None } else { rewrite(text, false) }
}

fn rewrite(text: &str, keeps_decimals: bool) -> Option<String> {
    let mut writer =
        Rewriter { cursor: Cursor { text, at: 0 }, keeps_decimals, out: String::with_capacity(text.len()) };
    writer.value(0)?;
    writer.cursor.peek().is_none().then_some(writer.out)
}

struct Rewriter<'t> {
    cursor: Cursor<'t>,
    keeps_decimals: bool,
    out: String,
}

impl Rewriter<'_> {
    /// Copies a value that is inside `level` containers.
    fn value(&mut self, level: usize) -> Option<()> {
        match self.cursor.peek()? {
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
        let is_decimal = self.keeps_decimals && !digits.contains(['e', 'E']);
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
