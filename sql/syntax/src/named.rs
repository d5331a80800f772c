//! PREPARE, EXECUTE and DEALLOCATE PREPARE, which the session handles without binding them.

use twofold_expr::{error::SqlError, sql_mode::SqlMode};

use super::{Parser, Scanner, lexer::Kind};

/// A statement about a prepared statement with a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Named {
    /// The name, as it is written.
    pub name: String,
    /// What to do.
    pub action: Action,
}

/// See [`Named`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// PREPARE from this text.
    Prepare(String),
    /// PREPARE from the user variable with this name.
    PrepareVariable(String),
    /// EXECUTE with the user variables of USING.
    Execute(Vec<String>),
    /// DEALLOCATE PREPARE or DROP PREPARE.
    Deallocate,
}

/// Whether a statement is one of these.
pub fn is_named(text: &str) -> bool {
    Scanner::of(text).is_any(&["PREPARE", "EXECUTE", "DEALLOCATE", "DROP PREPARE"])
}

/// Parses a statement for which [`is_named`] holds.
///
/// # Errors
/// 1064.
pub fn parse(text: &str) -> Result<Named, SqlError> {
    let mut parser = Parser::new(Scanner::of(text).limited(), SqlMode::default());
    let verb = parser.expect_one(&["PREPARE", "EXECUTE", "DEALLOCATE PREPARE", "DROP PREPARE"])?;
    let name = parser.name()?;
    let action = match verb {
        "PREPARE" => {
            parser.expect("FROM")?;
            match parser.kind {
                Kind::UserVariable => Action::PrepareVariable(parser.user_variable()?),
                _ => Action::Prepare(parser.string()?),
            }
        }
        "EXECUTE" => Action::Execute(parser.list_after("USING", Parser::user_variable)?),
        _ => Action::Deallocate,
    };
    parser.expect_end().map(|()| Named { name, action })
}
