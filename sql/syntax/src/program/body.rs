//! The structure of a stored program's body. Its SQL statements, expressions and types stay text.

use twofold_expr::error::{SqlError, codes as common};

use crate::{
    Parser, Scanner,
    lexer::Kind,
    program::{codes, condition::Matches},
};

/// How deep compound statements may stand in each other.
const DEPTH_MAX: usize = 128;

/// A part of the program's text.
pub type Text<'t> = &'t [u8];

/// A statement of a body.
pub enum Node<'t> {
    /// An ordinary statement.
    Sql(Text<'t>),
    /// BEGIN … END.
    Block {
        /// Its label.
        label: Option<String>,
        /// Its DECLARE statements.
        declarations: Vec<Declaration<'t>>,
        /// Its other statements.
        body: Vec<Node<'t>>,
    },
    /// IF or CASE. A CASE in which nothing matches is an error.
    Choice {
        /// CASE.
        is_case: bool,
        /// The value after CASE.
        operand: Option<Text<'t>>,
        /// The conditions with their statements.
        arms: Vec<Arm<'t>>,
        /// ELSE.
        otherwise: Option<Vec<Node<'t>>>,
    },
    /// LOOP, WHILE or REPEAT.
    Loop {
        /// Its label.
        label: Option<String>,
        /// The condition of WHILE.
        condition: Option<Text<'t>>,
        /// The condition of REPEAT.
        until: Option<Text<'t>>,
        /// Its statements.
        body: Vec<Node<'t>>,
    },
    /// LEAVE, with its label.
    Leave(String),
    /// ITERATE, with its label.
    Iterate(String),
    /// RETURN, with its expression.
    Return(Text<'t>),
    /// OPEN, with its cursor.
    Open(String),
    /// FETCH, with its cursor and variables.
    Fetch(String, Vec<String>),
    /// CLOSE, with its cursor.
    Close(String),
}

/// A condition or value, and the statements that it selects.
pub type Arm<'t> = (Text<'t>, Vec<Node<'t>>);

/// A DECLARE statement.
pub enum Declaration<'t> {
    /// Variables.
    Variables {
        /// Their names.
        names: Vec<String>,
        /// Their type.
        data_type: Text<'t>,
        /// DEFAULT.
        default: Option<Text<'t>>,
    },
    /// A condition.
    Condition(String, Matches),
    /// A cursor, with its query.
    Cursor(String, Text<'t>),
    /// A handler.
    Handler {
        /// EXIT.
        exits: bool,
        /// The conditions that it handles.
        conditions: Vec<ConditionName>,
        /// Its statement.
        body: Box<Node<'t>>,
    },
}

/// A condition as a handler or SIGNAL names it.
#[derive(Clone, PartialEq, Debug)]
pub enum ConditionName {
    /// By its number, SQLSTATE or class.
    Value(Matches),
    /// By the name that DECLARE … CONDITION has given it.
    Declared(String),
}

impl<'t> Scanner<'t> {
    /// Passes tokens up to one of `ends` outside parentheses and CASE expressions, or to the end of the statement.
    fn skip_to(&mut self, ends: &[&str]) {
        const BEFORE_OPERANDS: [&str; 14] = [
            "CASE", "WHEN", "THEN", "ELSE", "AND", "OR", "XOR", "NOT", "DIV", "MOD", "LIKE", "REGEXP",
            "RLIKE", "BETWEEN",
        ];
        let (mut cases, mut wants_operand) = (0usize, true);
        while !self.ends_statement() {
            // DO and END are not reserved.
            if !(wants_operand && self.is_any(&["DO", "END"])) {
                if cases == 0 && self.is_any(ends) {
                    break;
                }
                cases = (cases + usize::from(self.is("CASE"))).saturating_sub(self.is("END").into());
            }
            wants_operand =
                self.is_any(&BEFORE_OPERANDS) || self.kind == Kind::Sign && !self.is_any(&["(", "}", "?"]);
            if self.take("(") {
                self.skip_past_closing();
            } else {
                self.advance();
            }
        }
    }

    /// Passes and returns the text that [`Scanner::skip_to`] skips, which must not be empty.
    pub fn until(&mut self, ends: &[&str], what: &str) -> Result<Text<'t>, SqlError> {
        let start = self.start;
        self.skip_to(ends);
        if self.start == start { Err(self.wanted(what)) } else { Ok(self.since(start)) }
    }
}

impl<'t> Parser<'t> {
    /// One statement, without its semicolon. `depth` is the number of compound statements around it.
    pub fn body_statement(&mut self, depth: usize) -> Result<Node<'t>, SqlError> {
        if depth > DEPTH_MAX {
            let text = format!("Thread stack overrun: compound statements nested deeper than {DEPTH_MAX}");
            return Err(SqlError::new(common::STACK_OVERRUN, text));
        }
        let label = if self.advanced().is(":") { Some(self.name()?) } else { None };
        if label.is_some() {
            self.advance();
        }
        if let Some(keyword) = self.take_one(&["BEGIN", "LOOP", "WHILE", "REPEAT"]) {
            return self.labelled(keyword, label, depth + 1);
        }
        if label.is_some() {
            return Err(self.wanted("BEGIN, LOOP, WHILE or REPEAT"));
        }
        if self.definition_kind() == Some("EVENT") {
            let text = self.until(&["DO"], "a statement")?;
            if self.is("DO") {
                let text = "Recursion of EVENT DDL statements is forbidden when body is present";
                return Err(SqlError::new(twofold_expr::error::codes::NESTED_EVENT_BODY, text));
            }
            return Ok(Node::Sql(text));
        }
        if let Some(kind) = self.definition_kind() {
            let text = format!("Can't create a {kind} from within another stored routine");
            return Err(SqlError::new(codes::NESTED_CREATE, text));
        }
        Ok(match self.take_one(&["IF", "CASE", "LEAVE", "ITERATE", "RETURN", "OPEN", "FETCH", "CLOSE"]) {
            Some(keyword @ ("IF" | "CASE")) => self.choice(keyword == "CASE", depth + 1)?,
            Some("LEAVE") => Node::Leave(self.name()?),
            Some("ITERATE") => Node::Iterate(self.name()?),
            Some("RETURN") => Node::Return(self.body_expression(&[])?),
            Some("OPEN") => Node::Open(self.name()?),
            Some("FETCH") => {
                self.take_one(&["NEXT FROM", "FROM"]);
                let cursor = self.name()?;
                self.expect("INTO")?;
                Node::Fetch(cursor, self.list(|parser| parser.name())?)
            }
            Some(_) => Node::Close(self.name()?),
            None if self.is_any(&["END", "ELSE", "ELSEIF", "WHEN", "UNTIL", "DECLARE"]) => {
                return Err(self.wanted("a statement"));
            }
            None => Node::Sql(self.until(&[], "a statement")?),
        })
    }

    fn body_expression(&mut self, ends: &[&str]) -> Result<Text<'t>, SqlError> {
        self.until(ends, "an expression")
    }

    /// Whether the keyword that ends a list of statements comes next. END and UNTIL can also be labels.
    fn at_list_end(&self) -> bool {
        self.is_any(&["END", "ELSE", "ELSEIF", "WHEN", "UNTIL"]) && !self.advanced().is(":")
    }

    /// One or more statements, up to the keyword that ends their list.
    fn statements(&mut self, depth: usize) -> Result<Vec<Node<'t>>, SqlError> {
        let mut list = Vec::new();
        while list.is_empty() || !self.at_list_end() {
            list.push(self.body_statement(depth)?);
            self.expect(";")?;
        }
        Ok(list)
    }

    /// The rest of a block or a loop that begins with `keyword`.
    fn labelled(&mut self, keyword: &str, label: Option<String>, depth: usize) -> Result<Node<'t>, SqlError> {
        let node = if keyword == "BEGIN" {
            let mut declarations = Vec::new();
            while self.take("DECLARE") {
                declarations.push(self.declaration(depth)?);
                self.expect(";")?;
            }
            let body = if self.at_list_end() { Vec::new() } else { self.statements(depth)? };
            self.expect("END")?;
            Node::Block { label: label.clone(), declarations, body }
        } else {
            let (mut condition, mut until) = (None, None);
            if keyword == "WHILE" {
                condition = Some(self.body_expression(&["DO"])?);
                self.expect("DO")?;
            }
            let body = self.statements(depth)?;
            if keyword == "REPEAT" {
                self.expect("UNTIL")?;
                until = Some(self.body_expression(&["END"])?);
            }
            self.expect(&format!("END {keyword}"))?;
            Node::Loop { label: label.clone(), condition, until, body }
        };
        if let Some(label) = label.filter(|_| !self.ends_statement()) {
            let end = self.name()?;
            if end.to_lowercase() != label.to_lowercase() {
                return Err(SqlError::new(codes::LABEL_MISMATCH, format!("End-label {end} without match")));
            }
        }
        Ok(node)
    }

    fn choice(&mut self, is_case: bool, depth: usize) -> Result<Node<'t>, SqlError> {
        let operand = if is_case && !self.is("WHEN") { Some(self.body_expression(&["WHEN"])?) } else { None };
        if is_case {
            self.expect("WHEN")?;
        }
        let mut arms = Vec::new();
        while arms.is_empty() || self.take(if is_case { "WHEN" } else { "ELSEIF" }) {
            let condition = self.body_expression(&["THEN"])?;
            self.expect("THEN")?;
            arms.push((condition, self.statements(depth)?));
        }
        let otherwise = if self.take("ELSE") { Some(self.statements(depth)?) } else { None };
        self.expect(if is_case { "END CASE" } else { "END IF" })?;
        Ok(Node::Choice { is_case, operand, arms, otherwise })
    }

    fn declaration(&mut self, depth: usize) -> Result<Declaration<'t>, SqlError> {
        if let Some(action) = self.take_one(&["EXIT HANDLER FOR", "CONTINUE HANDLER FOR"]) {
            let conditions = self.list(Self::condition)?;
            let body = Box::new(self.body_statement(depth + 1)?);
            return Ok(Declaration::Handler { exits: action.starts_with("EXIT"), conditions, body });
        }
        let mut names = self.list(|parser| parser.name())?;
        if names.len() == 1 && self.take("CONDITION FOR") {
            let start = self.scanner;
            let ConditionName::Value(value @ (Matches::Number(_) | Matches::State(_))) = self.condition()?
            else {
                return Err(start.wanted("an error number or SQLSTATE"));
            };
            return Ok(Declaration::Condition(names.remove(0), value));
        }
        if names.len() == 1 && self.take("CURSOR FOR") {
            return Ok(Declaration::Cursor(names.remove(0), self.until(&[], "a query")?));
        }
        let data_type = self.variable_type()?;
        let default = if self.take("DEFAULT") { Some(self.body_expression(&[])?) } else { None };
        Ok(Declaration::Variables { names, data_type, default })
    }

    /// An error number, an SQLSTATE, a class of conditions, or the name of a condition.
    pub fn condition(&mut self) -> Result<ConditionName, SqlError> {
        let number = str::from_utf8(self.token()).ok().and_then(|digits| digits.parse::<u64>().ok());
        Ok(ConditionName::Value(
            match self.take_one(&["SQLSTATE", "SQLWARNING", "NOT FOUND", "SQLEXCEPTION"]) {
                Some("SQLSTATE") => {
                    self.take("VALUE");
                    let state = self.string()?;
                    let is_valid = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_uppercase();
                    if state.len() != 5 || state.starts_with("00") || !state.bytes().all(is_valid) {
                        return Err(SqlError::new(
                            codes::BAD_SQLSTATE,
                            format!("Bad SQLSTATE: '{state:.64}'"),
                        ));
                    }
                    Matches::State(state)
                }
                Some("SQLWARNING") => Matches::Warning,
                Some("NOT FOUND") => Matches::NotFound,
                Some(_) => Matches::Exception,
                None => match number {
                    Some(0) => {
                        return Err(SqlError::new(common::WRONG_LITERAL, "Incorrect CONDITION value: '0'"));
                    }
                    Some(number) => {
                        self.advance();
                        Matches::Number(number)
                    }
                    None => return self.name().map(ConditionName::Declared),
                },
            },
        ))
    }
}
