//! Makes a routine of the statements of a procedure that have been bound so far, and decides when it is out of date.

use std::{
    rc::{Rc, Weak},
    sync::Arc,
};

use twofold_cluster_client::request::CatalogVersion;
use twofold_expr::program::routine::{Digest, Instruction, PreparedRoutine, Procedure, Routine};
use twofold_proto::catalog::schema::Schema;
use twofold_sql_bind::{program::Program, session::BindScope};

use super::cache::{Binding, Loaded};
use crate::{
    Runner,
    programs::{
        Interpreter,
        routine::{Translator, entries},
    },
};

/// The procedures of a routine.
const PROCEDURES_MAX: usize = 32;

/// One of the procedures of a routine.
pub(super) struct Member {
    /// A strong reference would keep procedures alive that call each other.
    pub loaded: Weak<Loaded>,
    generation: u64,
    /// The bindings of its CALL statements, by the positions of their instructions.
    pub calls: Vec<(usize, Binding)>,
}

/// A routine that is ready to be sent.
pub(super) struct Sendable {
    pub bytes: Vec<u8>,
    pub digest: Digest,
    pub prepared: Arc<PreparedRoutine>,
    pub tables: Vec<Arc<Schema>>,
    /// See [`entries`].
    pub entries: Vec<bool>,
}

/// The translation of a procedure.
pub(super) struct Translated {
    version: CatalogVersion,
    scope: Rc<BindScope>,
    pub members: Vec<Member>,
    /// `None` if the routine would save no round trip, or exceeds a limit.
    pub sendable: Option<Sendable>,
}

impl Translated {
    /// Whether it is valid for this catalog and scope.
    pub fn applies(&self, version: CatalogVersion, scope: &Rc<BindScope>) -> bool {
        self.version == version && (Rc::ptr_eq(&self.scope, scope) || self.scope == *scope)
    }

    /// Whether it has all the statements that have been bound.
    pub fn is_complete(&self) -> bool {
        let is_current = |member: &Member| {
            member.loaded.upgrade().is_some_and(|loaded| loaded.generation.get() == member.generation)
        };
        self.members.iter().all(is_current)
    }
}

/// Whether a procedure runs with the settings and privileges of the routine's first.
fn shares_frame(callee: &Program, first: &Program) -> bool {
    let (own, other) = (&callee.stored, &first.stored);
    let has_same_definer =
        (&own.definer_user, &own.definer_host) == (&other.definer_user, &other.definer_host);
    let settings = |program: &Program| {
        let environment = program.environment;
        (environment.sql_mode, environment.literals, environment.database_collation)
    };
    own.database == other.database
        && (own.invoker || !other.invoker && has_same_definer)
        && settings(callee) == settings(first)
}

struct Builder<'b> {
    runner: &'b Runner,
    version: CatalogVersion,
    scope: &'b Rc<BindScope>,
    first: &'b Program,
    routine: Routine,
    members: Vec<Member>,
    /// The members whose translation is in progress. A call of one of them is recursive, which the API node limits.
    unfinished: Vec<usize>,
}

impl Builder<'_> {
    /// Returns the position of a procedure in the routine.
    fn add(&mut self, loaded: &Rc<Loaded>) -> Option<usize> {
        if let Some(known) =
            self.members.iter().position(|member| member.loaded.as_ptr() == Rc::as_ptr(loaded))
        {
            return Some(known).filter(|known| !self.unfinished.contains(known));
        }
        let (number, runner, version, scope) = (self.members.len(), self.runner, self.version, self.scope);
        if number == PROCEDURES_MAX {
            return None;
        }
        self.members.push(Member {
            loaded: Rc::downgrade(loaded),
            generation: loaded.generation.get(),
            calls: Vec::new(),
        });
        self.routine.procedures.push(Procedure::default());
        self.unfinished.push(number);
        let translator = Translator {
            program: &loaded.program,
            version: runner.session.cluster_version,
            is_utc: runner.session.time_zone().is_utc(),
        };
        let bound = |statement| Some(loaded.binding(statement, version, scope)?.statement);
        let procedure = translator.procedure(&bound, &mut |call| {
            let callee =
                runner.routine(&call.key, |callee| shares_frame(&callee.program, self.first)).ok()?;
            Some((self.add(&callee)?, callee.program.clone()))
        });
        self.unfinished.pop();
        let call = |(position, instruction): (usize, &Instruction)| {
            let statement = loaded
                .program
                .statement_at(position)
                .filter(|_| matches!(instruction, Instruction::Call { .. }))?;
            Some((position, loaded.binding(statement, version, scope)?))
        };
        self.members[number].calls = procedure.instructions.iter().enumerate().filter_map(call).collect();
        self.routine.procedures[number] = procedure;
        Some(number)
    }
}

impl Interpreter<'_> {
    /// Translates a running procedure. `version` must be the catalog's.
    pub(super) fn translate(
        &self,
        loaded: &Rc<Loaded>,
        version: CatalogVersion,
        scope: &Rc<BindScope>,
    ) -> Translated {
        let (routine, members, unfinished) = Default::default();
        let mut builder =
            Builder { runner: self, version, scope, first: &loaded.program, routine, members, unfinished };
        builder.add(loaded);
        Translated {
            version,
            scope: scope.clone(),
            sendable: self.sendable(&builder.routine),
            members: builder.members,
        }
    }

    fn sendable(&self, routine: &Routine) -> Option<Sendable> {
        let entries = Some(entries(routine)).filter(|entries| entries.contains(&true))?;
        let (bytes, catalog) = (routine.to_bytes(), self.handle().tables());
        let prepared = Arc::new(PreparedRoutine::new(&bytes, &|table| catalog.with_id(table).cloned()).ok()?);
        let tables = prepared.tables().cloned().collect();
        Some(Sendable { digest: Routine::digest(&bytes), bytes, prepared, tables, entries })
    }
}
