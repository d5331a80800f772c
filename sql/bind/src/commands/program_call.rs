//! Statements and expressions that run stored programs, and those that raise and read their conditions.

use std::{rc::Rc, sync::Arc};

use twofold_expr::{
    collation::Derivation,
    error::SqlError,
    expression::{Function, Unary, tree::Expr},
    types::SqlType,
};
use twofold_proto::{
    catalog::stored_program::{ProgramKey, ProgramKind, StoredProgram, TriggerEvent},
    row::collation::Collation,
};
use twofold_sql_accounts::privilege::Privilege;
use twofold_sql_syntax::{
    VariableName, ast,
    program::{
        ConditionName, Mode, ProgramName, ProgramSyntax, Purpose, codes, condition::Matches,
        variable::Variable,
    },
};

use crate::{
    Answer, Binder,
    expressions::{comparison::Construct, names::Names},
    program::{self, Program},
    queries::evaluation::Calls,
    session::Duty,
    tree::{BoundTable, From, Output, Select, Setting, Statement},
};

/// MySQL's built-in functions that are refused as unsupported instead of being reported as missing stored functions.
const UNSUPPORTED: [&str; 18] = [
    "benchmark",
    "gtid_subset",
    "gtid_subtract",
    "icu_version",
    "load_file",
    "master_pos_wait",
    "match",
    "ps_current_thread_id",
    "ps_thread_id",
    "roles_graphml",
    "source_pos_wait",
    "statement_digest",
    "statement_digest_text",
    "updatexml",
    "validate_password_strength",
    "values",
    "wait_for_executed_gtid_set",
    "weight_string",
];
const UNSUPPORTED_PREFIXES: [&str; 5] = ["sql_tsi_", "st_", "mbr", "json_schema_", "json_storage_"];

/// The stored programs that one statement can use.
pub trait Programs {
    /// The definition with this key.
    fn stored(&self, key: &ProgramKey) -> Option<Arc<StoredProgram>>;

    /// The compiled form of a definition.
    ///
    /// # Errors
    /// If it does not compile.
    fn compiled(&self, stored: &Arc<StoredProgram>) -> Result<Rc<Program>, SqlError>;

    /// The triggers of the table with this name in the catalog.
    fn triggers(&self, table: &str) -> &[Arc<StoredProgram>];

    /// Records that the statement calls a function or can fire a trigger.
    fn note_use(&self);
}

/// The events for which a table has triggers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Triggers(u8);

impl Triggers {
    fn bit(event: TriggerEvent, after: bool) -> u8 {
        1 << (2 * event as u8 + u8::from(after))
    }

    /// Whether there are none.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether one fires before, or after, this event.
    pub fn has(self, event: TriggerEvent, after: bool) -> bool {
        self.0 & Triggers::bit(event, after) != 0
    }

    /// Whether one fires for this event.
    pub fn watch(self, event: TriggerEvent) -> bool {
        self.has(event, false) || self.has(event, true)
    }
}

/// The variable that receives an OUT or INOUT parameter.
#[derive(Clone, PartialEq, Debug)]
pub enum Receiver {
    /// The user variable of this name.
    User(String),
    /// This slot of the calling program.
    Local(usize),
    /// The placeholder at this position.
    Placeholder(usize),
}

/// A CALL.
#[derive(Clone, PartialEq, Debug)]
pub struct Call {
    /// The procedure.
    pub key: ProgramKey,
    /// Gives the values of the IN and INOUT parameters, each as a [`Setting::Local`] with the parameter's position.
    pub arguments: Statement,
    /// The positions of the OUT and INOUT parameters, and where their values go.
    pub receivers: Vec<(usize, Receiver)>,
}

/// SIGNAL or RESIGNAL.
#[derive(Clone, PartialEq, Debug)]
pub struct Signal {
    /// Whether it is RESIGNAL.
    pub resignals: bool,
    /// The SQLSTATE, which only RESIGNAL can omit.
    pub state: Option<String>,
    /// The condition items that it sets.
    pub items: Vec<(&'static str, Expr)>,
}

/// GET DIAGNOSTICS.
#[derive(Clone, PartialEq, Debug)]
pub struct Diagnostics {
    /// Whether it reads the area of the running handler's condition.
    pub stacked: bool,
    /// The number of the condition that it reads, from 1.
    pub condition: Option<Expr>,
    /// The items that it reads.
    pub items: Vec<&'static str>,
    /// The assignments, which read the items' values as a row.
    pub settings: Vec<Setting>,
}

impl<'a> Binder<'a> {
    /// Lets the statement use stored programs.
    #[must_use]
    pub fn with_programs(self, programs: &'a dyn Programs) -> Binder<'a> {
        Binder { programs: Some(programs), ..self }
    }

    pub(crate) fn program_statement(&self, syntax: &ProgramSyntax) -> Result<Statement, SqlError> {
        let none = Names::none("field list");
        let simple = |value: &ast::Expr| match self.expr(value, &none)? {
            value if value.calls_stored() => Err(crate::syntax_error("Expected: a literal or a variable")),
            value => Ok(value),
        };
        match syntax {
            ProgramSyntax::Create(definition) => self.create_program(definition),
            ProgramSyntax::Alter(kind, name, changes) => self.alter_routine(*kind, name, changes),
            ProgramSyntax::Drop(kind, name, if_exists) => self.drop_program(*kind, name, *if_exists),
            ProgramSyntax::ShowCreate(kind, name) => self.show_create_program(*kind, name),
            ProgramSyntax::Call(name, arguments) => self.call_procedure(name, arguments),
            ProgramSyntax::Value(value, purpose) => self.settings_statement(|names| {
                let value = match purpose {
                    // Unlike the expression, the statement compares as `=` does.
                    Purpose::Branch if let ast::Expr::Case(case) = &**value => {
                        self.case(case, Construct::Operator, names)?
                    }
                    Purpose::Branch => self.assigned(self.expr(value, names)?, SqlType::BIGINT, names),
                    Purpose::Condition => Expr::Unary(Unary::IsTrue, Box::new(self.condition(value, names)?)),
                    Purpose::Variable(to) => self.assigned(self.expr(value, names)?, *to, names),
                };
                Ok(vec![Setting::Local(0, value)])
            }),
            ProgramSyntax::Signal { resignals, condition, items } => {
                let state = match condition {
                    Some(ConditionName::Declared(name)) => return Err(program::no_such_condition(name)),
                    Some(ConditionName::Value(Matches::State(state))) => Some(state.clone()),
                    _ => None,
                };
                let items = items.iter().map(|(item, value)| Ok((*item, simple(value)?.into_string())));
                let items = items.collect::<Result<_, SqlError>>()?;
                Ok(Statement::Signal(Box::new(Signal { resignals: *resignals, state, items })))
            }
            ProgramSyntax::Diagnostics { stacked, condition, items } => {
                let setting = |(at, (target, item)): (usize, &(VariableName, &str))| {
                    let is_number = matches!(*item, "NUMBER" | "ROW_COUNT" | "MYSQL_ERRNO");
                    self.assign_to(
                        target,
                        Expr::Column(at, if is_number { SqlType::BIGINT } else { SqlType::Varchar(512) }),
                        Derivation::Implicit(Collation::Mb3GeneralCi),
                    )
                };
                Ok(Statement::Diagnostics(Box::new(Diagnostics {
                    stacked: *stacked,
                    condition: condition.as_deref().map(simple).transpose()?,
                    items: items.iter().map(|(_, item)| *item).collect(),
                    settings: items.iter().enumerate().map(setting).collect::<Result<_, _>>()?,
                })))
            }
        }
    }

    /// The routine that a call names, if the user may execute it and has given it the right number of arguments.
    fn callee(&self, kind: ProgramKind, name: &ProgramName, count: usize) -> Result<Rc<Program>, SqlError> {
        let database = name.database.clone().map_or_else(|| self.database(), Ok)?;
        let stored = self.stored_program(&ProgramKey::new(kind, &database, &name.name));
        self.require_on_routine(Privilege::Execute, kind, &database, &name.name, stored.as_deref())?;
        let (Some(programs), Some(stored)) = (self.programs, stored) else {
            return Err(program::missing(kind, format_args!("{database}.{}", name.name)));
        };
        let program = programs.compiled(&stored)?;
        if program.parameters.len() != count {
            let (kind, name, expected) = (kind.keyword(), &stored.name, program.parameters.len());
            let text = format!(
                "Incorrect number of arguments for {kind} {database}.{name}; expected {expected}, got {count}"
            );
            return Err(SqlError::new(codes::ARGUMENT_COUNT, text));
        }
        Ok(program)
    }

    fn call_procedure(&self, name: &ProgramName, arguments: &[ast::Expr]) -> Result<Statement, SqlError> {
        let program = self.callee(ProgramKind::Procedure, name, arguments.len())?;
        let pairs = || program.parameters.iter().zip(arguments).enumerate();
        let mut receivers = Vec::new();
        for (position, (_, argument)) in pairs().filter(|(_, ((mode, _), _))| *mode != Mode::In) {
            let receiver = match (self.local_of(argument)?, argument.unwrapped()) {
                (Some(variable), _) if variable.is_writable => Receiver::Local(variable.slot),
                (_, ast::Expr::UserVariable(name)) => Receiver::User(name.clone()),
                (_, ast::Expr::Placeholder(index)) => Receiver::Placeholder(*index),
                _ => {
                    let (number, database, name) =
                        (position + 1, &program.stored.database, &program.stored.name);
                    let text = format!(
                        "OUT or INOUT argument {number} for routine {database}.{name} is not a variable or NEW \
                         pseudo-variable in BEFORE trigger"
                    );
                    return Err(SqlError::new(codes::NOT_A_VARIABLE, text));
                }
            };
            receivers.push((position, receiver));
        }
        let arguments = self.settings_statement(|names| {
            let inputs = pairs().filter(|(_, ((mode, _), _))| *mode != Mode::Out);
            let input = |(position, ((_, parameter), argument)): (usize, (&(Mode, Arc<Variable>), _))| {
                Ok(Setting::Local(
                    position,
                    self.assigned(self.expr(argument, names)?, parameter.sql_type, names),
                ))
            };
            inputs.map(input).collect()
        })?;
        self.check_user_locks(&arguments)?;
        self.calls_user_locks.set(false);
        Ok(Statement::Call(Box::new(Call { key: program.stored.key(), arguments, receivers })))
    }

    /// Whether the default database has a stored function of this name.
    pub(crate) fn has_function(&self, name: &str) -> bool {
        let key = self.database().map(|database| ProgramKey::new(ProgramKind::Function, &database, name));
        key.is_ok_and(|key| self.stored_program(&key).is_some())
    }

    /// Binds a call that names no built-in function.
    pub(crate) fn stored_function(
        &self,
        call: &ast::Call,
        arguments: &[&ast::Expr],
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let name = match call.name.parts()[..] {
            [name] => ProgramName { database: None, name: name.to_owned() },
            [database, name] => ProgramName { database: Some(database.to_owned()), name: name.to_owned() },
            _ => {
                return Err(crate::syntax_error(format_args!(
                    "`{}` is not a valid function name",
                    call.name
                )));
            }
        };
        let lower = name.name.to_lowercase();
        let is_built_in = name.database.is_none()
            && (UNSUPPORTED.contains(&&*lower)
                || UNSUPPORTED_PREFIXES.iter().any(|prefix| lower.starts_with(prefix)));
        let exists = || self.has_function(&lower);
        if name.database.is_none()
            && let Some(function) = Function::from_name(&lower).filter(|function| function.is_newer())
            && !exists()
        {
            return self.call_by_name(function, &lower, arguments, names);
        }
        // Checks, defaults and generated columns are bound without programs.
        if self.programs.is_none() || is_built_in && !exists() {
            return Err(SqlError::not_supported(format_args!("function {}", name.name.to_uppercase())));
        }
        self.note_table_name(&call.name);
        let program = self.callee(ProgramKind::Function, &name, arguments.len())?;
        let (Some(programs), Some(result)) = (self.programs, &program.result) else {
            return Err(program::missing(ProgramKind::Function, &name.name));
        };
        programs.note_use();
        self.calls_functions.set(true);
        let mut values = Vec::with_capacity(arguments.len());
        for ((_, parameter), argument) in program.parameters.iter().zip(arguments) {
            values.push(self.assigned(self.expr(argument, names)?, parameter.sql_type, names));
        }
        let is_fixed = program.stored.deterministic && values.iter().all(needs_no_rows);
        let call = Expr::stored_call(program.stored.key(), self.calling_view(), result.value_type(), values);
        let expr = result.typed(call);
        if !program.stored.deterministic {
            self.count_volatile(Calls::OTHER);
        }
        if !is_fixed || names.frame.is_none() || names.clause != "where clause" {
            return Ok(expr);
        }
        // As a subquery it runs once, and an index can use its value.
        let derivation = names.derivation(&expr).unwrap_or(Derivation::LITERAL);
        let output = vec![Output { name: String::new(), expr, column: None, derivation }];
        let answer =
            self.answer(Select { output, ..Select::of(From::default()) }, names, Answer::Value, None)?;
        Ok(result.typed(answer))
    }

    /// Records the triggers that a statement fires with these events on a table that it writes.
    pub(crate) fn bind_triggers(&self, table: &mut BoundTable, events: &[TriggerEvent]) {
        if self.session.duty != Duty::Ordinary {
            return;
        }
        // The binary log of a MySQL server has the effects of its triggers.
        let Some(programs) = self.programs.filter(|_| !table.schema.is_link_target()) else { return };
        let all =
            programs.triggers(&table.schema.name).iter().filter_map(|trigger| trigger.activation.as_ref());
        for on in all.filter(|on| events.contains(&on.event)) {
            table.triggers.0 |= Triggers::bit(on.event, on.after);
            programs.note_use();
        }
    }
}

/// Whether an expression has one value for the statement, and means the same in any of its queries.
fn needs_no_rows(expr: &Expr) -> bool {
    expr.is_constant()
        && !crate::rewrite::conditions::contains(expr, &|part| {
            matches!(part, Expr::Given(..) | Expr::Among(..))
        })
}
