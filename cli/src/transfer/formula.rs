//! Keeps spreadsheets from running text as a formula.
//!
//! Export puts an apostrophe before such text, and import removes it. Text that already looks escaped gets another one, so the
//! two are exact inverses.
//!
//! In other programs' files the apostrophe can be data. Export therefore marks each row that has an escape by ending it in CRLF,
//! while the header and all other rows end in LF. The mark changes no cell, and a file without escapes does not have it.

use super::records::Field;

/// Ends a row that has an escape.
pub const MARKED_ROW_END: &[u8] = b"\r\n";

fn is_formula(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.starts_with(['\t', '\r', '\n'])
        || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

/// What goes before this text in a file.
pub fn prefix(text: &str) -> &'static str {
    if is_formula(text) { "'" } else { "" }
}

/// The text without its [`prefix`]; `None` if it has none.
pub fn unescape(text: &str) -> Option<&str> {
    text.strip_prefix('\'').filter(|rest| is_formula(rest))
}

/// Recognizes the marked rows of a file.
#[derive(Default)]
pub struct Marks {
    /// Whether all records so far have ended as an export's do; `None` before the first.
    fits_export: Option<bool>,
}

impl Marks {
    /// Whether the next record is marked. `end` is the first byte of its line ending.
    pub fn pass(&mut self, fields: &[Field], end: Option<u8>) -> bool {
        let is_marked = end == Some(b'\r')
            && self.fits_export == Some(true)
            && fields.iter().any(|field| field.is_quoted && unescape(&field.text).is_some());
        self.fits_export = Some(self.fits_export != Some(false) && (is_marked || end == Some(b'\n')));
        is_marked
    }
}
