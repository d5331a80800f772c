use std::sync::Arc;

use minicbor::{Decoder, Encoder, data::Type};
use proptest::prelude::*;

use super::{column::OldColumn, table::OldTable};
use crate::{
    catalog::{
        disk_table::Storage,
        eviction::EVICT_LRU,
        schema::{ColumnType, Schema},
        stored_program::{Period, ProgramKind, Schedule, StoredProgram},
        *,
    },
    format::{
        ClusterVersion,
        definition::{Definition, Field},
    },
    message::CatalogChange,
    row::{collation::Collation, dropped_columns::DroppedColumn},
    search::{Method, centroids::Centroids, vector::Metric},
};

fn declared(text: &str) -> OldColumn {
    OldColumn { declared: text.into(), ..Column::new("c", ColumnType::Text { max_chars: 9 }).to_old() }
}

/// The bytes of a definition at a cluster version, after checking that they decode to it.
fn stored<T: Field + PartialEq + std::fmt::Debug>(version: ClusterVersion, definition: &T) -> Vec<u8> {
    let mut out = Encoder::new(Vec::new());
    definition.put(version, &mut out).unwrap();
    assert_eq!(&T::take(&mut Decoder::new(out.writer())).unwrap(), definition);
    out.into_writer()
}

fn is_map(bytes: &[u8]) -> bool {
    Decoder::new(bytes).datatype().unwrap() == Type::Map
}

proptest! {
    #[test]
    fn definitions_survive_any_text(text in "[a%=,'\\x0003D25]{0,12}", flags in any::<[bool; 6]>()) {
        let [auto_increment, default_now, update_now, is_hidden, is_spread, is_stored] = flags;
        let column = Column {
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
            ..Column::from_old(declared("\0unknown=kept\0"))
        };
        let index = Index {
            method: IndexMethod::Hash,
            parts: vec![PartOptions { prefix: Some(3), descending: is_stored }],
            is_invisible: is_hidden,
            comment: text.clone(),
            ..Index::new(&*text, vec![0])
        };
        let purge = Purge {
            condition: text.clone(),
            check: is_stored.then(|| text.clone().into_bytes()),
            skips_foreign_keys: is_spread,
            former_partitioning: Some(text.clone()),
        };
        let table = Table {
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
            ..Table::new("t", vec![column], vec![0])
        };
        prop_assert!(table.to_old().columns[0].declared.contains("\0unknown=kept\0"));
        prop_assert!(is_map(&stored(ClusterVersion::V25, &table)));
        // The old form would lose the durability, which the metadata store must see in order to refuse it.
        prop_assert_eq!(is_map(&stored(ClusterVersion::V24, &table)), is_stored);
    }
}

#[test]
fn definitions_have_their_released_encodings() {
    let column = Column {
        declared_type: DeclaredType::Integer { bytes: 4, unsigned: false, zerofill: None },
        auto_increment: true,
        is_spread: true,
        is_hidden: true,
        ..Column::new("id", ColumnType::I32)
    };
    let parts = vec![PartOptions { prefix: None, descending: true }];
    let table = Table {
        storage: Storage::Disk,
        comment: TableComment::new(EVICT_LRU),
        default_collation: Some(DefaultCollation::Binary),
        indexes: vec![Index { parts, ..Index::new("k=", vec![0]) }],
        ..Table::new("redis.db3", vec![column], vec![0])
    };
    let (old, schema) = (table.to_old(), Schema::new(table).unwrap());
    assert_eq!(old.comment, "\0twofold=DISK\0twofold=EVICT_LRU\0collate=binary");
    assert_eq!(old.columns[0].declared, "int auto_increment\0hidden=\0\0key k%3D=,desc,,\0\0spread=\0");
    assert!(schema.is_on_disk() && schema.is_cache() && schema.is_spread());
    assert_eq!(schema.purpose, Purpose::RedisKeys);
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
        let of = Column::from_old(declared(text)).declared_type;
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
    let indexes = [Index::new("i", vec![0, 1]), Index::new("j", vec![2]), Index::new("beyond", vec![7])];
    let table = OldTable {
        columns: columns.map(declared).into(),
        indexes: indexes.iter().map(Index::to_old).collect(),
        comment: "\0collate=\0centroids5 1\0x\0collate=\0later 3\0a b\0twofold=DISK\0text".into(),
        ..Table::new("t", Vec::new(), vec![0]).to_old()
    };
    let def = Table::from_old(table.clone());
    assert!(
        def.columns[0].declared_type.is_sql() && def.indexes[0].is_global() && def.indexes[1].is_invisible
    );
    assert_eq!(def.to_old(), table);
    stored(ClusterVersion::V25, &def);

    let mut indexed = def;
    indexed.push_index(Index::new("gone", vec![0]));
    assert_eq!(indexed.indexes[3].part(0).prefix, Some(3));
}

#[test]
fn the_prefixes_of_a_primary_key_are_told_from_an_index_of_the_same_name() {
    let key =
        Index { parts: vec![PartOptions { prefix: Some(3), descending: false }], ..Index::new("", vec![1]) };
    let id = Column { is_hidden: true, ..Column::new("id", ColumnType::U64) };
    let mut table = Table::new("t", vec![id, Column::from_old(declared("text"))], vec![0]);
    table.indexes.push(Index::key_prefixes(key));
    stored(ClusterVersion::V25, &table);
    let stored = table.to_old();
    assert_eq!(stored.columns[1].declared, "text\0key PRIMARY=3,,,\0\0key PRIMARY prefixes=3,,,\0");
    assert_eq!((Table::from_old(stored), table.declared_key()), (table.clone(), &[1][..]));
    table.indexes[0].role = IndexRole::Declared;
    assert!(table.as_stored_at_version_24().declared_key().is_empty());
}

#[test]
fn centroids_are_decoded_for_their_index() {
    let column = Column::new("v", ColumnType::Binary { max_bytes: 8 });
    let mut table =
        Table::new("t", vec![Column { declared_type: DeclaredType::Vector(2), ..column }], vec![0]);
    let mut centroids = Centroids::new(2, Metric::Cosine);
    centroids.push(&[1.0, 2.0]);
    let index = Index::new("v", vec![0]);
    table.indexes.push(index.replacing(Method::Vector { metric: Metric::Cosine, generation: 7 }));
    table.centroids.insert(7, Arc::new(centroids));
    stored(ClusterVersion::V25, &table);
    let mut stored = table.to_old();
    let decoded = Table::from_old(stored.clone());
    assert_eq!((&decoded.centroids, decoded.indexes[0].role), (&table.centroids, IndexRole::Replacement));
    assert_eq!(decoded.check(), Ok(()));
    stored.comment.pop();
    stored.comment.push(' ');
    assert!(Table::from_old(stored).check().unwrap_err().0.contains("invalid centroids"));
}

#[test]
fn an_event_is_a_procedure_only_at_version_24() {
    let period = Period { declared: ("1:30".into(), "HOUR_MINUTE".into()), count: 90, unit: "minute".into() };
    let schedule =
        Schedule { time_zone: "UTC".into(), starts: 5, period: Some(period), ..Schedule::default() };
    let event = StoredProgram {
        kind: ProgramKind::Event,
        name: "Tidy".into(),
        schedule: Some(schedule),
        ..StoredProgram::default()
    };
    let old = event.to_old();
    assert_eq!((old.kind, &*old.name), (ProgramKind::Procedure, "Tidy "));
    assert_eq!(old.data_access, "UTC\tfalse\tfalse\t5\t\t1:30\tHOUR_MINUTE\t90\tminute");
    assert_eq!((old.key(), old.bytes()), (event.key().to_old(), event.bytes()));
    for (version, fields) in [(ClusterVersion::V24, 19), (ClusterVersion::V25, 20)] {
        assert_eq!(Decoder::new(&stored(version, &event)).array().unwrap(), Some(fields));
        stored(version, &event.key());
    }
}

#[test]
fn an_index_keeps_its_options_outside_a_table() {
    let plain = Index::unique("i", vec![1]);
    assert!(!is_map(&stored(ClusterVersion::V24, &plain)));
    let index = Index { is_invisible: true, ..plain };
    stored(ClusterVersion::V24, &index);
    let change = CatalogChange::CreateIndex { table: "t".into(), index };
    assert!(
        ClusterVersion::V24.objection(&change).is_some() && ClusterVersion::V25.objection(&change).is_none()
    );
}
