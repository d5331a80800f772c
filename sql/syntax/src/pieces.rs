//! Splits a text into its tokens and the gaps between them, for code that edits statements which it need not be able to parse.

use std::ops::Range;

use super::{
    lexer::{self, Adjacent, Kind},
    quoting::Quoting,
    text::comment,
};

/// The kind of a [`Piece`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PieceKind {
    /// One character of white space, a comment, or a delimiter of an executable comment.
    Gap,
    /// A string or a quoted name.
    Quoted,
    /// Any other token.
    Plain,
}

/// A token or a gap.
#[derive(Clone, Debug)]
pub struct Piece {
    /// Its kind.
    pub kind: PieceKind,
    /// Its bytes in the text.
    pub range: Range<usize>,
}

/// The pieces of a text. Joined, they give the text again.
///
/// The text is that of another server, so every `/*! … */` is executable, whatever its version. For MariaDB, so is `/*M! … */`.
/// The `@` before a variable or a host is a piece of its own.
pub fn pieces(text: &str, quoting: Quoting, is_mariadb: bool) -> impl Iterator<Item = Piece> {
    let (mut start, mut adjacent, mut executable) = (0, Adjacent::Other, false);
    std::iter::from_fn(move || {
        let rest = &text.as_bytes()[start..];
        let opened = rest.strip_prefix(b"/*!").or(rest.strip_prefix(b"/*M!").filter(|_| is_mariadb));
        let (token, length) = match rest {
            [] => return None,
            [b' ' | b'\t'..=b'\r', ..] => (None, 1),
            [b'@', ..] => (Some(Kind::Sign), 1),
            _ if let Some(body) = opened => {
                executable = true;
                (None, rest.len() - body.len() + lexer::count(body, |byte| byte.is_ascii_digit()))
            }
            _ if let Some(length) = comment(rest, &mut executable).unwrap_or(Some(rest.len())) => {
                (None, length)
            }
            _ => {
                let (kind, length) = lexer::token(rest, adjacent, quoting);
                (Some(kind), length)
            }
        };
        adjacent = token.map_or(Adjacent::Other, |kind| Adjacent::after(kind, rest[0]));
        let kind = match token {
            None => PieceKind::Gap,
            Some(Kind::String | Kind::QuotedName) => PieceKind::Quoted,
            Some(_) => PieceKind::Plain,
        };
        start += length;
        Some(Piece { kind, range: start - length..start })
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tokens(text: &str, is_mariadb: bool) -> String {
        let tokens =
            pieces(text, Quoting::default(), is_mariadb).filter(|piece| piece.kind != PieceKind::Gap);
        tokens.map(|piece| &text[piece.range]).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn comments_of_any_version_are_executable() {
        let text = "a/*!100100 b*/ /*M!100100 c */ /* d */ `e`@'%' 1.5 t.1e3 -- f";
        assert_eq!(tokens(text, false), "a|b|`e`|@|'%'|1.5|t|.|1e3");
        assert_eq!(tokens(text, true), "a|b|c|`e`|@|'%'|1.5|t|.|1e3");
    }

    proptest! {
        #[test]
        fn pieces_join_to_the_text(text in "[01xbeNM!.'\"`@#\\\\é/*+\\- \n\\[]{0,16}", is_mariadb: bool) {
            let pieces = pieces(&text, Quoting::default(), is_mariadb);
            prop_assert_eq!(&pieces.map(|piece| &text[piece.range]).collect::<String>(), &text);
        }
    }
}
