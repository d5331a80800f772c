use std::sync::Arc;

use proptest::prelude::*;

use crate::{
    catalog::{
        disk_table::Storage,
        eviction::EVICT_LRU,
        schema::{Column, ColumnType, Index, Schema, Table},
        *,
    },
    row::{collation::Collation, dropped_columns::DroppedColumn},
    search::{Method, centroids::Centroids, vector::Metric},
};

fn declared(text: &str) -> Column {
    Column { declared: text.into(), ..Column::new("c", ColumnType::Text { max_chars: 9 }) }
}

proptest! {
    #[test]
    fn definitions_survive_any_text(text in "[a%=,'\\x0003D25]{0,12}", flags in any::<[bool; 6]>()) {
        let [auto_increment, default_now, update_now, is_hidden, is_spread, is_stored] = flags;
        let column = ColumnDef {
            declared_type: DeclaredType::Enum(vec!["\0a=b\0".into(), " default now".into(), text.clone()]),
            collation: Collation::AsCs,
            auto_increment,
            default_now,
            update_now,
            is_hidden,
            is_spread,
            default_expression: Some(text.clone()),
            generated: Some(Generated { expression: text.clone(), is_stored }),
            is_invisible: is_spread,
            srid: is_hidden.then_some(4326),
            ..ColumnDef::from_stored(&declared("\0unknown=kept\0"))
        };
        let index = IndexDef {
            method: IndexMethod::Hash,
            parts: vec![PartOptions { prefix: Some(3), descending: is_stored }],
            is_invisible: is_hidden,
            comment: text.clone(),
            ..Index::new(&*text, vec![0]).into()
        };
        let purge = Purge {
            condition: text.clone(),
            check: is_stored.then(|| text.clone().into_bytes()),
            skips_foreign_keys: is_spread,
            former_partitioning: Some(text.clone()),
        };
        let table = TableDef {
            indexes: vec![index],
            dropped_columns: vec![DroppedColumn { ordinal: 1, width: is_stored.then_some(4), since: 1, until: 2 }],
            storage: Storage::Disk,
            comment: TableComment::new(&*text),
            default_collation: Some(DefaultCollation::Named("latin1_bin".into())),
            partitioning: Some(text.clone()),
            coverage: Some(Coverage::Checked(text.clone().into_bytes())),
            expiry: Some(text.clone()),
            purge: Some(purge),
            pending_index: Some(text),
            durability: is_stored.then_some(crate::Durability::Memory),
            ..TableDef::new("t", vec![column], vec![0])
        };
        let stored = table.to_stored();
        prop_assert!(stored.columns[0].declared.contains("\0unknown=kept\0"));
        prop_assert_eq!(TableDef::from_stored(&stored), table);
    }
}

#[test]
fn definitions_have_their_released_encodings() {
    let column = ColumnDef {
        declared_type: DeclaredType::Integer { bytes: 4, unsigned: false, zerofill: None },
        auto_increment: true,
        is_spread: true,
        is_hidden: true,
        ..ColumnDef::new("id", ColumnType::I32)
    };
    let parts = vec![PartOptions { prefix: None, descending: true }];
    let table = TableDef {
        storage: Storage::Disk,
        comment: TableComment::new(EVICT_LRU),
        default_collation: Some(DefaultCollation::Binary),
        indexes: vec![IndexDef { parts, ..Index::new("k=", vec![0]).into() }],
        ..TableDef::new("redis.db3", vec![column], vec![0])
    };
    let schema = Schema::of(&table).unwrap();
    assert_eq!(schema.comment, "\0twofold=DISK\0twofold=EVICT_LRU\0collate=binary");
    assert_eq!(schema.columns[0].declared, "int auto_increment\0hidden=\0\0key k%3D=,desc,,\0\0spread=\0");
    assert!(schema.is_on_disk() && schema.is_cache() && schema.is_spread());
    assert_eq!(schema.def().purpose, Purpose::RedisKeys);
    let names = ["redis.db3_pages", "mysql.replication_links", "mysql.user", "d.#sql-000000000000000a-1"];
    let expected = [
        Purpose::RedisPages,
        Purpose::ClusterLocal,
        Purpose::User,
        Purpose::Hidden { owner: 10, is_logged: true },
    ];
    assert_eq!(names.map(Purpose::of), expected);
}

#[test]
fn types_are_written_as_they_are_read() {
    let texts = "tinyint(1);tinyint unsigned;mediumint;int(5) unsigned zerofill;bigint;bit(3);decimal(9,2) unsigned;float;\
                 double(7,3) unsigned zerofill;char(0);varchar(9);tinytext;text;binary(2);varbinary(3);mediumblob;longblob;\
                 enum('a','it''s');set('');json;year;time;date;datetime(3);timestamp(6);vector(4);point;geomcollection";
    for text in texts.split(';') {
        let of = ColumnDef::from_stored(&declared(text)).declared_type;
        assert!(of.is_sql(), "{text}");
        assert_eq!(of.to_string(), text);
    }
}

#[test]
fn what_other_programs_have_written_is_stored_again() {
    let columns = [
        "int(11) auto_increment\0key gone=3,,,\0\0key i=,,GLOBAL,first\0",
        "uuid\0srid=none\0\0strength=2\0",
        "enum() default now\0key j=,desc,RTREE INVISIBLE,\0",
    ];
    let table = Table {
        indexes: vec![Index::new("i", vec![0, 1]), Index::new("j", vec![2]), Index::new("beyond", vec![7])],
        comment: "\0collate=\0centroids5 1\0x\0collate=\0later 3\0a b\0twofold=DISK\0text".into(),
        ..Table::new("t", columns.map(declared).into(), vec![0])
    };
    let def = TableDef::from_stored(&table);
    assert!(
        def.columns[0].declared_type.is_sql() && def.indexes[0].is_global() && def.indexes[1].is_invisible
    );
    assert_eq!(def.to_stored(), table);
}

#[test]
fn the_prefixes_of_a_primary_key_are_told_from_an_index_of_the_same_name() {
    let key = IndexDef {
        parts: vec![PartOptions { prefix: Some(3), descending: false }],
        ..Index::new("", vec![1]).into()
    };
    let id = ColumnDef { is_hidden: true, ..ColumnDef::new("id", ColumnType::U64) };
    let mut table = TableDef::new("t", vec![id, ColumnDef::from_stored(&declared("text"))], vec![0]);
    table.indexes.push(IndexDef::key_prefixes(key));
    let stored = table.to_stored();
    assert_eq!(stored.columns[1].declared, "text\0key PRIMARY=3,,,\0\0key PRIMARY prefixes=3,,,\0");
    assert_eq!((TableDef::from_stored(&stored), table.declared_key()), (table.clone(), &[1][..]));
    table.indexes[0].role = IndexRole::Declared;
    assert!(TableDef::from_stored(&table.to_stored()).declared_key().is_empty());
}

#[test]
fn centroids_are_decoded_for_their_index() {
    let column = ColumnDef::new("v", ColumnType::Binary { max_bytes: 8 });
    let mut table =
        TableDef::new("t", vec![ColumnDef { declared_type: DeclaredType::Vector(2), ..column }], vec![0]);
    let mut centroids = Centroids::new(2, Metric::Cosine);
    centroids.push(&[1.0, 2.0]);
    let index = IndexDef::from(Index::new("v", vec![0]));
    table.indexes.push(index.replacing(Method::Vector { metric: Metric::Cosine, generation: 7 }));
    table.centroids.insert(7, Arc::new(centroids));
    let mut stored = table.to_stored();
    let decoded = TableDef::from_stored(&stored);
    assert_eq!((&decoded.centroids, decoded.indexes[0].role), (&table.centroids, IndexRole::Replacement));
    assert_eq!(decoded.check(), Ok(()));
    stored.comment.pop();
    stored.comment.push(' ');
    assert!(stored.check().unwrap_err().0.contains("invalid centroids"));
}
