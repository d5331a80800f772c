//! Trains vector indexes. New centroids need a new index, which is built beside the old one and then takes its name.

use std::sync::Arc;

use twofold_cluster_client::query::{Query, QuerySource};
use twofold_expr::{
    error::SqlError,
    expression::tree::Expr,
    program::{
        Reply,
        tree::{Output, Program},
    },
    types::SqlType,
};
use twofold_proto::{
    catalog::{Index, IndexRole, schema::Schema},
    ids::IndexId,
    search::{
        Method, SearchIndex,
        centroids::{Centroids, Point},
    },
};

use super::kmeans::{Training, shape};
use crate::{Runner, ddl::SchemaChange};

/// The vector indexes of a table that queries know.
pub(super) fn vector_indexes(schema: &Schema) -> impl Iterator<Item = &SearchIndex> {
    let is_public = |index: &Index| index.is_public() && index.role != IndexRole::Replacement;
    let all = schema.search_indexes().iter().filter(|index| index.centroids().is_some());
    all.filter(move |index| schema.index(index.id).is_some_and(is_public))
}

impl Runner {
    /// Returns the number of rows of a table, and passes on the vectors of a sample of about this size.
    async fn sample_vectors(
        &mut self,
        schema: &Arc<Schema>,
        (column, rows): (u16, usize),
        mut visit: impl FnMut(&[u8]),
    ) -> Result<u64, SqlError> {
        let sql_type = SqlType::of(schema.column(column));
        let (columns, output, mut program) =
            (vec![(column, sql_type)], Output::Rows(vec![Expr::Column(0, sql_type)]), vec![]);
        Program { columns, filter: vec![], key_filters: vec![], joins: vec![], output, strict: false }
            .encode(&mut program);
        let source = QuerySource::Sample { rows: rows as u32 };
        let (mut replies, mut total) =
            (self.handle().query(Query { schema: schema.clone(), source, program, limit: 0 }), 0);
        while let Some(reply) = replies.next(0).await? {
            let reply = Reply::decode(&reply)?;
            total += reply.examined;
            reply.rows.values().iter().filter_map(|value| value.as_bytes()).for_each(&mut visit);
            self.breathe().await?;
        }
        Ok(total)
    }

    /// Whether a table has grown so much that one of its vector indexes should have twice as many lists.
    pub(super) async fn has_outgrown_centroids(&mut self, schema: &Arc<Schema>) -> Result<bool, SqlError> {
        for index in vector_indexes(schema) {
            let rows = self.sample_vectors(schema, (index.columns[0], 0), |_| {}).await?;
            let dimensions = schema.column(index.columns[0]).vector_dimensions().unwrap_or(1);
            // Many equal vectors can have fewer lists than were wanted, so the generation records the number that was.
            if let Method::Vector { generation, .. } = index.method
                && shape(rows, dimensions).0 >= 2 * (generation as u16).max(1) as usize
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives all vector indexes of a table new centroids, if it has enough rows.
    pub(crate) async fn train_vector_indexes(&mut self, table: &str) -> Result<(), SqlError> {
        let ids: Vec<IndexId> =
            vector_indexes(self.handle().tables().table(table)?).map(|index| index.id).collect();
        for id in ids {
            self.train(table, id).await?;
        }
        Ok(())
    }

    async fn train(&mut self, table: &str, id: IndexId) -> Result<(), SqlError> {
        let schema = self.handle().tables().table(table)?.clone();
        let Some((index, Method::Vector { metric, generation })) =
            schema.search_index(id).map(|it| (it, it.method))
        else {
            return Ok(());
        };
        let column = index.columns[0];
        let dimensions = schema.column(column).vector_dimensions().unwrap_or(1);
        let (lists, sample) = shape(self.sample_vectors(&schema, (column, 0), |_| {}).await?, dimensions);
        if lists == 1 {
            return Ok(());
        }
        // Rows come in the order of their hashes, which is random enough.
        let mut points = Vec::new();
        self.sample_vectors(&schema, (column, sample), |vector| points.extend(Point::new(vector, metric)))
            .await?;
        let mut training = Training::new(points, lists, dimensions, metric);
        let centroids = loop {
            match training.step() {
                Some(centroids) => break centroids.clone(),
                None => self.handle().yield_now().await,
            }
            self.presence.check()?;
        };
        drop(training);
        // The upper half differs from that of every other index of the table.
        let serial = |index: &SearchIndex| {
            if let Method::Vector { generation, .. } = index.method { generation >> 16 } else { 0 }
        };
        let unused = (1..)
            .find(|number| schema.search_indexes().iter().all(|index| serial(index) != *number))
            .unwrap_or(0);
        self.replace_index(
            table,
            id,
            (Method::Vector { metric, generation: unused << 16 | lists as u32 }, centroids),
            generation,
        )
        .await
    }

    /// If this stops halfway, the old index stays in use, and the next attempt removes the other one.
    async fn replace_index(
        &mut self,
        table: &str,
        id: IndexId,
        (method, centroids): (Method, Centroids),
        old_generation: u32,
    ) -> Result<(), SqlError> {
        let old = self.handle().tables().table(table)?.clone();
        let (Some(index), Method::Vector { generation, .. }) = (old.index(id), method) else {
            return Ok(());
        };
        let (mut new, replacement) = (old.table().clone(), index.replacing(method));
        let name = replacement.name.clone();
        if let Some(abandoned) = new.index_named(&name)
            && let Some(Method::Vector { generation, .. }) = new.indexes.remove(abandoned).search_method()
        {
            new.centroids.remove(&generation);
        }
        new.indexes.push(replacement);
        new.centroids.insert(generation, Arc::new(centroids));
        SchemaChange::new(self).alter_in_place(&old, new, None).await?;

        let old = self.handle().tables().table(table)?.clone();
        let mut new = old.table().clone();
        let Some(replaced) = new.indexes.iter().position(|index| index.id == id) else { return Ok(()) };
        let replaced = new.indexes.remove(replaced);
        let Some(built) = new.index_named(&name) else { return Ok(()) };
        new.indexes[built].rename(replaced.name);
        new.centroids.remove(&old_generation);
        SchemaChange::new(self).alter_in_place(&old, new, None).await
    }
}
