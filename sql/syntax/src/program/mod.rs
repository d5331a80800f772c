//! Statements about stored programs, and the statements that exist for their sake: CALL, SIGNAL and GET DIAGNOSTICS.

pub mod body;
pub mod codes;
pub mod condition;
mod definition;
pub mod variable;

use twofold_expr::{error::SqlError, sql_mode::SqlMode, types::SqlType};
use twofold_proto::catalog::stored_program::ProgramKind;

pub(super) use self::definition::{cut, definition};
pub use self::{
    body::ConditionName,
    definition::{Characteristics, Definition, Mode, TriggerClauses},
};
use super::{Parse, Parsed, Parser, Scanner, Syntax, VariableName, ast, quoting::Quoting, syntax_error};
use crate::program::condition::{CONDITION_ITEMS, Matches};

/// The name of a program or of a trigger's table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProgramName {
    /// The database that qualifies it.
    pub database: Option<String>,
    /// The name.
    pub name: String,
}

/// What the value of an expression in a program is needed for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// As a truth value.
    Condition,
    /// For a variable of this type.
    Variable(SqlType),
    /// As the number of the branch that a CASE statement takes.
    Branch,
}

/// See [`Syntax::Program`].
#[derive(Clone, PartialEq, Debug)]
pub enum ProgramSyntax {
    /// CREATE PROCEDURE, FUNCTION or TRIGGER.
    Create(Box<Definition>),
    /// ALTER PROCEDURE or FUNCTION.
    Alter(ProgramKind, ProgramName, Characteristics),
    /// DROP, and whether it has IF EXISTS.
    Drop(ProgramKind, ProgramName, bool),
    /// SHOW CREATE.
    ShowCreate(ProgramKind, ProgramName),
    /// CALL, with its arguments.
    Call(ProgramName, Vec<ast::Expr>),
    /// SIGNAL or RESIGNAL.
    Signal {
        /// Whether it is RESIGNAL.
        resignals: bool,
        /// The condition, which only RESIGNAL can omit.
        condition: Option<ConditionName>,
        /// The condition items of its SET clause.
        items: Vec<(&'static str, ast::Expr)>,
    },
    /// GET DIAGNOSTICS.
    Diagnostics {
        /// Whether it is GET STACKED DIAGNOSTICS.
        stacked: bool,
        /// The number after CONDITION.
        condition: Option<Box<ast::Expr>>,
        /// The variables, and the items that they receive.
        items: Vec<(VariableName, &'static str)>,
    },
    /// An expression of a program's body.
    Value(Box<ast::Expr>, Purpose),
}

impl ProgramSyntax {
    pub(super) fn into_syntax(self) -> Syntax {
        Syntax::Program(Box::new(self))
    }
}

fn kind_of(keyword: &str) -> Option<ProgramKind> {
    [ProgramKind::Procedure, ProgramKind::Function, ProgramKind::Trigger]
        .into_iter()
        .find(|kind| kind.keyword() == keyword)
}

/// Whether a statement defines a stored program. Its comments and quotes are then as the client wrote them.
pub(super) fn is_definition(statement: &[u8]) -> bool {
    Scanner::new(statement, Quoting::default()).definition_kind().is_some()
}

/// Parses an expression of a program's body, which is in the default quoting.
pub fn parse_value(text: &str, mode: SqlMode, purpose: Purpose) -> Result<Parsed, SqlError> {
    Parser::whole(text, mode, |parser| {
        Ok(ProgramSyntax::Value(Box::new(parser.expr_or_query()?), purpose).into_syntax())
    })
}

impl Parser<'_> {
    /// Passes PROCEDURE, FUNCTION or TRIGGER.
    pub(super) fn program_kind(&mut self) -> Option<ProgramKind> {
        self.take_one(&["PROCEDURE", "FUNCTION", "TRIGGER"]).and_then(kind_of)
    }

    /// `[database.]name`
    pub(super) fn program_name(&mut self) -> Parse<ProgramName> {
        let first = self.name()?;
        Ok(match self.take(".") {
            true => ProgramName { database: Some(first), name: self.name()? },
            false => ProgramName { database: None, name: first },
        })
    }

    /// `name [characteristics]`
    pub(super) fn alter_program(&mut self, kind: ProgramKind) -> Parse<Syntax> {
        if kind == ProgramKind::Trigger {
            return Err(syntax_error("a trigger cannot be altered"));
        }
        Ok(ProgramSyntax::Alter(kind, self.program_name()?, self.characteristics(false)?).into_syntax())
    }

    /// `name [([argument, …])]`
    pub(super) fn call_procedure(&mut self) -> Parse<Syntax> {
        let name = self.program_name()?;
        let arguments =
            if self.is("(") { self.parenthesized_items(Self::expr_or_query)? } else { Vec::new() };
        Ok(ProgramSyntax::Call(name, arguments).into_syntax())
    }

    /// `condition [SET item = value, …]`
    pub(super) fn signal(&mut self, resignals: bool) -> Parse<Syntax> {
        let (start, mut items) = (self.scanner, Vec::new());
        let is_omitted = resignals && (self.is_at_end() || self.is("SET"));
        let condition = if is_omitted { None } else { Some(self.condition()?) };
        if matches!(&condition, Some(ConditionName::Value(value)) if !matches!(value, Matches::State(_))) {
            return Err(start.wanted("SQLSTATE or the name of a condition"));
        }
        while self.take(if items.is_empty() { "SET" } else { "," }) {
            let name = self.take_one(&CONDITION_ITEMS).ok_or_else(|| self.wanted("a condition item"))?;
            if items.iter().any(|(known, _)| *known == name) {
                let text = format!("Duplicate condition information item '{name}'");
                return Err(SqlError::new(codes::DUPLICATE_ITEM, text));
            }
            self.expect("=")?;
            items.push((name, self.expr_or_query()?));
        }
        Ok(ProgramSyntax::Signal { resignals, condition, items }.into_syntax())
    }

    /// `[CURRENT | STACKED] DIAGNOSTICS [CONDITION number] variable = item, …`
    pub(super) fn get_diagnostics(&mut self) -> Parse<Syntax> {
        let stacked = self.take_one(&["CURRENT", "STACKED"]) == Some("STACKED");
        self.expect("DIAGNOSTICS")?;
        let condition = self.after("CONDITION", |parser| parser.operand().map(Box::new))?;
        let items = self.list(|parser| {
            let variable = parser.variable_name()?;
            parser.expect("=")?;
            let item = match condition {
                None => parser.take_one(&["NUMBER", "ROW_COUNT"]),
                Some(_) => {
                    parser.take_one(&CONDITION_ITEMS).or_else(|| parser.take_one(&["RETURNED_SQLSTATE"]))
                }
            };
            Ok((variable, item.ok_or_else(|| parser.wanted("an information item"))?))
        })?;
        Ok(ProgramSyntax::Diagnostics { stacked, condition, items }.into_syntax())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use twofold_expr::sql_mode::SqlMode;

    use crate::{parse, text::split_in};

    #[test]
    fn a_definition_ends_with_its_body() {
        let cut = |query: &str| split_in(query.as_bytes(), SqlMode::default()).unwrap();
        let procedure = "CREATE PROCEDURE p() a: BEGIN /* it's; */ IF CASE 1 WHEN 1 THEN 1 END THEN SELECT t.end, ';'; END IF; END a";
        assert_eq!(
            cut(&format!("DO 1; -- x\n{procedure}; DO 2;{procedure}")),
            ["DO 1", procedure, "DO 2", procedure]
        );
        assert_eq!(
            cut(
                "/*!50003 CREATE*/ /*!50017 DEFINER=a@b*/ /*!50003 TRIGGER t AFTER DELETE ON t FOR EACH ROW DO 1 */; DO 2"
            ),
            ["CREATE    DEFINER=a@b    TRIGGER t AFTER DELETE ON t FOR EACH ROW DO 1", "DO 2"]
        );
        let plain = r"CREATE FUNCTION f() RETURNS TEXT RETURN '\'";
        assert_eq!(
            split_in(format!("{plain};DO 2").as_bytes(), SqlMode::NO_BACKSLASH_ESCAPES).unwrap(),
            [plain, "DO 2"]
        );
    }

    #[test]
    fn nesting_is_bounded() {
        let text = format!("CREATE PROCEDURE p() {}", "BEGIN ".repeat(100_000));
        assert_eq!(parse(&text).unwrap_err().number(), 1436);
    }

    proptest! {
        #[test]
        fn no_body_panics(body in r"( |BEGIN |END |IF |THEN |CASE |DECLARE |a|[;:'`@.,()\\é]|/\*!?|\*/|-- ){0,16}") {
            for statement in split_in(format!("CREATE PROCEDURE p() {body}").as_bytes(), SqlMode::default()).into_iter().flatten() {
                let _ = parse(&statement);
            }
        }
    }
}
