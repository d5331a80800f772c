//! SQL views as the catalog stores them. Only API nodes interpret their queries.

use minicbor::{Decode, Encode};

use crate::format::definition::Definition;

/// Views of a cluster.
pub const VIEWS_MAX: usize = 20_000;
/// Bytes of text in one view's definition.
pub const VIEW_BYTES_MAX: usize = 256 << 10;

/// A stored query.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct SqlView {
    /// In the same form and namespace as the names of tables.
    #[n(0)]
    pub name: String,
    /// The query, with `*` expanded. Unqualified table names are in the view's database.
    #[n(1)]
    pub query: String,
    /// The names of its columns.
    #[n(2)]
    pub columns: Vec<String>,
    /// Whether the definition must list `columns`, because the query labels them differently.
    #[n(3)]
    pub lists_columns: bool,
    /// The creating connection's `collation_connection`, which applies to the query's literals.
    #[n(4)]
    pub collation: String,
    /// `UNDEFINED`, `MERGE` or `TEMPTABLE`.
    #[n(5)]
    pub algorithm: String,
    /// The user name of the definer's account.
    #[n(6)]
    pub definer_user: String,
    /// The host of the definer's account.
    #[n(7)]
    pub definer_host: String,
    /// SQL SECURITY INVOKER: the definer's privileges are not used.
    #[n(8)]
    pub invoker: bool,
}

impl SqlView {
    /// The size that [`VIEW_BYTES_MAX`] limits.
    pub fn bytes(&self) -> usize {
        let texts = [
            &self.name,
            &self.query,
            &self.collation,
            &self.algorithm,
            &self.definer_user,
            &self.definer_host,
        ];
        texts.into_iter().chain(&self.columns).map(String::len).sum()
    }
}

/// Its form is the same at all versions.
impl Definition for SqlView {
    type Old = SqlView;

    fn from_old(old: SqlView) -> SqlView {
        old
    }

    fn to_old(&self) -> SqlView {
        self.clone()
    }
}
