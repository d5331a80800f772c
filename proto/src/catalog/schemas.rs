//! The [`Schema`] of a table, which also depends on its neighbors and on the state of replication.

use std::{collections::BTreeSet, sync::Arc};

use super::{CatalogTable, Definitions, Purpose};
use crate::{
    catalog::{
        Table,
        constraint::{ForeignKey, Relation, TableConstraints},
        replication::Role,
        schema::{InvalidTable, Schema},
    },
    ids::TableId,
    row::value::Value,
};

impl Definitions {
    /// The empty, hidden table whose second column has [`Definitions::token_key`] as its default.
    pub const TOKEN_KEY_TABLE: &str = "mysql.token_key";

    /// The key that signs transaction tokens and requests to API nodes, once one of them has created it.
    pub fn token_key(&self) -> Option<&[u8]> {
        match &self.table(Definitions::TOKEN_KEY_TABLE)?.columns.get(1)?.default {
            Some(Value::Binary(key)) => Some(key),
            _ => None,
        }
    }

    /// The tables whose schemas or triggers can differ between the two catalogs, including those that only one has.
    pub fn affected_tables(&self, other: &Definitions) -> BTreeSet<TableId> {
        let changed = self.changed_tables(other);
        let mut affected: BTreeSet<TableId> = changed.iter().copied().collect();
        if self.replication != other.replication
            || self.sql_settings().is_read_only != other.sql_settings().is_read_only
            || self.sql_settings().has_mysql_rules() != other.sql_settings().has_mysql_rules()
            || self.globals.time_zone() != other.globals.time_zone()
            || self.link_targets() != other.link_targets()
            || self.way_backs() != other.way_backs()
        {
            affected.extend(self.tables.keys().copied());
        }
        let versions = changed.iter().flat_map(|&id| [self.table_by_id(id), other.table_by_id(id)]).flatten();
        for table in versions {
            let parents = table.parent_names().filter_map(|name| self.table(name));
            affected.extend(parents.chain(self.children_of(&table.name)).map(|neighbor| neighbor.id));
        }
        let closed = self.closed.keys().chain(other.closed.keys());
        for id in closed.filter(|id| self.closed.get(id) != other.closed.get(id)) {
            let shadows = [self, other].into_iter().filter_map(|catalog| *catalog.closed.get(id)?);
            affected.extend(shadows.chain([*id]));
        }
        if self.programs != other.programs {
            let names = self.programs.triggers.keys().chain(other.programs.triggers.keys());
            let names = names.filter(|name| self.triggers(name) != other.triggers(name));
            affected.extend(names.filter_map(|name| self.table(name)).map(|table| table.id));
        }
        affected
    }

    /// The schema of one of its tables.
    ///
    /// # Errors
    /// Those of [`Table::check`].
    pub fn schema(&self, table: &CatalogTable) -> Result<Schema, InvalidTable> {
        let activations = self.triggers(&table.name).iter().flat_map(|trigger| &trigger.activation);
        Ok(Schema::new(table.table.clone())?
            .with_triggers(activations.map(|activation| activation.event).collect())
            .with_constraints(self.resolved_constraints(table))
            .with_role(self.role(table))
            .with_frozen(self.is_frozen(table))
            .with_link_target(
                table.purpose == Purpose::User
                    && self.is_link_target(crate::catalog::constraint::split_name(&table.name).0),
            )
            .with_way_back(self.way_backs().of_table(&table.name).is_some())
            .with_normal_json(self.sql_settings().has_mysql_rules())
            .with_time_zone(self.globals.time_zone())
            .with_parts(table.parts)
            .with_closed(self.closed.contains_key(&table.id)))
    }

    /// The internal tables of a table: those of its indexes, its copies, its large values and its stamps.
    pub fn internal_tables(&self, table: &CatalogTable) -> Vec<Table> {
        super::stored::internal_tables(table, table.parts, &self.replication)
    }

    /// The schemas of a table and of its internal tables.
    ///
    /// # Errors
    /// Those of [`Table::check`].
    pub fn stored_schemas(&self, table: &CatalogTable) -> Result<Vec<Schema>, InvalidTable> {
        // Like the table, its copies must have no row without a dropped column until all data nodes can read one.
        let is_closed = self.closed.get(&table.id) == Some(&None);
        let internal = self.internal_tables(table).into_iter().map(|internal| {
            let (id, schema) = (Some(internal.id), Schema::new(internal)?);
            Ok(match table.entry_table_ids().any(|entries| entries == schema.id) {
                true => schema.with_purpose(Purpose::IndexEntries),
                false if table.copies == id => schema.of_copies().with_closed(is_closed),
                false => schema,
            })
        });
        std::iter::once(self.schema(table)).chain(internal).collect()
    }

    /// Whether the table with this ID, which may be an internal one, accepts requests of this schema version.
    pub fn has_version(&self, id: TableId, version: u32) -> bool {
        self.owner_of(id).is_some_and(|owner| {
            let has_columns = owner.id == id || owner.copies == Some(id);
            if has_columns {
                (owner.oldest_version()..=owner.version).contains(&version)
            } else {
                version <= 1
            }
        })
    }

    /// Whether a table is the rebuilt copy of one that is closed.
    pub fn is_closing_shadow(&self, table: TableId) -> bool {
        self.closed.values().any(|shadow| *shadow == Some(table))
    }

    /// Whether a table has generated columns, triggers, or partitions that some rows lack. Data nodes cannot apply all of those.
    pub fn has_sql_rules(&self, table: TableId) -> bool {
        self.table_by_id(table).is_some_and(|table| {
            table.has_generated_columns()
                || table.may_lack_partition()
                || !self.triggers(&table.name).is_empty()
        })
    }

    /// Whether only replication may change a table.
    pub fn is_read_only(&self, table: &CatalogTable) -> bool {
        self.replication.is_read_only(table.purpose)
    }

    fn role(&self, table: &CatalogTable) -> Role {
        self.replication.role(table.id, self.is_read_only(table) || self.is_frozen(table))
    }

    /// The constraints of a table and the foreign keys that reference it; `None` if there are none.
    pub fn resolved_constraints(&self, table: &CatalogTable) -> Option<Arc<TableConstraints>> {
        let relation = |child: &CatalogTable, key: &ForeignKey| {
            Relation::resolve(key, child, self.table(&key.parent).map(|parent| &parent.table)).map(Arc::new)
        };
        let mut to_parents: Vec<_> =
            table.constraints.foreign_keys.iter().filter_map(|key| relation(table, key)).collect();
        let mut from_children = Vec::new();
        for child in self.children_of(&table.name) {
            let keys = child.constraints.foreign_keys.iter().filter(|key| key.parent == table.name);
            from_children
                .extend(keys.filter_map(|key| relation(child, key)).filter(|it| it.parent.is_some()));
        }
        // InnoDB reports the first violated constraint in the order of their names.
        to_parents.sort_by(|a, b| a.key.name.cmp(&b.key.name));
        from_children.sort_by(|a, b| a.key.name.cmp(&b.key.name));
        (!table.constraints.is_empty() || !from_children.is_empty()).then(|| {
            Arc::new(TableConstraints { declared: table.constraints.clone(), to_parents, from_children })
        })
    }
}
