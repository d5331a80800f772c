//! What the sessions of one thread share.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use twofold_cluster_client::request::CatalogVersion;
use twofold_expr::value::Datum;
use twofold_proto::{
    catalog::{Index, schema::Schema},
    error::Error,
    ids::IndexId,
    time::Time,
};
use twofold_sql_bind::{
    PlaceholderTypes,
    session::{BindScope, ClusterSettings, ReplicationRole},
};
use twofold_sql_exec::{Pending, statement::Compiled};
use twofold_sql_plan::statement::Query;
use twofold_sql_syntax::{template, template_cache::TemplateCache};

use super::{Digest, Host, ddl::hidden::sweep_hidden_tables, handle::Handle, programs};

/// Plans that a thread keeps.
const PLANS_MAX: usize = 1024;

/// What a plan holds for, whether its text is a template, and that text.
pub(super) type PlanKey<'k> = (BindScope, bool, &'k str);

/// The constants of an API node.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The default memory limit of one statement, in bytes.
    pub query_memory: usize,
    /// The limit of the plans that a thread keeps, in bytes.
    pub plan_memory: usize,
    /// The system variables that describe the node.
    pub variables: Arc<[(&'static str, Datum)]>,
    /// Distinguishes this process from other API nodes in the rows of user locks.
    pub process: u64,
    /// Whether root's password comes from a file instead of `mysql.user`.
    pub has_root_password: bool,
    /// How long other API nodes take to notice an account change.
    pub account_propagation: Duration,
}

/// A bound statement, and the catalog's version that it was bound by.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub version: CatalogVersion,
    pub placeholders: usize,
    pub types: Rc<PlaceholderTypes>,
    /// `None` for a template whose statements must each be bound as they were written.
    pub statement: Option<Rc<Compiled>>,
    pub digest: Rc<Digest>,
    /// See [`Parsed::bytes`](twofold_sql_syntax::Parsed::bytes).
    pub bytes: usize,
}

/// The host and the caches of one thread's sessions.
pub struct Thread {
    pub(crate) handle: Handle,
    pub(super) node: NodeSettings,
    /// By their [`PlanKey`], with the parts first that are cheap to compare.
    plans: RefCell<BTreeMap<(usize, String, bool, BindScope), Plan>>,
    /// The bytes of the plans that were added since they were last cleared.
    plan_bytes: Cell<usize>,
    pub(super) templates: RefCell<TemplateCache>,
    /// The entry tables of unique indexes.
    entry_tables: RefCell<BTreeMap<IndexId, (Index, Rc<Schema>)>>,
    /// Plans that were made with statistics, in the order in which they expire.
    pub(super) retained_plans: RefCell<VecDeque<(Duration, Rc<Query>)>>,
    /// The cluster settings, and when they were read.
    pub(super) settings: Cell<Option<(Time, ClusterSettings, ReplicationRole)>>,
    pub(super) programs: programs::ProgramCache,
    /// An address near the start of the thread's stack.
    pub(super) stack_start: usize,
}

impl Thread {
    /// Must be called on the thread that runs the sessions, near the start of its stack.
    pub fn new(host: Rc<dyn Host>, node: NodeSettings) -> Rc<Thread> {
        Rc::new(Thread {
            handle: Handle::new(host),
            node,
            plans: RefCell::default(),
            plan_bytes: Cell::new(0),
            templates: RefCell::default(),
            entry_tables: RefCell::default(),
            retained_plans: RefCell::default(),
            settings: Cell::new(None),
            programs: programs::ProgramCache::default(),
            stack_start: programs::stack_position(),
        })
    }

    /// The endless task that removes the hidden tables and unfinished constraints of failed API nodes. One thread of each node runs it.
    pub fn sweeper(self: Rc<Thread>) -> Pending<'static, ()> {
        Box::pin(sweep_hidden_tables(self))
    }

    /// Runs events, expires rows and trains vector indexes, for as long as it is polled. One thread of each node does so.
    pub fn scheduler(self: Rc<Thread>) -> Pending<'static, ()> {
        Box::pin(super::scheduler::run(self))
    }

    /// The plan of this text, if it is known and still good.
    pub(super) fn plan(
        &self,
        (scope, is_template, text): PlanKey<'_>,
        version: CatalogVersion,
    ) -> Option<Plan> {
        let key = (text.len(), text.to_owned(), is_template, scope);
        let plans = self.plans.borrow();
        plans.get(&key).filter(|plan| plan.version == version).cloned()
    }

    pub(super) fn keep_plan(&self, (scope, is_template, text): PlanKey<'_>, plan: Plan) {
        if text.len() > template::TEXT_MAX {
            return;
        }
        let mut plans = self.plans.borrow_mut();
        if plans.len() >= PLANS_MAX || self.plan_bytes.get() > self.node.plan_memory {
            // Who has so many different texts gains nothing from keeping them.
            plans.clear();
            self.plan_bytes.set(0);
        }
        let bytes = plan.bytes;
        if plans.insert((text.len(), text.to_owned(), is_template, scope), plan).is_none() {
            self.plan_bytes.update(|sum| sum + bytes);
        }
    }

    /// See [`Backend::entry_table`](twofold_sql_exec::backend::Backend::entry_table).
    pub(super) fn entry_table(&self, index: &Index) -> Result<Rc<Schema>, Error> {
        let mut known = self.entry_tables.borrow_mut();
        if let Some((_, table)) = known.get(&index.id).filter(|(of, _)| of == index) {
            return Ok(table.clone());
        }
        if known.len() >= PLANS_MAX {
            known.clear();
        }
        let table = Rc::new(twofold_sql_exec::entry_table(index)?);
        known.insert(index.id, (index.clone(), table.clone()));
        Ok(table)
    }
}
