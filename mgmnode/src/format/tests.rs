//! Recorded encodings of every stored type and variant. Never edit a recording: add a file for each new version.

use std::fmt::Debug;

use minicbor::{Decode, Encode};
use twofold_proto::{
    catalog::{
        Column, DeclaredType, Index, Table, TableComment,
        schema::{ColumnType, IndexState},
    },
    config::{Address, ApiNodeConfig, ClusterConfig, DataNodeConfig, ManagementNodeConfig, MemcachedPrefix},
    error::{Error, ErrorCode},
    ids::{Epoch, Incarnation, IndexId, NodeId, TableId, ViewNumber},
    message::{Catalog, CatalogChange, FailedBuild},
    row::{collation::Collation, value::Value},
    view::{Cut, Leases, Member, MemberState, PastView, View},
};

use super::*;

const V3: &str = include_str!("../../testdata/format-3.hex");
const V4: &str = include_str!("../../testdata/format-4.hex");

// Neighbouring fields have different values, so that swapping two changes the encoding.

fn config() -> ClusterConfig {
    let address = |port| Address { host: "host".into(), port };
    ClusterConfig {
        name: "recorded".into(),
        replicas: 3,
        partitions: 3840,
        data_memory: 5 << 30,
        redo_bytes: 1 << 30,
        flush_ms: 101,
        heartbeat_ms: 52,
        lease_ms: 253,
        failure_ms: 504,
        epoch_ms: 25,
        lock_wait_timeout_ms: 5006,
        idle_transaction_ms: 70_007,
        version: 8,
        management_nodes: vec![ManagementNodeConfig {
            id: NodeId(1),
            address: address(1186),
            web_port: 8186,
        }],
        data_nodes: (11..14)
            .map(|id| DataNodeConfig { id: NodeId(id), address: address(2200 + id), workers: 2 })
            .collect(),
        api_nodes: vec![ApiNodeConfig {
            id: NodeId(21),
            host: "api".into(),
            grpc_port: 50051,
            memcached_port: 11211,
            sql_port: 3306,
            metrics_port: 9186,
            redis_port: None,
            http_port: None,
            threads: 4,
        }],
        memcached: vec![MemcachedPrefix {
            prefix: "p:".into(),
            table: "t".into(),
            key: "k".into(),
            values: vec!["v".into()],
            flags: Some("f".into()),
        }],
        // The recordings predate these fields, so they must decode to the defaults.
        transaction_memory: 512 << 20,
        snapshot_memory: 256 << 20,
        change_retention: 1 << 30,
        roster: Default::default(),
        certificates: Default::default(),
        snapshot_repeatable_read: false,
        durability: twofold_proto::Durability::Disk,
    }
}

fn view() -> View {
    let member = |(node, state)| Member {
        node: NodeId(node),
        incarnation: Incarnation(u64::MAX),
        state,
        workers: 2,
        restored: (node == 11).then_some(Incarnation(7)),
    };
    let members =
        (11..).zip([MemberState::Up, MemberState::Ready, MemberState::Syncing]).map(member).collect();
    let former = Member { incarnation: Incarnation(5), ..member((12, MemberState::Up)) };
    View {
        number: ViewNumber(9),
        restart: 3,
        members,
        history: vec![PastView { number: ViewNumber(8), restart: 2, members: vec![former], topology: None }],
        cuts: vec![Cut { restart: 3, epoch: Epoch(1000) }],
        rebuilt_from: ViewNumber(4),
        topology: None,
        leases: Leases { held_ms: 250, feared_ms: 251 },
    }
}

fn table() -> Table {
    use {Collation as C, ColumnType as T, IndexState as S};
    let integers = [T::Bool, T::I8, T::I16, T::I32, T::I64, T::U8, T::U16, T::U32, T::U64];
    let others = [T::F32, T::F64, T::Date, T::DateTime, T::Timestamp];
    let strings = [T::Text { max_chars: 300 }, T::Binary { max_bytes: 70_000 }];
    let collations =
        [C::Binary, C::ContractingAiCi, C::GeneralCi, C::PaddedBinary, C::Mb3Binary, C::Mb3GeneralCi];
    let values = [
        Value::Null,
        Value::Bool(true),
        Value::Int(i64::MIN),
        Value::UInt(300),
        Value::Float(-0.1),
        Value::Text("ä😀".into()),
        Value::Binary(vec![0, 255].into()),
    ];
    let columns =
        integers.into_iter().chain(others).chain(strings).enumerate().map(|(i, column_type)| Column {
            collation: collations[i % collations.len()],
            nullable: i % 2 == 0,
            default: values.get(i).cloned(),
            initial: values.get(i + 1).cloned(),
            since: 2,
            declared_type: DeclaredType::named("d"),
            comment: "c".into(),
            ..Column::new(format!("c{i}"), column_type)
        });
    let states = [S::Announced, S::DeleteOnly, S::Building { since: 6 }, S::Public, S::Withdrawn, S::Leaving];
    let indexes = (40..).zip(states).map(|(id, state)| Index {
        id: IndexId(id),
        state,
        entries: (id == 40).then_some(TableId(50)),
        ..Index::new("i", vec![3, 2])
    });
    Table {
        id: TableId(30),
        version: 2,
        distribution_key: vec![1],
        copies: Some(TableId(31)),
        indexes: indexes.collect(),
        comment: TableComment::new("table"),
        ..Table::new("db.t", columns.collect(), vec![0, 1])
    }
}

fn rebuild() -> Command {
    let numbers = [1001..=1020, 2001..=2005, 3001..=3005, 4001..=4002, 5001..=5009, 9001..=9001];
    let errors =
        numbers.into_iter().flatten().map(|number| Error::new(ErrorCode::from_number(number).unwrap(), "e"));
    let failed_builds =
        errors.map(|error| FailedBuild { table: TableId(30), index: "i".into(), error }).collect();
    let catalog =
        Catalog { version: 7, tables: vec![table()], next_table: 60, failed_builds, ..Catalog::default() };
    Command::Rebuild { predecessor: ViewNumber(0), view: view(), catalog }
}

fn set() -> Command {
    Command::Set { key: "flush_ms".into(), value: "7".into(), version: 9 }
}

fn proposals() -> Vec<Proposal> {
    let changes = [
        CatalogChange::CreateTable(table()),
        CatalogChange::DropTable("t".into()),
        CatalogChange::CreateIndex { table: "t".into(), index: table().indexes.remove(0) },
        CatalogChange::DropIndex { table: "t".into(), index: "i".into() },
        CatalogChange::EndBuild {
            index: IndexId(40),
            view: ViewNumber(9),
            failure: Some(Error::new(ErrorCode::TableFull, "full")),
        },
        CatalogChange::AddColumns { table: "t".into(), columns: table().columns.split_off(14) },
        CatalogChange::Advance { view: ViewNumber(9), catalog: 7 },
    ];
    let origin = Origin { node: NodeId(1), incarnation: Incarnation(2), number: 3 };
    let commands = [
        Command::Config(Box::new(config())),
        set(),
        Command::Unset { key: "flush_ms".into(), value: "100".into(), version: 10 },
        Command::View { predecessor: ViewNumber(8), view: view() },
        Command::Restart { predecessor: ViewNumber(8), view: view(), at_ms: 77 },
        rebuild(),
    ];
    let commands = commands.into_iter().chain(changes.map(|change| Command::Catalog { origin, change }));
    let proposal = |command| Proposal { command, at_ms: 1 << 40, events: vec![Event::warning("w")] };
    commands.map(Some).chain([None]).map(proposal).collect()
}

fn register() -> Register {
    let mut register = Register::default();
    for command in [Command::Config(Box::new(config())), set(), rebuild()] {
        let applied = register.apply(command);
        assert!(applied.is_done(), "{applied:?}");
    }
    register.note(5, Event::news("n"));
    register
}

/// One value per paragraph: the snapshot, then the proposals.
fn recorded(file: &str) -> Vec<Vec<u8>> {
    let bytes =
        |text: &str| text.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
    file.split("\n\n").map(bytes).collect()
}

fn assert_decodes<T: Versioned + PartialEq + Debug>(bytes: &[u8], expected: T) {
    assert_eq!(format::decode(bytes), Ok(expected));
    assert!(format::decode::<T>(&[bytes, &[0]].concat()).is_err(), "trailing byte");
    assert!(format::decode::<T>(&bytes[..bytes.len() - 1]).is_err(), "truncated");
}

#[test]
fn recordings_of_every_version_decode() {
    for (version, file) in [(ClusterVersion::FIRST, V3), (ClusterVersion(4), V4)] {
        let recorded = recorded(file);
        assert_eq!(recorded.len(), 1 + proposals().len());
        assert_decodes(&recorded[0], register());
        assert_eq!(Register::decode(&recorded[0]).unwrap().applied_version(), version);
        for (bytes, proposal) in recorded[1..].iter().zip(proposals()) {
            assert_decodes(bytes, proposal);
        }
    }
}

#[test]
fn version_3_is_written_exactly_as_release_0_1_0_wrote_it() {
    let mut written = vec![format::encode(ClusterVersion::FIRST, &register())];
    written.extend(proposals().iter().map(|proposal| {
        twofold_proto::format::encode(twofold_proto::format::ClusterVersion::FIRST, proposal)
    }));
    assert_eq!(written, recorded(V3));
}

#[test]
fn schema_changes_keep_their_bytes_up_to_version_24() {
    let all = proposals().into_iter().zip(recorded(V4).split_off(1));
    for (proposal, old) in all.filter(|(it, _)| matches!(it.command, Some(Command::Catalog { .. }))) {
        assert_eq!(format::encode(ClusterVersion::V24, &proposal)[3..], old[3..]);
        assert_decodes(&format::encode(ClusterVersion::V25, &proposal), proposal);
    }
}

#[test]
fn version_4_can_gain_fields() {
    #[derive(Encode, Decode, PartialEq, Debug)]
    struct LaterEvent {
        #[n(0)]
        warning: bool,
        #[n(1)]
        text: String,
        #[cbor(n(2), default)]
        nodes: Vec<NodeId>,
    }
    twofold_proto::v3_structs! { LaterEvent { warning, text } later { nodes }; }

    let later = LaterEvent { warning: true, text: "w".into(), nodes: Vec::new() };
    for version in [ClusterVersion::FIRST, ClusterVersion(4)] {
        assert_eq!(format::decode(&format::encode(version, &Event::warning("w"))).as_ref(), Ok(&later));
        assert_eq!(format::decode(&format::encode(version, &later)), Ok(Event::warning("w")));
    }
}

#[test]
fn an_unknown_command_is_an_error_in_every_version() {
    // The offset of the command's variant number.
    for (version, offset) in [(ClusterVersion::FIRST, 1), (ClusterVersion(4), 5)] {
        let mut bytes = format::encode(version, &proposals()[1]);
        assert_eq!(std::mem::replace(&mut bytes[offset], 23), 1);
        assert!(matches!(check::<Proposal>(&bytes, ClusterVersion::NEWEST), Err(FormatError::Malformed(_))));
    }
}
