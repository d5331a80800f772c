//! Versioned metadata. The first byte selects the type. Catalog changes are also applied to a metadata store.
#![no_main]

use twofold_fuzz::fixture::{self, CATALOG, NODES};
use twofold_mgmnode::register::{Command, Origin, Proposal, Register};
use twofold_proto::{
    catalog::{
        CatalogReceiver, Column, Definitions, Index, Table, Update,
        schema::{ColumnType, Schema},
    },
    config::ClusterConfig,
    format::{ClusterVersion, Versioned, decode, encode},
    ids::{Incarnation, ViewNumber},
    message::{Catalog, CatalogChange, CatalogReq, RegisterConf},
};
use twofold_storage::disk::catalog_log::Base;

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

const VERSIONS: [ClusterVersion; 2] = [ClusterVersion::FIRST, ClusterVersion::NEWEST];
const CONFIG: &str = "[[data]]\nid = 11\nhost = 'a'\n[[data]]\nid = 12\nhost = 'a'\n";

thread_local! {
    static REGISTER: Register = {
        let mut register = Register::default();
        commands().into_iter().for_each(|command| assert!(register.apply(command).is_done()));
        register
    };
}

fn run(input: &[u8]) {
    match input {
        [0, bytes @ ..] => {
            let tables = round_trip::<Catalog>(bytes).unwrap_or_default().tables;
            tables.into_iter().for_each(|table| _ = Schema::new(table));
        }
        [1, bytes @ ..] => _ = round_trip::<ClusterConfig>(bytes),
        [2, bytes @ ..] => _ = round_trip::<RegisterConf>(bytes),
        [3, bytes @ ..] => _ = round_trip::<Proposal>(bytes),
        [4, bytes @ ..] => {
            let Some(request) = round_trip::<CatalogReq>(bytes) else { return };
            let mut register = REGISTER.with(Register::clone);
            register.apply(change(2, request.change));
            for table in register.catalog().stored() {
                Schema::new(table.into_owned()).expect("workers rely on a valid catalog");
            }
        }
        [5, bytes @ ..] => {
            let Ok(register) = Register::decode(bytes) else { return };
            let encoded = register.encode();
            assert_eq!(Register::decode(&encoded).unwrap().encode(), encoded);
        }
        [6, bytes @ ..] => {
            let (mut receiver, base) = (CatalogReceiver::default(), Definitions::from(&**CATALOG));
            receiver.receive(&encode(ClusterVersion::NEWEST, &base), &base).unwrap();
            let Ok(Some(catalog)) = receiver.receive(bytes, &base) else { return };
            for table in catalog.affected_tables(&base).into_iter().filter_map(|id| catalog.table_by_id(id)) {
                assert!(catalog.table(&table.name).is_some());
                _ = catalog.schema(table);
            }
        }
        [7, bytes @ ..] => _ = Base::of(b"seed").replay(bytes, &mut Definitions::from(&**CATALOG)),
        _ => {}
    }
}

/// Compares encodings instead of values, because a value can contain NaN.
fn round_trip<T: Versioned>(bytes: &[u8]) -> Option<T> {
    let value: T = decode(bytes).ok()?;
    let newest = encode(ClusterVersion::NEWEST, &value);
    let original = encode(twofold_proto::format::version_of(bytes), &value);
    for encoded in [&newest, &original] {
        assert_eq!(encode(ClusterVersion::NEWEST, &decode::<T>(encoded).unwrap()), newest);
    }
    Some(value)
}

fn change(number: u64, change: CatalogChange) -> Command {
    Command::Catalog { origin: Origin { node: NODES[0], incarnation: Incarnation(1), number }, change }
}

fn commands() -> [Command; 3] {
    [
        Command::Config(Box::new(twofold_mgmnode::config::read("seed", CONFIG).unwrap())),
        Command::View { predecessor: ViewNumber(0), view: fixture::view() },
        change(1, CatalogChange::CreateTable(Table { name: "t".into(), ..CATALOG.tables[1].clone() })),
    ]
}

fn seeds() -> Vec<Vec<u8>> {
    fn both<T: Versioned>(selector: u8, value: &T) -> [Vec<u8>; 2] {
        VERSIONS.map(|version| [vec![selector], encode(version, value)].concat())
    }
    let conf = RegisterConf {
        view: fixture::view(),
        catalog: Catalog::default(),
        took_part: true,
        config: fixture::config(2),
    };
    let mut seeds = vec![
        both(0, &**CATALOG),
        both(1, &conf.config),
        both(2, &conf),
        REGISTER.with(|register| both(5, register)),
    ];
    seeds.extend(
        commands().map(|command| both(3, &Proposal { command: Some(command), at_ms: 1, events: Vec::new() })),
    );
    let changes = CATALOG.tables.iter().cloned().map(CatalogChange::CreateTable).chain([
        CatalogChange::DropTable("t".into()),
        CatalogChange::CreateIndex { table: "t".into(), index: Index::unique("u", vec![1, 2]) },
        CatalogChange::DropIndex { table: "t".into(), index: "i5".into() },
        CatalogChange::AddColumns {
            table: "t".into(),
            columns: vec![Column::new("c", ColumnType::I8).nullable()],
        },
        CatalogChange::Advance { view: conf.view.number, catalog: 1 },
    ]);
    seeds.extend(changes.map(|change| both(4, &CatalogReq { request: 1, change })));
    let (base, mut changed) = (Definitions::from(&**CATALOG), Definitions::from(&**CATALOG));
    changed.edit(CATALOG.tables[0].id, |entry| entry.table.name = "renamed".into());
    let update = Update::between(&base, &changed);
    seeds.push([
        [vec![6, 0xff, 15, 0], update.to_bytes()].concat(),
        [vec![7], Base::of(b"seed").record(&update)].concat(),
    ]);
    seeds.concat()
}
