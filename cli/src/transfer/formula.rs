//! Keeps spreadsheets from running text as a formula.
//!
//! Export puts an apostrophe before such text, and import removes it. Text that already looks escaped gets another one, so the
//! two are exact inverses.

fn is_formula(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.starts_with(['\t', '\r', '\n'])
        || text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

/// What goes before this text in a file.
pub fn prefix(text: &str) -> &'static str {
    if is_formula(text) { "'" } else { "" }
}

/// The text without its [`prefix`].
pub fn unescape(text: &str) -> &str {
    text.strip_prefix('\'').filter(|rest| is_formula(rest)).unwrap_or(text)
}
