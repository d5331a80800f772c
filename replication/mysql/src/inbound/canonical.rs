//! Binds definitions as an API node would, but without running them, and prints them in one form so that they can be compared.

use std::{collections::BTreeMap, sync::Arc};

use twofold_binlog::{
    object::Kind,
    read::{Scope, words::words},
};
use twofold_cluster_client::tables::Tables;
use twofold_expr::{
    budget::Kept,
    collation,
    error::{SqlError, codes},
    sql_mode::SqlMode,
    value::Datum,
};
use twofold_proto::catalog::{schema::Schema, sql_view::SqlView, stored_program::StoredProgram};
use twofold_sql_accounts::{account::Identity, name::TableName};
use twofold_sql_bind::{
    Binder, Define, ProgramDefinition, Views, constraint,
    information::{programs, views},
    session::Session,
    settle_default,
    tree::Statement,
};
use twofold_sql_syntax::{ENGINES_WITHOUT_ROWS, parse_in};

use super::{
    definition_line::{Line, Part},
    objects::Definition,
};

/// The cluster's catalog, and definitions that would be added to it.
pub(super) struct Draft {
    base: Arc<Tables>,
    pub tables: BTreeMap<String, Arc<Schema>>,
    views: BTreeMap<String, Arc<SqlView>>,
}

/// A definition in Twofold's words.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Canonical {
    /// A table's columns, keys, constraints and options, or the whole statement of another object.
    lines: Vec<Line>,
    /// The tables whose changes cascade to this one.
    cascading_parents: Vec<TableName>,
}

impl Draft {
    pub fn new(base: Arc<Tables>) -> Draft {
        Draft { base, tables: BTreeMap::new(), views: BTreeMap::new() }
    }

    fn session(&self, database: &str, sql_mode: &str) -> Result<Session, SqlError> {
        let (mut session, other) = (Session::new(0, Identity::root()), Session::new(0, Identity::root()));
        session.follow_profile(self.base.sql_settings());
        session.set("foreign_key_checks", Some(&Datum::Int(0)), &other.context(&[], Kept::default()))?;
        session.database = Some(database.into());
        session.sql_mode = SqlMode::parse(sql_mode, drop)?;
        Ok(session)
    }

    fn bind(&self, session: &Session, text: &str) -> Result<Option<Define>, SqlError> {
        let (parsed, definers) = (parse_in(text, session.sql_mode)?, BTreeMap::new());
        let find_table = |name: &str| self.tables.get(name).or(self.base.table(name).ok()).cloned();
        // Accounts are unknown here.
        let find_view = |name: &str| {
            let view = self.views.get(name).or(self.base.view(name))?;
            Some(Arc::new(SqlView { invoker: true, ..SqlView::clone(view) }))
        };
        let views = Views::new(&find_view, &definers);
        Ok(match Binder::new(&find_table, session, 0, &parsed).with_views(&views).bind_statement()? {
            Statement::Define(define) => Some(*define),
            _ => None,
        })
    }

    /// Whether an ALTER TABLE is certain to give the rows that it gave at the source.
    pub fn has_certain_values(&self, database: &str, sql_mode: &str, text: &str) -> bool {
        match self.session(database, sql_mode).and_then(|session| self.bind(&session, text)) {
            Ok(Some(Define::Alter(alteration))) => {
                alteration.has_certain_values(sql_mode.contains("STRICT_"))
            }
            _ => false,
        }
    }

    /// Binds a definition, and keeps a table or view for later ones.
    ///
    /// # Errors
    /// Why it would not load.
    pub fn add(&mut self, definition: &Definition) -> Result<Canonical, String> {
        let text = definition.statement.as_ref().map_err(|error| error.text.clone())?;
        self.canonical(definition, text).map_err(|error| error.text)
    }

    fn canonical(&mut self, definition: &Definition, text: &str) -> Result<Canonical, SqlError> {
        let (name, mode) = (&definition.object.name, &definition.sql_mode);
        let session = self.session(&name.database, mode)?;
        let text = match definition.object.kind {
            Kind::View => text.replacen("CREATE", "CREATE OR REPLACE", 1),
            _ => text.into(),
        };
        let line = match self.bind(&session, &text)? {
            Some(Define::CreateTable { mut table, constraints, .. }) => {
                settle_default(&mut table, collation::DEFAULT);
                let constraints = constraint::Scope { session: &session, tables: &[] }
                    .declare_for(&mut table, &constraints)?;
                let lines = Line::of_table(&table, &constraints);
                let cascading = constraints
                    .foreign_keys
                    .iter()
                    .filter(|key| key.on_delete.writes() || key.on_update.writes());
                let schema =
                    Schema::new(*table).map_err(|invalid| SqlError::new(codes::NOT_SUPPORTED, invalid.0))?;
                self.tables.insert(schema.name.clone(), Arc::new(schema));
                return Ok(Canonical {
                    lines,
                    cascading_parents: cascading.map(|key| TableName::from_catalog(&key.parent)).collect(),
                });
            }
            Some(Define::CreateView { view, .. }) => {
                let line = views::create_statement(&view, definition.object.quoted(), &view.query);
                self.views.insert(view.name.clone(), Arc::new(view));
                line
            }
            Some(Define::CreateDatabase { .. }) => {
                format!("COLLATE {}", collation::name(collation::by_name(&definition.collation)?))
            }
            Some(Define::Program(ref program))
                if let ProgramDefinition::Create { program, .. } = &**program =>
            {
                // MariaDB prints an integer's display width.
                let returns = match program.returns.split_once('(').zip(program.returns.split_once(')')) {
                    Some(((name, _), (_, rest))) if name.ends_with("int") => [name, rest].concat(),
                    _ => program.returns.clone(),
                };
                let text = programs::create_statement(&StoredProgram { returns, ..program.clone() });
                format!("{} under sql_mode '{mode}'", without_comments(&text, mode))
            }
            _ => without_comments(&text, mode),
        };
        Ok(Canonical { lines: vec![Line::of_statement(line, &text)], ..Canonical::default() })
    }
}

/// A server strips some comments from a body before it stores it.
fn without_comments(text: &str, sql_mode: &str) -> String {
    words(text, sql_mode, false).into_iter().map(|word| &text[word.range]).collect::<Vec<_>>().join(" ")
}

impl Canonical {
    /// Its lines that another lacks.
    pub fn missing_in<'a>(&'a self, other: &'a Canonical) -> impl Iterator<Item = &'a Line> {
        self.lines.iter().filter(|line| !other.lines.contains(line))
    }

    fn columns(&self) -> impl Iterator<Item = &Line> {
        self.lines.iter().filter(|line| matches!(line.part, Part::Column(_)))
    }

    /// Whether a table here behaves like this one of the source. It may have further indexes that are not unique.
    pub fn is_matched_by(&self, ours: &Canonical) -> bool {
        self.columns().eq(ours.columns())
            && self.missing_in(ours).next().is_none()
            && ours.missing_in(self).all(|line| matches!(line.part, Part::Key { is_plain: true, .. }))
    }

    /// Why the link could not follow this table of the source, with the remedy.
    pub fn obstacle(&self, definition: &Definition, scope: &Scope, is_mariadb: bool) -> Option<String> {
        if let Some(parent) = self.cascading_parents.iter().find(|parent| !scope.has(&parent.database)) {
            return Some(format!(
                "changes of `{parent}` cascade to it, and the log omits cascades; move database `{}` too, or drop the foreign key",
                parent.database
            ));
        }
        let (text, words) =
            (definition.statement.as_deref().unwrap_or_default(), definition.words(is_mariadb));
        let engine = words.windows(3).find(|option| option[0].is("ENGINE") && option[1].is("="));
        let engine = engine.map_or("InnoDB", |option| &option[2].text);
        let is_long_unique = |line: &str| line.starts_with("  UNIQUE KEY") && line.contains(") USING HASH");
        Some(match () {
            () if definition.object.kind != Kind::Table => return None,
            () if ENGINES_WITHOUT_ROWS.iter().any(|name| name.eq_ignore_ascii_case(engine)) => {
                format!("the log does not have the rows of the engine {engine}; convert the table to InnoDB")
            }
            () if !is_mariadb => return None,
            () if words.windows(2).any(|pair| pair[1].is("COMPRESSED") && !pair[0].is("=")) => {
                "the link cannot read a COMPRESSED column; remove that attribute".into()
            }
            () if engine != "MEMORY" && text.lines().any(is_long_unique) => {
                "the link cannot read the hidden column of a unique key USING HASH; replace it with an ordinary key".into()
            }
            () if text.contains(" /* mariadb-5.3 */") => "the link cannot read its old temporal format; run ALTER TABLE … FORCE".into(),
            () => return None,
        })
    }
}
