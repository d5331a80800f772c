//! Chooses the active-active tables.

use std::collections::BTreeSet;

use clap::Args;
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::constraint::split_name,
    error::{Error, counted},
};
use twofold_stream::{host, replication::admin};

use super::refusal;

#[derive(Args)]
#[group(required = true, multiple = true)]
pub struct Selection {
    /// Tables, as DATABASE.TABLE
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
    /// All current tables of this database; can be repeated
    #[arg(long, value_name = "DATABASE")]
    database: Vec<String>,
}

impl Selection {
    pub async fn enable(&self, host: &Handle, site: u8) -> Result<(), Error> {
        let names = self.resolve(host).await?;
        admin::enable(host, site, &names, admin::GRACE).await?;
        println!(
            "enabled {} at site {site}: {}",
            counted(names.len(), "active-active table"),
            names.join(", ")
        );
        Ok(())
    }

    pub async fn disable(&self, host: &Handle) -> Result<(), Error> {
        let names = self.resolve(host).await?;
        admin::disable(host, &names).await?;
        println!("disabled active-active replication of {}", names.join(", "));
        Ok(())
    }

    /// The tables' names in the catalog.
    async fn resolve(&self, host: &Handle) -> Result<Vec<String>, Error> {
        let catalog = host::catalog(host).await?;
        let all =
            || catalog.tables.iter().filter(|table| !table.purpose().is_hidden()).map(|table| &table.name);
        let mut names = BTreeSet::new();
        for table in &self.tables {
            let found = all().find(|name| split_name(name) == split_name(table));
            names.insert(found.ok_or_else(|| refusal(format!("there is no table `{table}`")))?);
        }
        for database in &self.database {
            let mut found = all().filter(|name| split_name(name).0 == database).peekable();
            found.peek().ok_or_else(|| refusal(format!("there are no tables in database `{database}`")))?;
            names.extend(found);
        }
        Ok(names.into_iter().cloned().collect())
    }
}
