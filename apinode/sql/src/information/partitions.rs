//! The view `PARTITIONS`.

use std::iter;

use twofold_proto::schema::Schema;

use crate::{bind::TableName, parse::logical_partitions::LogicalPartitions, value::Datum};

/// One row for each logical partition of a table, or else one for the table.
pub(super) fn rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let row = |described: [Datum; 9], comment: &str| {
        let names = ["def", &name.database, &name.table].map(Datum::from).into_iter();
        names
            .chain(described)
            .chain(iter::repeat_n(Datum::Null, 10))
            .chain([comment.into(), "".into(), Datum::Null])
            .collect()
    };
    let text = schema.attributes().options.partitioning.as_deref();
    let Some(all) = text.and_then(|text| LogicalPartitions::parse(text).ok()) else {
        return vec![row(Default::default(), "")];
    };
    let partitions = all.partitions.iter().zip(1..).map(|(partition, position)| {
        let mut described: [Datum; 9] = Default::default();
        (described[0], described[2]) = (partition.name.as_str().into(), Datum::UInt(position));
        (described[4], described[6]) = (Datum::Text(all.method()), Datum::Text(all.keys.join(",")));
        described[8] = Datum::Text(partition.description());
        row(described, &partition.comment)
    });
    partitions.collect()
}
