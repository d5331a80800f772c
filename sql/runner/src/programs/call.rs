//! The three ways into a program: CALL, a function call, and a trigger.

use std::rc::Rc;

use twofold_expr::{
    error::{SqlError, codes as common},
    expression::{
        Context,
        stored_call::{CallingView, Request},
    },
    value::Datum,
};
use twofold_proto::{
    catalog::stored_program::ProgramKey,
    error::{Error, ErrorCode},
};
use twofold_sql_accounts::{
    account::Account,
    name::TableName,
    privilege::{Privilege, Privileges},
};
use twofold_sql_bind::{
    Receiver, error_in_view,
    program::{
        self,
        machine::{Machine, Values},
    },
    tree::{Call, Statement},
};
use twofold_sql_exec::{Firing, backend::Backend, statement::Compiled};
use twofold_sql_syntax::program::{condition, variable::Row};
use twofold_sql_wire::{
    result::{Done, ResultColumn},
    status,
};

use super::cache::Loaded;
use crate::{
    Outcome, Output, Runner, SessionContext, Stop, Writer, output::Collected, programs::Interpreter,
};

/// Functions and triggers have no client that they could lose.
fn failure(stop: Stop) -> SqlError {
    match stop {
        Stop::Failed(error) => error,
        Stop::Gone(error) => SqlError::new(common::INTERNAL, error.to_string()),
    }
}

impl SessionContext {
    /// The routine that a bound statement calls. It may have been replaced since by one that no longer `fits` the arguments.
    pub(super) fn routine(
        &self,
        key: &ProgramKey,
        fits: impl FnOnce(&Loaded) -> bool,
    ) -> Result<Rc<Loaded>, SqlError> {
        let missing = || program::missing(key.kind, format_args!("{}.{}", key.database, key.name));
        let catalog = self.handle().tables();
        let loaded = self.thread.programs.load(catalog.program(key).ok_or_else(missing)?, None)?;
        if fits(&loaded) { Ok(loaded) } else { Err(missing()) }
    }
}

impl Interpreter<'_> {
    /// Runs a routine with these values for the parameters at these positions, and returns its machine. The diagnostics of its
    /// last statement go to `context`.
    async fn run_routine<'p>(
        &mut self,
        loaded: &'p Rc<Loaded>,
        arguments: &Values,
        caller: Option<Account>,
        context: &Context<'_>,
        writer: &mut dyn Writer,
    ) -> Result<Machine<'p>, Stop> {
        // Arguments are converted under the caller's `sql_mode`.
        let (depth, passing) = (self.programs.depth(), self.assigning(&[], &context.keep()));
        let memory = self
            .runner
            .programs
            .push_frame(&mut self.runner.cx, &mut self.runner.transaction, &loaded.program, caller)
            .await?;
        let mut machine = Machine::new(&loaded.program, memory.another());
        self.session.warnings = Default::default();
        let pass = |(position, value): &(usize, Datum)| {
            machine.assign(&loaded.program.parameters[*position].1, value, &passing)
        };
        let result = match arguments.iter().try_for_each(pass) {
            Ok(()) => self.drive(loaded, &mut machine, memory, writer).await,
            Err(error) => Err(error.into()),
        };
        let mut area = std::mem::take(&mut self.session.warnings);
        self.runner.programs.unwind(&mut self.runner.cx, &mut self.runner.transaction, depth);
        if let Err(Stop::Failed(error)) = &result {
            condition::withdraw(&mut area, error);
        }
        context.warnings.borrow_mut().append(passing.warnings.take());
        context.warnings.borrow_mut().append(area);
        result.map(|()| machine)
    }

    /// CALL.
    pub(crate) async fn call(
        &mut self,
        call: &Call,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        self.programs.assigned.clear();
        if let Statement::Set(settings) = &call.arguments {
            self.set_all(settings, &[], context).await?;
        } else {
            let mut statement =
                Compiled::from(call.arguments.clone()).with_program_tables(self.programs.tables.clone());
            statement.shares_sources = self.evaluates_with_locks();
            Box::pin(self.run(&statement, context.parameters, &mut Output::new(&mut Collected::default())))
                .await?;
        }
        let arguments = std::mem::take(&mut self.programs.assigned);
        let mut positions = arguments.iter().map(|(at, _)| at).chain(call.receivers.iter().map(|(at, _)| at));
        let loaded = match self.programs.resumed.as_ref().and_then(|resumed| resumed.callee()) {
            Some(callee) => callee.loaded.clone(),
            None => {
                self.routine(&call.key, |loaded| positions.all(|at| *at < loaded.program.parameters.len()))?
            }
        };
        self.session.row_count = 0;
        let mut machine = self.run_routine(&loaded, &arguments, None, context, &mut *output.writer).await?;
        let (mut assigned, mut sources, mut outputs) = (Vec::new(), Vec::new(), Vec::new());
        for (position, receiver) in &call.receivers {
            let parameter = &loaded.program.parameters[*position].1;
            let value = machine.take(parameter.slot);
            match receiver {
                Receiver::User(name) => {
                    self.set_user(name, parameter.for_user_variable(value), parameter.column.collation)?
                }
                Receiver::Local(slot) => {
                    assigned.push((*slot, value));
                    sources.push(parameter.clone());
                }
                Receiver::Placeholder(index) => {
                    let mut column = ResultColumn::computed(&parameter.column.name, parameter.value_type());
                    column.details.collation =
                        parameter.sql_type.is_text().then_some(parameter.column.collation);
                    outputs.push((*index, column, value));
                }
            }
        }
        (self.programs.assigned, self.programs.sources, self.programs.outputs) = (assigned, sources, outputs);
        Ok(Outcome::Done(Done { affected: self.session.row_count.max(0) as u64, ..Done::default() }))
    }

    /// Lets a function or trigger see the user variables that its statement has assigned so far, and notes whether it has a transaction.
    fn begin_substatement(&mut self, context: &Context<'_>) -> Result<(), SqlError> {
        self.programs.needs_transaction = Backend::transaction(self.runner).is_some();
        for (name, assigned) in context.variables.iter().flat_map(|assigned| assigned.borrow().clone()) {
            self.set_user(&name, assigned.value, assigned.collation)?;
        }
        Ok(())
    }

    /// Takes over the program's changes to those variables, and fails if it has lost the statement's transaction.
    fn end_substatement(&mut self, context: &Context<'_>) -> Result<(), SqlError> {
        if let Some(assigned) = context.variables {
            assigned.borrow_mut().iter_mut().for_each(|(name, value)| *value = self.session.user_value(name));
        }
        if self.programs.needs_transaction && Backend::transaction(self.runner).is_none() {
            return Err(Error::new(
                ErrorCode::NoSuchTransaction,
                "the transaction ended in a stored function or trigger",
            )
            .into());
        }
        Ok(())
    }

    /// See [`Backend::call_function_from`].
    pub(crate) async fn run_function_from(
        &mut self,
        view: &CallingView,
        request: &Request,
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        let caller = view.definer.as_ref().map(|(user, host)| Account::new(&**user, &**host));
        self.run_function(request, caller, context).await.map_err(|error| error_in_view(view, error))
    }

    /// See [`Backend::call_function`]. Without a `caller`, the session's current account makes the call.
    pub(crate) async fn run_function(
        &mut self,
        request: &Request,
        caller: Option<Account>,
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        let loaded =
            self.routine(&request.key, |loaded| loaded.program.parameters.len() == request.arguments.len())?;
        let arguments: Values = request.arguments.iter().cloned().enumerate().collect();
        self.begin_substatement(context)?;
        let mut machine = self
            .run_routine(&loaded, &arguments, caller, context, &mut Collected::default())
            .await
            .map_err(failure)?;
        self.end_substatement(context)?;
        machine.result()
    }

    /// See [`Backend::fire_triggers`].
    pub(crate) async fn run_triggers(
        &mut self,
        mut firing: Firing<'_>,
        context: &Context<'_>,
    ) -> Result<Vec<Datum>, SqlError> {
        let catalog = self.handle().tables();
        // The table may have been renamed since the statement was bound.
        let is_unknown = catalog.table(&firing.table.name).is_err();
        let current = is_unknown.then(|| catalog.with_id(firing.table.id)).flatten().unwrap_or(firing.table);
        self.begin_substatement(context)?;
        for stored in catalog.triggers(&current.name) {
            if stored
                .activation
                .as_ref()
                .is_some_and(|on| (on.event, on.after) == (firing.event, firing.after))
            {
                let (loaded, depth) =
                    (self.thread.programs.load(stored, Some(firing.table))?, self.programs.depth());
                let result =
                    self.run_trigger(&loaded, &TableName::from_catalog(&current.name), &mut firing).await;
                self.runner.programs.unwind(&mut self.runner.cx, &mut self.runner.transaction, depth);
                result?;
            }
        }
        self.end_substatement(context).map(|()| firing.new)
    }

    /// As in MySQL, a trigger that succeeds leaves no warnings.
    async fn run_trigger(
        &mut self,
        loaded: &Rc<Loaded>,
        table: &TableName,
        firing: &mut Firing<'_>,
    ) -> Result<(), SqlError> {
        let program = &loaded.program;
        let memory = self
            .runner
            .programs
            .push_frame(&mut self.runner.cx, &mut self.runner.transaction, program, None)
            .await?;
        let for_rows = Privileges::from(Privilege::Select).when(program.reads_rows)
            | Privileges::from(Privilege::Update).when(program.writes_row);
        self.session.require_on_table(for_rows | Privilege::Trigger, table)?;
        let mut machine = Machine::new(program, memory.another());
        for (slot, value) in
            program.row_slots(Row::Old).zip(&firing.old).chain(program.row_slots(Row::New).zip(&firing.new))
        {
            machine.load(slot, value.clone())?;
        }
        self.drive(loaded, &mut machine, memory, &mut Collected::default()).await.map_err(failure)?;
        program
            .row_slots(Row::New)
            .zip(&mut firing.new)
            .for_each(|(slot, value)| *value = machine.take(slot));
        Ok(())
    }
}

impl Runner {
    /// Whether the last statement was a CALL with placeholders for OUT or INOUT parameters.
    pub fn has_outputs(&self) -> bool {
        !self.programs.outputs.is_empty()
    }

    /// Sends their values as a result set of one row.
    pub async fn send_outputs(&mut self, writer: &mut dyn Writer) -> std::io::Result<()> {
        let outputs = std::mem::take(&mut self.programs.outputs).into_iter();
        let (columns, row): (Vec<_>, Vec<_>) = outputs.map(|(_, column, value)| (column, value)).unzip();
        writer.begin_results();
        writer.begin(&columns);
        writer.row(&columns, &row);
        writer.end_result(self.status() | status::OUT_PARAMETERS, 0).await
    }
}
