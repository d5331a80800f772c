//! One invocation of a program: its variables, its position, and the handlers that are running.

use std::{ops::Range, rc::Rc};

use twofold_expr::{
    budget::Kept,
    error::SqlError,
    expression::{Context, Level, Warnings},
    program::routine::Frame,
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};
use twofold_sql_syntax::program::{
    codes,
    condition::Caught,
    variable::{CLOCK_SLOT, Variable},
};

use crate::program::{Action, Program};

/// The values that a task has produced. For a statement, each comes with the slot that it assigns to.
pub type Values = Vec<(usize, Datum)>;

/// What the driver of a [`Machine`] must do next. Numbers refer to [`Program::statements`] and to cursors.
#[derive(Clone, Debug)]
pub enum Task<'p> {
    /// Nothing: the machine does this step by itself.
    Nothing,
    /// Run a statement.
    Run(usize),
    /// Run PREPARE, EXECUTE or DEALLOCATE PREPARE.
    RunNamed(&'p str),
    /// Evaluate an expression.
    Evaluate(usize),
    /// Open a cursor with a query.
    Open(usize, usize),
    /// Read a cursor's next row, which must have this many columns.
    Fetch(usize, usize),
    /// Close a cursor.
    Close(usize),
    /// Close those of these cursors that are open.
    Release(Range<usize>),
}

/// A handler that is running.
struct Active {
    caught: Rc<Caught>,
    entry: usize,
    /// Where the program goes on after it.
    resume: usize,
    /// For an EXIT handler, the first instruction of its block.
    leaves: Option<usize>,
}

/// The state of an invocation.
pub struct Machine<'p> {
    program: &'p Program,
    position: usize,
    values: Vec<Datum>,
    /// The strings among the values.
    memory: Kept,
    handlers: Vec<Active>,
    has_returned: bool,
}

impl<'p> Machine<'p> {
    /// A machine at the start of a program, with all variables NULL.
    pub fn new(program: &'p Program, memory: Kept) -> Machine<'p> {
        let values = vec![Datum::Null; program.variables.len()];
        Machine { program, position: 0, values, memory, handlers: Vec::new(), has_returned: false }
    }

    /// The values of the variables, by slot. They are the parameters of the program's statements.
    pub fn values(&self) -> &[Datum] {
        &self.values
    }

    /// Sets the local time that `NOW()` returns, in microseconds.
    pub fn set_clock(&mut self, now: i64) {
        self.values[CLOCK_SLOT] = Datum::DateTime(now - now.rem_euclid(1_000_000));
    }

    /// Keeps the instants of TIMESTAMP variables, which hold local times. A trigger's rows stay in the zone of their statement.
    pub fn change_time_zone(&mut self, old: &TimeZone, new: &TimeZone) {
        for (value, variable) in self.values.iter_mut().zip(&self.program.variables) {
            if let (Datum::DateTime(at), SqlType::Timestamp(_)) = (value, SqlType::of(&variable.column))
                && variable.row.is_none()
            {
                *at = new.local(old.instant(*at));
            }
        }
    }

    /// Gives a slot a value that has its type already.
    ///
    /// # Errors
    /// 1038 if the variables exceed their memory.
    pub fn load(&mut self, slot: usize, value: Datum) -> Result<(), SqlError> {
        let length = |value: &Datum| value.as_bytes().map_or(0, <[u8]>::len);
        let (old, new) = (length(&self.values[slot]), length(&value));
        if new > old {
            self.memory.allow_for(new);
            self.memory.more(new - old)?;
        } else if new < old {
            self.memory.less(old - new);
        }
        self.values[slot] = value;
        Ok(())
    }

    /// Converts a value to a variable's type and assigns it.
    ///
    /// # Errors
    /// If it does not fit the type, or as [`Machine::load`].
    pub fn assign(
        &mut self,
        variable: &Variable,
        value: &Datum,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        self.load_or_clear(variable.slot, variable.convert(value, context))
    }

    /// As in MySQL, an assignment that fails leaves its variable NULL, unless that is a column of a trigger's row.
    pub fn load_or_clear(&mut self, slot: usize, value: Result<Datum, SqlError>) -> Result<(), SqlError> {
        if value.is_err() && self.program.variables[slot].row.is_none() {
            self.load(slot, Datum::Null)?;
        }
        self.load(slot, value?)
    }

    /// The position of the current instruction.
    pub fn position(&self) -> usize {
        self.position
    }

    /// Continues from the state that a routine has reached.
    ///
    /// # Errors
    /// As [`Machine::load`].
    pub fn restore(&mut self, frame: Frame) -> Result<(), SqlError> {
        self.position = frame.position;
        (0..self.values.len()).zip(frame.values).try_for_each(|(slot, value)| self.load(slot, value))
    }

    /// Takes the value of a slot, after the program has ended.
    pub fn take(&mut self, slot: usize) -> Datum {
        std::mem::take(&mut self.values[slot])
    }

    /// The result of a function that has ended.
    ///
    /// # Errors
    /// 1321 if it did not reach a RETURN.
    pub fn result(&mut self) -> Result<Datum, SqlError> {
        match &self.program.result {
            Some(result) if self.has_returned => Ok(self.take(result.slot)),
            _ => {
                let text = format!("FUNCTION {} ended without RETURN", self.program.stored.name);
                Err(SqlError::new(codes::ENDED_WITHOUT_RETURN, text))
            }
        }
    }

    /// The condition of the innermost running handler.
    pub fn caught(&self) -> Option<&Rc<Caught>> {
        self.handlers.last().map(|active| &active.caught)
    }

    /// Whether the current instruction chooses a branch, as opposed to assigning a value.
    pub fn is_testing(&self) -> bool {
        matches!(self.program.instructions[self.position].action, Action::Unless(..) | Action::Switch(..))
    }

    /// The next task; `None` once the program has ended.
    pub fn task(&self) -> Option<Task<'p>> {
        let instruction = self.program.instructions.get(self.position).filter(|_| !self.has_returned)?;
        Some(match &instruction.action {
            Action::Run(statement) => Task::Run(*statement),
            Action::RunNamed(text) => Task::RunNamed(text),
            Action::Assign(value, _)
            | Action::Unless(value, _)
            | Action::Switch(value, _)
            | Action::Return(value) => Task::Evaluate(*value),
            Action::Open(cursor, query) => Task::Open(*cursor, *query),
            Action::Fetch(cursor, slots) => Task::Fetch(*cursor, slots.len()),
            Action::Close(cursor) => Task::Close(*cursor),
            Action::Release(cursors) => Task::Release(cursors.clone()),
            Action::Reset(_) | Action::Jump(_) | Action::Fail(_) | Action::EndHandler => Task::Nothing,
        })
    }

    /// The variables of the current instruction, if it is a FETCH.
    pub fn fetch_targets(&self) -> impl Iterator<Item = &Variable> {
        let slots = match &self.program.instructions[self.position].action {
            Action::Fetch(_, slots) => &slots[..],
            _ => &[],
        };
        slots.iter().map(|slot| &*self.program.variables[*slot])
    }

    /// Completes the current instruction with the values of its task, and moves on. `area` is the session's diagnostics area.
    /// Warnings of the task are in `context`; if a handler takes one, it runs next.
    ///
    /// # Errors
    /// The condition that the instruction raises, for [`Machine::handle`].
    pub fn complete(
        &mut self,
        values: &Values,
        context: &Context<'_>,
        area: &mut Warnings,
        row_count: i64,
    ) -> Result<(), SqlError> {
        let (program, first) = (self.program, values.first().map_or(&Datum::Null, |(_, value)| value));
        let mut next = self.position + 1;
        match &program.instructions[self.position].action {
            Action::Run(_) => {
                for (slot, value) in values {
                    self.assign(&program.variables[*slot], value, context)?;
                }
            }
            Action::Fetch(_, slots) => {
                for (slot, (_, value)) in slots.iter().zip(values) {
                    self.assign(&program.variables[*slot], value, context)?;
                }
            }
            Action::Assign(_, slots) => {
                for variable in &program.variables[slots.clone()] {
                    self.assign(variable, first, context)?;
                }
            }
            Action::Reset(slots) => slots.clone().try_for_each(|slot| self.load(slot, Datum::Null))?,
            Action::Unless(..) if *first == Datum::from(true) => {}
            Action::Unless(_, target) | Action::Jump(target) => next = *target,
            Action::Switch(_, targets) => next = targets[first.to_i128().unwrap_or(0) as usize],
            Action::Return(_) => {
                program.result.iter().try_for_each(|result| self.assign(result, first, context))?;
                self.has_returned = true;
            }
            Action::Fail(error) => return Err(error.clone()),
            Action::EndHandler => next = self.end_handler(area).unwrap_or(next),
            Action::RunNamed(_) | Action::Open(..) | Action::Close(_) | Action::Release(_) => {}
        }
        if context.warnings.borrow().count > 0 {
            *area = context.warnings.take();
            if !self.has_returned
                && area
                    .kept
                    .iter()
                    .rev()
                    .any(|(level, warning)| self.activate(*level, warning, area, row_count))
            {
                return Ok(());
            }
        }
        self.position = next;
        Ok(())
    }

    /// Starts the handler for an error of the current instruction. Returns false if there is none.
    pub fn handle(&mut self, error: &SqlError, area: &Warnings) -> bool {
        if let Action::Assign(_, slots) = &self.program.instructions[self.position].action {
            _ = self.load_or_clear(slots.start, Err(error.clone()));
        }
        self.activate(Level::Error, error, area, -1)
    }

    fn activate(&mut self, level: Level, condition: &SqlError, area: &Warnings, row_count: i64) -> bool {
        let (program, instruction) = (self.program, &self.program.instructions[self.position]);
        let scope = |scope: Option<usize>| scope.map(|scope| &program.scopes[scope]);
        let found =
            std::iter::successors(scope(instruction.scope), |inner| scope(inner.outer)).find_map(|scope| {
                let ranked = scope.handlers.iter().filter_map(|handler| {
                    Some((
                        handler
                            .conditions
                            .iter()
                            .filter_map(|matches| matches.rank(level, condition))
                            .min()?,
                        handler,
                    ))
                });
                ranked.min_by_key(|(rank, _)| *rank).map(|(_, handler)| (scope, handler))
            });
        let Some((scope, handler)) = found else { return false };
        self.handlers.push(Active {
            caught: Rc::new(Caught { level, condition: condition.clone(), area: area.clone(), row_count }),
            entry: handler.entry,
            resume: if handler.exits {
                scope.block.end
            } else {
                instruction.resume.unwrap_or(self.position + 1)
            },
            leaves: handler.exits.then_some(scope.block.start),
        });
        self.position = handler.entry;
        true
    }

    /// Ends the innermost handler, and returns the position at which the program goes on.
    fn end_handler(&mut self, area: &mut Warnings) -> Option<usize> {
        let ended = self.handlers.pop()?;
        if let Some(start) = ended.leaves {
            // It may have interrupted handlers that are declared within its block.
            while self.handlers.pop_if(|active| start < active.entry && active.entry < ended.resume).is_some()
            {
            }
        }
        if *area == ended.caught.area {
            *area = Warnings::default();
        }
        Some(ended.resume)
    }
}
