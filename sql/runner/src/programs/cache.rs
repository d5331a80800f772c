//! A thread's compiled programs, and the plans of their statements.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

use twofold_cluster_client::{request::CatalogVersion, tables::Tables};
use twofold_expr::error::SqlError;
use twofold_proto::catalog::{
    schema::Schema,
    stored_program::{ProgramKey, StoredProgram},
};
use twofold_sql_bind::{Programs, program::Program, session::BindScope};
use twofold_sql_exec::statement::Compiled;

use super::translation::Translated;

/// Bytes of the definitions whose compiled forms a thread keeps.
const CACHED_BYTES_MAX: usize = 4 << 20;

/// A statement of a program as it was last bound.
#[derive(Clone)]
pub(super) struct Binding {
    pub scope: Rc<BindScope>,
    pub version: CatalogVersion,
    pub statement: Rc<Compiled>,
    /// Whether it is one expression that needs nothing but the program's variables.
    pub is_plain: bool,
}

/// A compiled program.
pub(super) struct Loaded {
    pub program: Rc<Program>,
    /// By the number of the statement.
    pub bindings: Vec<RefCell<Option<Binding>>>,
    /// How often one of those has been replaced.
    pub generation: Cell<u64>,
    /// The routine that was last made of them.
    pub routine: RefCell<Option<Rc<Translated>>>,
    /// The latest copies of the definition and of a trigger's table that are known to equal those of `program`.
    sources: RefCell<(Arc<StoredProgram>, Option<Arc<Schema>>)>,
}

impl Loaded {
    /// A statement, if it is bound for this catalog and scope.
    pub fn binding(&self, number: usize, version: CatalogVersion, scope: &Rc<BindScope>) -> Option<Binding> {
        let is_valid = |known: &&Binding| {
            known.version == version && (Rc::ptr_eq(&known.scope, scope) || known.scope == *scope)
        };
        self.bindings[number].borrow().as_ref().filter(is_valid).cloned()
    }

    /// Each version of the catalog has its own copies, so the first use after any schema change compares the contents.
    fn is_of(&self, stored: &Arc<StoredProgram>, table: Option<&Arc<Schema>>) -> bool {
        let mut known = self.sources.borrow_mut();
        if Arc::ptr_eq(&known.0, stored) && known.1.as_ref().map(Arc::as_ptr) == table.map(Arc::as_ptr) {
            return true;
        }
        let is_same = known.0 == *stored
            && known.1.as_ref().map(|own| &own.columns) == table.map(|table| &table.columns);
        if is_same {
            *known = (stored.clone(), table.cloned());
        }
        is_same
    }
}

/// The programs that the connections of one thread have used.
#[derive(Default)]
pub(crate) struct ProgramCache {
    programs: RefCell<BTreeMap<ProgramKey, Rc<Loaded>>>,
    bytes: Cell<usize>,
}

impl ProgramCache {
    /// The compiled form of a definition. A trigger needs its table.
    pub(super) fn load(
        &self,
        stored: &Arc<StoredProgram>,
        table: Option<&Arc<Schema>>,
    ) -> Result<Rc<Loaded>, SqlError> {
        let (key, mut programs) = (stored.key(), self.programs.borrow_mut());
        if let Some(loaded) = programs.get(&key).filter(|loaded| loaded.is_of(stored, table)) {
            return Ok(loaded.clone());
        }
        let program = Rc::new(Program::load(stored.clone(), table.cloned())?);
        let bindings = vec![RefCell::new(None); program.statements.len()];
        let sources = RefCell::new((stored.clone(), table.cloned()));
        let loaded = Rc::new(Loaded {
            program,
            bindings,
            generation: Cell::new(0),
            routine: RefCell::default(),
            sources,
        });
        if self.bytes.get() + stored.bytes() > CACHED_BYTES_MAX {
            programs.clear();
            self.bytes.set(0);
        }
        self.bytes.update(|bytes| bytes + stored.bytes());
        programs.insert(key, loaded.clone());
        Ok(loaded)
    }
}

/// The programs of one catalog version, for the binder of one statement.
pub(crate) struct Lookup<'l> {
    catalog: &'l Tables,
    cache: &'l ProgramCache,
    is_used: Cell<bool>,
    /// The tables that the statement uses. They are not collected in a cluster without programs.
    tables: Option<RefCell<Vec<String>>>,
}

impl<'l> Lookup<'l> {
    pub fn new(catalog: &'l Tables, cache: &'l ProgramCache) -> Lookup<'l> {
        Lookup {
            catalog,
            cache,
            is_used: Cell::new(false),
            tables: catalog.has_programs().then(RefCell::default),
        }
    }

    /// Records that the statement uses the table with this name in the catalog.
    pub(crate) fn note_table(&self, name: &str) {
        if let Some(tables) = &self.tables {
            tables.borrow_mut().push(name.to_owned());
        }
    }

    /// See [`Compiled::program_tables`].
    pub(crate) fn program_tables(&self) -> Option<Rc<[String]>> {
        self.is_used.get().then(|| self.tables.as_ref().map(RefCell::take).unwrap_or_default().into())
    }
}

impl Programs for Lookup<'_> {
    fn stored(&self, key: &ProgramKey) -> Option<Arc<StoredProgram>> {
        self.catalog.program(key).cloned()
    }

    fn compiled(&self, stored: &Arc<StoredProgram>) -> Result<Rc<Program>, SqlError> {
        Ok(self.cache.load(stored, None)?.program.clone())
    }

    fn triggers(&self, table: &str) -> &[Arc<StoredProgram>] {
        self.catalog.triggers(table)
    }

    fn note_use(&self) {
        self.is_used.set(true);
    }
}
