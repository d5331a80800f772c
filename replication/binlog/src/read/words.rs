//! Splits a statement into words, as far as is needed to see which objects it concerns. Twofold need not be able to parse it.

use std::ops::Range;

use twofold_sql_syntax::{
    pieces::{Piece, PieceKind, pieces},
    quoting::Quoting,
};

/// A token.
#[derive(Clone, Debug)]
pub struct Word {
    /// Without its quotes.
    pub text: String,
    /// Whether it had any.
    pub is_quoted: bool,
    /// Its bytes in the statement.
    pub range: Range<usize>,
}

impl Word {
    /// Whether it is this keyword or mark.
    pub fn is(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text.eq_ignore_ascii_case(keyword)
    }
}

/// Its tokens, including those in executable comments.
pub fn words(text: &str, sql_mode: &str, is_mariadb: bool) -> Vec<Word> {
    let quoting = Quoting::of_names(sql_mode);
    let word = |Piece { kind, range }| {
        let written = &text[range.clone()];
        let text = match kind {
            PieceKind::Gap => return None,
            PieceKind::Quoted => String::from_utf8_lossy(&quoting.value(written.as_bytes())).into(),
            PieceKind::Plain => written.into(),
        };
        Some(Word { text, is_quoted: kind == PieceKind::Quoted, range })
    };
    pieces(text, quoting, is_mariadb).filter_map(word).collect()
}
