//! CHECKSUM TABLE, as a query. A sum does not depend on the order of the rows, and so not on their placement.

use twofold_expr::{
    error::{SqlError, codes},
    expression::Level,
    types::SqlType,
};
use twofold_sql_accounts::name::quoted;
use twofold_sql_syntax::{ast, parse};

use crate::{Binder, tree::Statement};

impl Binder<'_> {
    /// Without `computes`, as for QUICK, every checksum is NULL: tables keep no running one.
    pub(crate) fn checksum(&self, tables: &[ast::Name], computes: bool) -> Result<Statement, SqlError> {
        self.volatile.set(true);
        let parts = tables.iter().map(|name| self.checksum_query(name, computes));
        let parsed = parse(&parts.collect::<Result<Vec<_>, _>>()?.join(" UNION ALL "))?;
        Binder::new(self.tables, self.session, self.now, &parsed).bind_statement()
    }

    fn checksum_query(&self, written: &ast::Name, computes: bool) -> Result<String, SqlError> {
        let name = self.shown_table(written)?;
        let label = name.to_string().replace('\\', "\\\\").replace('\'', "''");
        let select = |checksum: &str| {
            format!("SELECT '{label}' AS `Table`, CAST({checksum} AS UNSIGNED) AS `Checksum`")
        };
        let schema = match self.table_of(name.clone(), None) {
            Ok(table) if computes => table.schema,
            Ok(_) => return Ok(select("NULL")),
            Err(error) if error.code == codes::TABLE_DENIED => return Err(error),
            Err(error) => {
                self.warnings.borrow_mut().push((Level::Error, error));
                return Ok(select("NULL"));
            }
        };
        let value = |(_, column): (usize, &twofold_proto::catalog::Column)| {
            let name = quoted(&column.name);
            let exact = match SqlType::of(column) {
                SqlType::Timestamp(_) => format!("UNIX_TIMESTAMP({name})"),
                SqlType::Float => format!("{name} + 0e0"),
                _ => name,
            };
            format!("COALESCE(CRC32({exact}), -1)")
        };
        let row = schema.shown_columns().map(value).collect::<Vec<_>>().join(", ");
        let sum = format!("COALESCE(SUM(CRC32(CONCAT_WS(',', {row}))) % 4294967296, 0)");
        Ok(format!("{} FROM {}.{}", select(&sum), quoted(&name.database), quoted(&name.table)))
    }
}
