//! Looks up each table of a request, and the user's privileges on it, once.

use std::sync::Arc;

use twofold_apinode_common::auth::access::{Permitted, held};
use twofold_proto::{catalog::schema::Schema, error::Error};
use twofold_sql_accounts::privilege::Privileges;
use twofold_sql_bind::RowDefaults;

/// The search is linear, so further tables are looked up for each operation.
const TABLES_MAX: usize = 16;

/// A table on which the user has some privilege.
#[derive(Clone, Copy)]
pub(crate) struct Resolved<'t> {
    pub schema: &'t Arc<Schema>,
    held: Privileges,
    /// Whether [`super::automatic`] completes every insert, update and write.
    pub has_automatic: bool,
    /// Whether it completes the rows that omit a column.
    pub has_implied: bool,
}

/// The tables of one pass over a request.
pub(crate) struct Resolver<'t> {
    tables: Permitted<'t>,
    known: Vec<Resolved<'t>>,
}

impl<'t> Resolver<'t> {
    pub fn new(tables: &Permitted<'t>) -> Resolver<'t> {
        Resolver { tables: *tables, known: Vec::new() }
    }

    /// Like [`Permitted::table_for`]. `needed` is given the privileges that the user holds.
    #[inline]
    pub fn table(
        &mut self,
        name: &str,
        needed: impl Fn(Privileges) -> Privileges,
    ) -> Result<Resolved<'t>, Error> {
        match self.known.iter().find(|known| known.schema.name == name) {
            Some(known) if (needed(known.held) - known.held).is_empty() => Ok(*known),
            _ => self.look_up(name, &needed),
        }
    }

    fn look_up(
        &mut self,
        name: &str,
        needed: &dyn Fn(Privileges) -> Privileges,
    ) -> Result<Resolved<'t>, Error> {
        let held = held(self.tables.identity, name);
        let schema = self.tables.table_for(name, needed(held))?;
        // Data nodes refuse completed writes to a table with generated columns.
        let completes = |needs: bool| needs && !self.tables.tables.has_generated_columns(schema.id);
        let resolved = Resolved {
            schema,
            held,
            has_automatic: completes(RowDefaults::has_automatic(schema)),
            has_implied: completes(RowDefaults::has_implied(schema)),
        };
        if self.known.len() < TABLES_MAX && schema.name == name {
            self.known.push(resolved);
        }
        Ok(resolved)
    }
}
