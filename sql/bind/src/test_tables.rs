//! Tables for the tests of the binder and the planner.

use std::sync::Arc;

use twofold_expr::error::SqlError;
use twofold_proto::catalog::{Table, schema::Schema};
use twofold_sql_accounts::account::Identity;
use twofold_sql_bind::{Binder, Define, session::Session, settle_default, tree::Statement};
use twofold_sql_syntax::{parse, text};

/// A table `t` of the database `d`.
pub fn table() -> Arc<Schema> {
    table_of(
        "CREATE TABLE d.t (a INT, b VARCHAR(10), c BIGINT NOT NULL DEFAULT 7, p DECIMAL(8,2), f DOUBLE, \
                at DATETIME(3), n MEDIUMINT UNSIGNED, PRIMARY KEY (a, b))",
    )
}

/// A table `u` with indexes.
pub(crate) fn indexed() -> Arc<Schema> {
    table_of(
        "CREATE TABLE d.u (id INT, a INT, b INT NOT NULL, f FLOAT, PRIMARY KEY (id), KEY ab (a, b), KEY (f))",
    )
}

/// A table `w` whose rows are placed by the second column of their key.
pub(crate) fn placed() -> Arc<Schema> {
    table_of("CREATE TABLE d.w (a INT, b INT, PRIMARY KEY (a, b)) PARTITION BY KEY (b)")
}

/// A table `q` with unique indexes.
pub(crate) fn unique() -> Arc<Schema> {
    table_of(
        "CREATE TABLE d.q (id INT PRIMARY KEY, a INT UNIQUE, b INT NOT NULL, c VARCHAR(9), KEY k (b), UNIQUE bc (b, c))",
    )
}

/// A table `f` of texts that compare by different collations.
pub(crate) fn texts() -> Arc<Schema> {
    table_of(
        "CREATE TABLE d.f (ci VARCHAR(9), bin VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_bin UNIQUE, \
                general CHAR(9) COLLATE utf8mb4_general_ci, b VARBINARY(9), PRIMARY KEY (ci))",
    )
}

pub(crate) fn table_of(text: &str) -> Arc<Schema> {
    let Ok(Statement::Define(define)) = bind_in(text, &|_| None) else { panic!("{text}") };
    let Define::CreateTable { mut table, .. } = *define else { panic!("{text}") };
    settle_default(&mut table, twofold_expr::collation::DEFAULT);
    (6..).zip(&mut table.indexes).for_each(|(id, index)| index.id.0 = id);
    let id = twofold_proto::ids::TableId(5);
    Arc::new(Schema::new(Table { id, ..*table }).unwrap())
}

pub(crate) fn bind_in(
    query: &str,
    tables: &dyn Fn(&str) -> Option<Arc<Schema>>,
) -> Result<Statement, SqlError> {
    let statements = text::split_in(query.as_bytes(), Default::default())?;
    let parsed = parse(&statements[0])?;
    let mut session = Session::new(1, Identity::root());
    session.database = Some("d".into());
    Binder::new(tables, &session, 0, &parsed).bind_statement()
}

/// Binds a statement, with the table.
pub fn bind(query: &str) -> Result<Statement, SqlError> {
    bind_in(query, &|name| match name {
        "d.t" => Some(table()),
        "d.u" => Some(indexed()),
        "d.w" => Some(placed()),
        "d.q" => Some(unique()),
        "d.f" => Some(texts()),
        _ => None,
    })
}
