//! Runs statements through the real planner and executor, on [`Tables`] in memory.

use std::{
    collections::BTreeMap,
    io,
    pin::pin,
    sync::Arc,
    task::{self, Poll, Waker},
};

use twofold_expr::{
    budget::Kept,
    error::SqlError,
    expression::{Context, tree::Expr},
    value::Datum,
};
use twofold_proto::catalog::{schema::Schema, sql_view::SqlView};
use twofold_sql_accounts::account::Identity;
use twofold_sql_bind::{
    session::{PACKET_MAX, Session},
    tree::{Setting, Statement},
    *,
};
use twofold_sql_exec::{Execution, Halt, Pending, ResultWriter, statement::execute};
use twofold_sql_syntax::{Parsed, parse, template::Template, template_cache::TemplateCache, text};
use twofold_sql_wire::{
    packet::Packets,
    result::{self, ResultColumn},
};

use crate::tables::Tables;

const NOW_MICROS: i64 = 1_700_000_000_000_000;

const SETUP: &str = r#"
    CREATE TABLE t (id INT PRIMARY KEY AUTO_INCREMENT, a BIGINT, b BIGINT UNSIGNED, p DECIMAL(18,4), w DECIMAL(38,10),
        f DOUBLE, s VARCHAR(20), x VARBINARY(20), d DATE, dt DATETIME(6), tm TIME(3), e ENUM('a','b'), j JSON,
        KEY (a, s), KEY (p), KEY (dt), KEY (f), UNIQUE (x));
    CREATE TABLE u (k VARCHAR(9) COLLATE utf8mb4_general_ci, c TINYINT, g FLOAT, ts TIMESTAMP, PRIMARY KEY (k, c));
    INSERT INTO t VALUES (1, 2, 3, 4.5, 6.7, 0.5, 'é1', 'x', '2024-02-29', '2024-01-31 01:02:03.4', '1:2:3', 'a', '[1]'),
        (2, -9223372036854775808, 18446744073709551615, -99999999999999.9999, 9999999999999999999999999999.9999999999,
        1.7e308, '', x'ff00', '9999-12-31', '9999-12-31 23:59:59.999999', '-838:59:59', 'b', '{"a": null}');
    INSERT INTO t (id) VALUES (3);
    INSERT INTO u VALUES ('a', 1, 1.5, '2024-01-01'), ('B ', -128, NULL, NULL)
"#;

type Row = Vec<Datum>;
pub type Result<T = ()> = std::result::Result<T, SqlError>;

#[derive(Clone, Default)]
pub struct Database {
    pub schemas: BTreeMap<String, Arc<Schema>>,
    pub views: BTreeMap<String, Arc<SqlView>>,
    pub tables: Tables,
}

/// Encodes each row in both protocols, and discards it.
struct Encoder(Packets);

impl ResultWriter for Encoder {
    fn begin(&mut self, columns: &[ResultColumn]) {
        result::put_header(&mut self.0, columns);
    }

    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool {
        for put_row in [result::put_text_row, result::put_binary_row] {
            put_row(&mut self.0, columns, row);
            self.0.sent();
        }
        false
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

impl Database {
    /// The tables that the grammar names.
    pub fn sample() -> Database {
        let mut database = Database::default();
        database.run(SETUP.as_bytes()).unwrap();
        database
    }

    /// Runs statements up to the first error.
    pub fn run(&mut self, query: &[u8]) -> Result {
        let mut session = Session::new(1, Identity::root());
        session.database = Some("d".into());
        let mut templates = TemplateCache::default();
        for text in text::split_in(query, session.sql_mode)? {
            // The server first tries the statement with its literals replaced by placeholders.
            let template = Template::of(&text);
            // With other digits, it is likely to leave a pattern that this statement matches.
            templates.template(&text.replace(['0', '2', '9'], "1"));
            assert_eq!(format!("{:?}", templates.template(&text)), format!("{template:?}"));
            if let Some(template) = template {
                _ = self.statement(&template.text, &template.values, &mut session);
            }
            let values =
                [Datum::Int(1), "a".into(), Datum::Null, Datum::Double(-1e300), Datum::UInt(u64::MAX)];
            self.statement(&text, &values, &mut session)?;
        }
        Ok(())
    }

    pub fn bind(&self, parsed: &Parsed, values: &[Datum], session: &Session) -> Result<Statement> {
        let tables = |name: &str| self.schemas.get(name).cloned();
        let (view, definers) = (|name: &str| self.views.get(name).cloned(), BTreeMap::new());
        let views = Views::new(&view, &definers);
        Binder::new(&tables, session, NOW_MICROS, parsed)
            .with_values(values)
            .with_views(&views)
            .bind_statement()
    }

    pub fn statement(&mut self, text: &str, values: &[Datum], session: &mut Session) -> Result {
        let parsed = parse(text)?;
        let values: Row = values.iter().cycle().take(parsed.placeholders).cloned().collect();
        if !values.is_empty()
            && let Ok(Statement::Select(prepared)) = self.bind(&parsed, &[], session)
        {
            prepared.columns(&[]);
        }
        let statement = self.bind(&parsed, &values, session)?;
        let context = &Context::new(&values, Kept::default());
        match statement {
            Statement::Define(define) => self.define(*define, session)?,
            Statement::Set(settings) => {
                settings.iter().try_for_each(|setting| set(setting, session, context))?
            }
            statement => self.execute(statement, session, context)?,
        }
        Ok(())
    }

    fn execute(&mut self, statement: Statement, session: &Session, context: &Context<'_>) -> Result {
        let (compiled, mut encoder) = (statement.into(), Encoder(Packets::new(PACKET_MAX)));
        encoder.0.encoding = session.charsets.results;
        self.tables.pauses = 0;
        let execution = Execution { now: NOW_MICROS, literals: session.collation(), ..Execution::default() };
        let running = pin!(execute(&compiled, execution, context, &mut self.tables, &mut encoder));
        match running.poll(&mut task::Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(_)) => Ok(()),
            Poll::Ready(Err(Halt::Failed(error))) => {
                assert!(!error.text.starts_with("the plan"), "{error}");
                Err(error)
            }
            other => panic!("the backend never waits or disconnects: {other:?}"),
        }
    }
}

fn set(setting: &Setting, session: &mut Session, context: &Context<'_>) -> Result {
    match setting {
        Setting::Variable(name, expr) => session.set(name, optional(expr, &[], context)?.as_ref(), context),
        Setting::User(name, expr, collation) => {
            session.set_user(name, expr.evaluate(&[], context)?, *collation)
        }
        Setting::Names(charset, collation) => session.set_names(charset, collation.as_deref(), context),
        Setting::Discard(expr) | Setting::Local(_, expr) => expr.evaluate(&[], context).map(drop),
        Setting::Transaction { .. } => Ok(()),
    }
}

fn optional(expr: &Option<Expr>, row: &[Datum], context: &Context<'_>) -> Result<Option<Datum>> {
    expr.as_ref().map(|expr| expr.evaluate(row, context)).transpose()
}
