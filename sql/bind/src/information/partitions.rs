//! The view `PARTITIONS`.

use std::iter;

use twofold_expr::value::Datum;
use twofold_proto::catalog::schema::Schema;
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::logical_partitions::LogicalPartitions;

use crate::table_text::placement;

/// One row for each logical partition of a table, or else one for the table.
pub(super) fn rows(name: &TableName, schema: &Schema) -> Vec<Vec<Datum>> {
    let row = |described: [Datum; 9], comment: &str| {
        let node_group = if described[0].is_null() { "" } else { "default" };
        let names = ["def", &name.database, &name.table].map(Datum::from).into_iter();
        names
            .chain(described)
            .chain(iter::repeat_n(Datum::Null, 10))
            .chain([comment.into(), node_group.into(), Datum::Null])
            .collect()
    };
    let text = schema.partitioning.as_deref();
    let Some(all) = text.and_then(|text| LogicalPartitions::parse(text).ok()) else {
        let mut described: [Datum; 9] = Default::default();
        if let Some((method, columns)) = placement(schema.table()) {
            (described[4], described[6]) = (method.into(), Datum::Text(columns));
        }
        return vec![row(described, "")];
    };
    let mut rows = Vec::new();
    for (partition, position) in all.partitions.iter().zip(1..) {
        let mut described: [Datum; 9] = Default::default();
        (described[0], described[2]) = (partition.name.as_str().into(), Datum::UInt(position));
        (described[4], described[6]) = (all.method().into(), Datum::Text(all.keys.join(",")));
        if !all.is_hashed() {
            described[8] = Datum::Text(partition.description());
        }
        let Some(sub) = &all.subpartitions else {
            rows.push(row(described, &partition.comment));
            continue;
        };
        (described[5], described[7]) = (sub.method().into(), Datum::Text(sub.keys.join(",")));
        for number in 0..sub.partitions.len() as u64 {
            (described[1], described[3]) =
                (Datum::Text(format!("{}sp{number}", partition.name)), Datum::UInt(number + 1));
            rows.push(row(described.clone(), &partition.comment));
        }
    }
    rows
}
