//! The values of IN. A node of the syntax tree takes much more memory than its text, so a long list keeps runs of its literals as text.

use twofold_expr::{error::SqlError, sql_mode::SqlMode};

use super::{Parse, Parser, Scanner, ast::Expr, lexer::Kind, scanner::string};

/// The items that precede the first run, and the literals of one run.
const RUN_LENGTH: usize = 4096;
/// The literals in all runs of a statement. They do not count as tokens.
const PACKED_MAX: usize = 1 << 20;

/// The literals of an [`Expr::Packed`].
pub fn unpacked(text: &str) -> Result<Vec<Expr>, SqlError> {
    Parser::new(Scanner::of(text), SqlMode::default()).list(Parser::expr)
}

impl<'t> Scanner<'t> {
    /// The position after a number or string that is a whole item.
    fn after_literal(mut self) -> Option<Scanner<'t>> {
        self.take("-");
        matches!(self.kind, Kind::Number | Kind::String | Kind::Hex)
            .then(|| self.advanced())
            .filter(|next| next.is_any(&[",", ")"]))
    }
}

impl<'t> Parser<'t> {
    /// `(expression, …)`
    pub(super) fn in_list(&mut self) -> Parse<Vec<Expr>> {
        let mut count = 0;
        self.parenthesized_list(|parser| {
            count += 1;
            match (count > RUN_LENGTH).then(|| parser.scanner.after_literal()).flatten() {
                Some(end) => parser.run_of_literals(end),
                None => parser.expr(),
            }
        })
    }

    /// `end` is the position after the first one.
    fn run_of_literals(&mut self, mut end: Scanner<'t>) -> Parse<Expr> {
        let (start, remaining, mut length) = (self.start, end.remaining, 1);
        while length < RUN_LENGTH
            && end.is(",")
            && let Some(later) = end.advanced().after_literal()
        {
            (end, length) = (later, length + 1);
            end.remaining = remaining;
        }
        self.counts.packed_values += length;
        if self.counts.packed_values > PACKED_MAX {
            return Err(SqlError::not_supported(format_args!("IN lists of more than {PACKED_MAX} values")));
        }
        self.scanner = end;
        Ok(Expr::Packed(string(self.since(start))))
    }
}
