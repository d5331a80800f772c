//! Compiles a program's declarations and control flow into instructions.

use std::{ops::Range, sync::Arc};

use twofold_expr::{
    charset::Encoding,
    collation,
    error::{Code, SqlError},
    sql_mode::SqlMode,
    types::SqlType,
};
use twofold_proto::catalog::{
    Column,
    schema::Schema,
    stored_program::{ProgramKind, StoredProgram, TriggerEvent},
};
use twofold_sql_syntax::{
    Parser,
    program::{
        ConditionName, Purpose,
        body::{Arm, Declaration, Node, Text},
        codes,
        condition::Matches,
        variable::{CLOCK_SLOT, Locals, Row, Variable},
    },
};

use super::{Action, Environment, Handler, HandlerScope, Instruction, Program};
use crate::variable_column;

/// The most parameters and local variables of a program.
const VARIABLES_MAX: usize = 4096;

/// A block or loop that LEAVE and ITERATE can name.
struct Label {
    name: String,
    /// The first instruction of a loop.
    start: Option<usize>,
    /// The jumps to its end.
    exits: Vec<usize>,
}

/// A cursor's name, its number, and its query unless that is refused.
type Cursor = (String, usize, Result<usize, SqlError>);

/// A program that is being compiled, and the names that are visible at the current statement. Names are in lower case.
pub(super) struct Compiler {
    pub program: Program,
    pub locals: Locals,
    /// Whether the program is in the catalog already.
    pub is_stored: bool,
    labels: Vec<Label>,
    conditions: Vec<(String, Matches)>,
    cursors: Vec<Cursor>,
    scope: Option<usize>,
    declared: usize,
    has_return: bool,
}

fn duplicate(code: Code, what: &str, name: &str) -> SqlError {
    SqlError::new(code, format!("Duplicate {what}: {name}"))
}

impl Program {
    /// Compiles a definition. A trigger needs its table.
    ///
    /// # Errors
    /// Those that CREATE reports for the text of a program.
    pub fn compile(stored: Arc<StoredProgram>, table: Option<Arc<Schema>>) -> Result<Program, SqlError> {
        Program::compiled(stored, table, false)
    }

    /// Compiles a program of the catalog. A statement with a syntax error fails only when it runs, because the release that stored
    /// it may have refused it only then.
    ///
    /// # Errors
    /// As [`Program::compile`].
    pub fn load(stored: Arc<StoredProgram>, table: Option<Arc<Schema>>) -> Result<Program, SqlError> {
        Program::compiled(stored, table, true)
    }

    fn compiled(
        stored: Arc<StoredProgram>,
        table: Option<Arc<Schema>>,
        is_stored: bool,
    ) -> Result<Program, SqlError> {
        let mut compiler = Compiler { is_stored, ..Compiler::new(stored.clone(), table)? };
        let mut parser = Parser::of_program(stored.body.as_bytes(), compiler.program.environment.sql_mode);
        let body = parser.body_statement(0)?;
        parser.expect_end()?;
        compiler.node(&body)?;
        if stored.kind == ProgramKind::Function && !compiler.has_return {
            let text = format!("No RETURN found in FUNCTION {}.{}", stored.database, stored.name);
            return Err(SqlError::new(codes::NO_RETURN, text));
        }
        Ok(compiler.program)
    }

    /// Compiles only the parameters and the result type of a routine.
    ///
    /// # Errors
    /// Those that CREATE reports for them.
    pub fn signature(stored: Arc<StoredProgram>) -> Result<Program, SqlError> {
        Ok(Compiler::new(stored, None)?.program)
    }

    /// The slots of a trigger's row. Both rows have slots, whatever its event.
    pub fn row_slots(&self, row: Row) -> Range<usize> {
        let width = self.table.as_ref().map_or(0, |table| table.columns.len());
        let first = CLOCK_SLOT + 1 + if row == Row::New { width } else { 0 };
        first..first + width
    }
}

impl Compiler {
    /// A compiler at the start of a program's body.
    fn new(stored: Arc<StoredProgram>, table: Option<Arc<Schema>>) -> Result<Compiler, SqlError> {
        let database_collation = collation::by_name(&stored.database_collation)?;
        let environment = Environment {
            sql_mode: SqlMode::parse(&stored.sql_mode, drop)?,
            literals: Encoding::from_name(&stored.collation)?,
            database_collation,
        };
        let clock = Variable::new(CLOCK_SLOT, Column::new("", SqlType::DateTime(0).column_type()), None);
        let program = Program {
            stored: stored.clone(),
            table,
            environment,
            parameters: Vec::new(),
            result: None,
            statements: Vec::new(),
            audited: Default::default(),
            cursors: 0,
            reads_rows: false,
            writes_row: false,
            variables: vec![Arc::new(clock)],
            instructions: Vec::new(),
            scopes: Vec::new(),
        };
        let mut compiler = Compiler {
            program,
            locals: Locals { innermost: None, is_trigger: stored.kind == ProgramKind::Trigger },
            is_stored: false,
            labels: Vec::new(),
            conditions: Vec::new(),
            cursors: Vec::new(),
            scope: None,
            declared: 0,
            has_return: false,
        };
        compiler.declare_rows();
        compiler.declare_signature(&stored)?;
        Ok(compiler)
    }

    fn declare_rows(&mut self) {
        let (Some(table), Some(on)) = (self.program.table.clone(), self.program.stored.activation.clone())
        else {
            return;
        };
        for row in [Row::Old, Row::New] {
            let is_writable = row == Row::New && !on.after && on.event != TriggerEvent::Delete;
            for column in &table.columns {
                let variable =
                    Variable::new(self.program.variables.len(), column.clone(), self.locals.innermost.take());
                self.add_variable(Variable { row: Some(row), is_writable, ..variable });
            }
        }
    }

    fn declare_signature(&mut self, stored: &StoredProgram) -> Result<(), SqlError> {
        let environment = self.program.environment;
        let mut parser = Parser::of_program(stored.parameters.as_bytes(), environment.sql_mode);
        let parameters = parser.parameters(stored.kind == ProgramKind::Procedure)?;
        parser.expect_end()?;
        for (mode, name, data_type) in parameters {
            if self.locals.declared(&name).is_ok() {
                return Err(duplicate(codes::DUPLICATE_PARAMETER, "parameter", &name));
            }
            let variable = self.declare(&name, data_type)?;
            self.program.parameters.push((mode, variable));
        }
        if stored.kind == ProgramKind::Function {
            let column = variable_column(&stored.name, stored.returns.as_bytes(), &self.program)?;
            let column = Column { name: format!("{}()", stored.name), ..column };
            let result = Arc::new(Variable::new(self.program.variables.len(), column, None));
            self.program.variables.push(result.clone());
            self.program.result = Some(result);
        }
        Ok(())
    }

    fn add_variable(&mut self, variable: Variable) -> Arc<Variable> {
        let variable = Arc::new(variable);
        self.program.variables.push(variable.clone());
        self.locals.innermost.insert(variable).clone()
    }

    fn declare(&mut self, name: &str, data_type: Text<'_>) -> Result<Arc<Variable>, SqlError> {
        self.declared += 1;
        if self.declared > VARIABLES_MAX {
            return Err(SqlError::not_supported(format_args!(
                "more than {VARIABLES_MAX} variables in a stored program"
            )));
        }
        let column = variable_column(name, data_type, &self.program)?;
        let outer = self.locals.innermost.take();
        Ok(self.add_variable(Variable::new(self.program.variables.len(), column, outer)))
    }

    /// The position of the next instruction.
    fn here(&self) -> usize {
        self.program.instructions.len()
    }

    pub fn emit(&mut self, action: Action) -> usize {
        self.program.instructions.push(Instruction { action, scope: self.scope, resume: None });
        self.here() - 1
    }

    /// Makes an earlier jump lead to the next instruction.
    fn land(&mut self, jump: usize) {
        let here = self.here();
        match &mut self.program.instructions[jump].action {
            Action::Jump(target) | Action::Unless(_, target) => *target = here,
            Action::Switch(_, targets) => targets.push(here),
            _ => {}
        }
    }

    /// Makes a CONTINUE handler resume at the next instruction after an error in one of these tests.
    fn resume_here(&mut self, tests: impl IntoIterator<Item = usize>) {
        let here = self.here();
        tests.into_iter().for_each(|test| self.program.instructions[test].resume = Some(here));
    }

    fn test(&mut self, condition: Text<'_>, target: usize) -> Result<usize, SqlError> {
        self.evaluate(condition, Purpose::Condition, |value| Action::Unless(value, target))
    }

    fn nodes(&mut self, nodes: &[Node<'_>]) -> Result<(), SqlError> {
        nodes.iter().try_for_each(|node| self.node(node))
    }

    fn node(&mut self, node: &Node<'_>) -> Result<(), SqlError> {
        match node {
            Node::Sql(text) => self.sql(text)?,
            Node::Block { label, declarations, body } => self.block(label.as_deref(), declarations, body)?,
            Node::Choice { is_case, operand, arms, otherwise } => {
                self.choice(*is_case, *operand, arms, otherwise.as_deref())?
            }
            Node::Loop { label, condition, until, body } => {
                let start = self.here();
                self.push_label(label.as_deref(), Some(start))?;
                let first = condition.map(|condition| self.test(condition, 0)).transpose()?;
                self.nodes(body)?;
                let last = match until {
                    Some(until) => self.test(until, start)?,
                    None => self.emit(Action::Jump(start)),
                };
                first.into_iter().for_each(|test| self.land(test));
                self.resume_here(first.into_iter().chain([last]));
                self.pop_label(label.as_deref());
            }
            Node::Leave(name) => {
                let jump = self.emit(Action::Jump(0));
                self.label(name, "LEAVE")?.exits.push(jump);
            }
            Node::Iterate(name) => {
                let start = self.label(name, "ITERATE")?.start.ok_or_else(|| no_label(name, "ITERATE"))?;
                self.emit(Action::Jump(start));
            }
            Node::Return(value) => {
                let misplaced =
                    || SqlError::new(codes::MISPLACED_RETURN, "RETURN is only allowed in a FUNCTION");
                let sql_type = self.program.result.as_ref().ok_or_else(misplaced)?.sql_type;
                self.evaluate(value, Purpose::Variable(sql_type), Action::Return)?;
                self.has_return = true;
            }
            Node::Open(name) => {
                let (_, cursor, query) = self.cursor(name)?.clone();
                self.emit(query.map_or_else(Action::Fail, |query| Action::Open(cursor, query)));
            }
            Node::Fetch(name, variables) => {
                let cursor = self.cursor(name)?.1;
                let slots =
                    variables.iter().map(|name| self.locals.declared(name).map(|variable| variable.slot));
                self.emit(Action::Fetch(cursor, slots.collect::<Result<_, _>>()?));
            }
            Node::Close(name) => {
                self.emit(Action::Close(self.cursor(name)?.1));
            }
        }
        Ok(())
    }

    fn choice(
        &mut self,
        is_case: bool,
        operand: Option<Text<'_>>,
        arms: &[Arm<'_>],
        otherwise: Option<&[Node<'_>]>,
    ) -> Result<(), SqlError> {
        let (mut tests, mut exits) = (Vec::new(), Vec::new());
        if let Some(operand) = operand {
            // One CASE expression evaluates the operand once, and gives the number of the branch.
            let mut text = [b"CASE (", operand, b")"].concat();
            for (number, (value, _)) in arms.iter().enumerate() {
                text.extend([b" WHEN (", *value, format!(") THEN {number}").as_bytes()].concat());
            }
            text.extend(format!(" ELSE {} END", arms.len()).bytes());
            tests.push(self.switch(&text)?);
            self.land(tests[0]);
        }
        for (condition, body) in arms {
            if operand.is_none() {
                tests.push(self.test(condition, 0)?);
            }
            self.nodes(body)?;
            exits.push(self.emit(Action::Jump(0)));
            self.land(tests[tests.len() - 1]);
        }
        match otherwise {
            Some(body) => self.nodes(body)?,
            None if is_case => {
                self.emit(Action::Fail(SqlError::new(
                    codes::CASE_NOT_FOUND,
                    "Case not found for CASE statement",
                )));
            }
            None => {}
        }
        exits.into_iter().for_each(|exit| self.land(exit));
        self.resume_here(tests);
        Ok(())
    }

    fn block(
        &mut self,
        label: Option<&str>,
        declarations: &[Declaration<'_>],
        body: &[Node<'_>],
    ) -> Result<(), SqlError> {
        let (start, outer, locals) = (self.here(), self.scope, self.locals.clone());
        let (first_slot, conditions, cursors) =
            (self.program.variables.len(), self.conditions.len(), self.cursors.len());
        let (first_cursor, mut handlers) = (self.program.cursors, Vec::new());
        self.push_label(label, None)?;
        for declaration in declarations {
            match declaration {
                Declaration::Variables { .. } | Declaration::Condition(..)
                    if !handlers.is_empty() || self.cursors.len() > cursors =>
                {
                    let text = "Variable or condition declaration after cursor or handler declaration";
                    return Err(SqlError::new(codes::LATE_VARIABLE, text));
                }
                Declaration::Variables { names, data_type, default } => {
                    self.variables(names, data_type, *default, first_slot)?
                }
                Declaration::Condition(name, value) => {
                    if self.conditions[conditions..].iter().any(|(known, _)| *known == name.to_lowercase()) {
                        return Err(duplicate(codes::DUPLICATE_CONDITION, "condition", name));
                    }
                    self.conditions.push((name.to_lowercase(), value.clone()));
                }
                Declaration::Cursor(..) if !handlers.is_empty() => {
                    return Err(SqlError::new(
                        codes::LATE_CURSOR,
                        "Cursor declaration after handler declaration",
                    ));
                }
                Declaration::Cursor(name, query) => {
                    if self.cursors[cursors..].iter().any(|(known, ..)| *known == name.to_lowercase()) {
                        return Err(duplicate(codes::DUPLICATE_CURSOR, "cursor", name));
                    }
                    let cursor = self.program.cursors;
                    let query = self.query(query)?;
                    self.cursors.push((name.to_lowercase(), cursor, query));
                    self.program.cursors += 1;
                    // A jump out of the block may have left it open.
                    self.emit(Action::Release(cursor..cursor + 1));
                }
                Declaration::Handler { exits, conditions, body } => {
                    let handler = self.handler(*exits, conditions, body, &handlers)?;
                    handlers.push(handler);
                }
            }
        }
        let own = (!handlers.is_empty()).then_some(self.program.scopes.len());
        if own.is_some() {
            self.program.scopes.push(HandlerScope { outer, block: start..start, handlers });
        }
        self.scope = own.or(outer);
        self.nodes(body)?;
        self.pop_label(label);
        if let Some(own) = own {
            self.program.scopes[own].block.end = self.here();
        }
        (self.scope, self.locals) = (outer, locals);
        if self.program.cursors > first_cursor {
            self.emit(Action::Release(first_cursor..self.program.cursors));
        }
        self.conditions.truncate(conditions);
        self.cursors.truncate(cursors);
        Ok(())
    }

    /// DECLARE of variables in the block whose slots begin at `first_slot`.
    fn variables(
        &mut self,
        names: &[String],
        data_type: Text<'_>,
        default: Option<Text<'_>>,
        first_slot: usize,
    ) -> Result<(), SqlError> {
        let (first, before) = (self.program.variables.len(), self.locals.clone());
        for name in names {
            if self.locals.declared(name).is_ok_and(|known| known.slot >= first_slot) {
                return Err(duplicate(codes::DUPLICATE_VARIABLE, "variable", name));
            }
            self.declare(name, data_type)?;
        }
        let slots = first..self.program.variables.len();
        self.emit(Action::Reset(slots.clone()));
        if let Some(default) = default {
            // The default does not see the variables that it initializes.
            let after = std::mem::replace(&mut self.locals, before);
            let purpose = Purpose::Variable(self.program.variables[first].sql_type);
            self.evaluate(default, purpose, |value| Action::Assign(value, slots))?;
            self.locals = after;
        }
        Ok(())
    }

    /// A handler's body sees neither the labels around it nor the handlers of its own block.
    fn handler(
        &mut self,
        exits: bool,
        names: &[ConditionName],
        body: &Node<'_>,
        earlier: &[Handler],
    ) -> Result<Handler, SqlError> {
        let mut conditions = Vec::new();
        for name in names {
            let condition = self.condition(name)?;
            if earlier
                .iter()
                .flat_map(|handler| &handler.conditions)
                .chain(&conditions)
                .any(|known| *known == condition)
            {
                return Err(SqlError::new(
                    codes::DUPLICATE_HANDLER,
                    "Duplicate handler declared in the same block",
                ));
            }
            conditions.push(condition);
        }
        let (skip, labels) = (self.emit(Action::Jump(0)), std::mem::take(&mut self.labels));
        self.node(body)?;
        self.emit(Action::EndHandler);
        self.land(skip);
        self.labels = labels;
        Ok(Handler { conditions, exits, entry: skip + 1 })
    }

    pub fn condition(&self, name: &ConditionName) -> Result<Matches, SqlError> {
        match name {
            ConditionName::Value(value) => Ok(value.clone()),
            ConditionName::Declared(name) => {
                let found = self.conditions.iter().rfind(|(known, _)| *known == name.to_lowercase());
                found.map(|(_, value)| value.clone()).ok_or_else(|| super::no_such_condition(name))
            }
        }
    }

    fn cursor(&self, name: &str) -> Result<&Cursor, SqlError> {
        let found = self.cursors.iter().rfind(|(known, ..)| *known == name.to_lowercase());
        found.ok_or_else(|| SqlError::new(codes::NO_SUCH_CURSOR, format!("Undefined CURSOR: {name}")))
    }

    fn label(&mut self, name: &str, verb: &str) -> Result<&mut Label, SqlError> {
        self.labels
            .iter_mut()
            .find(|label| label.name == name.to_lowercase())
            .ok_or_else(|| no_label(name, verb))
    }

    fn push_label(&mut self, name: Option<&str>, start: Option<usize>) -> Result<(), SqlError> {
        let Some(name) = name else { return Ok(()) };
        if self.label(name, "").is_ok() {
            return Err(SqlError::new(codes::DUPLICATE_LABEL, format!("Redefining label {name}")));
        }
        self.labels.push(Label { name: name.to_lowercase(), start, exits: Vec::new() });
        Ok(())
    }

    fn pop_label(&mut self, name: Option<&str>) {
        let exits = name.and_then(|_| self.labels.pop()).map(|label| label.exits);
        exits.into_iter().flatten().for_each(|exit| self.land(exit));
    }
}

fn no_label(name: &str, verb: &str) -> SqlError {
    SqlError::new(codes::NO_SUCH_LABEL, format!("{verb} with no matching label: {name}"))
}
