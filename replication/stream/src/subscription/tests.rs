use twofold_proto::{
    catalog::{
        Column, Index, Table, TableComment,
        hidden::hidden_name,
        schema::{ColumnType, IndexState},
    },
    ids::TableId,
};

use super::*;

fn table(id: u32, name: &str) -> Table {
    Table { id: TableId(id), ..Table::new(name, vec![Column::new("id", ColumnType::I32)], vec![0]) }
}

/// Table 9 is table 1 after a TRUNCATE.
fn steps(old: &[Table], new: &[Table]) -> String {
    let catalog = Catalog { first_ids: [(TableId(9), TableId(1))].into(), ..Catalog::default() };
    let entry = |table: &Table| (table.id, Arc::new(StreamTable::new(&catalog, table).unwrap()));
    let steps = schema::table_changes(&old.iter().map(entry).collect(), &new.iter().map(entry).collect());
    let steps: Vec<_> = steps.iter().map(|(action, name, _)| format!("{action:?} {name}")).collect();
    steps.join(", ").replace('"', "")
}

#[test]
fn no_step_takes_a_name_that_is_in_use() {
    let old = [table(1, "a"), table(2, "b")];
    assert_eq!(steps(&old, &[table(1, "b")]), "Dropped b, Renamed(a) b");
    assert_eq!(
        steps(&old, &[table(1, "b"), table(2, "c"), table(3, "a")]),
        "Renamed(b) c, Renamed(a) b, Created a"
    );
    assert_eq!(
        steps(&old, &[table(1, "b"), table(2, "a")]),
        "Renamed(a) b#swap-1, Renamed(b) a, Renamed(b#swap-1) b"
    );
}

#[test]
fn a_truncation_that_coincides_with_an_alteration_is_a_replacement() {
    let old = [table(1, "a")];
    assert_eq!(steps(&old, &[table(9, "a")]), "Truncated a");
    assert_eq!(steps(&old, &[Table { comment: TableComment::new("new"), ..table(9, "a") }]), "Replaced a");
    assert_eq!(steps(&old, &[table(2, "a")]), "Replaced a");
}

#[test]
fn an_index_appears_when_it_is_complete() {
    let with =
        |state| [Table { indexes: vec![Index { state, ..Index::unique("u", vec![0]) }], ..table(1, "a") }];
    assert_eq!(steps(&[table(1, "a")], &with(IndexState::Announced)), "");
    assert_eq!(steps(&with(IndexState::Building { since: 1 }), &with(IndexState::Public)), "Altered a");
    assert_eq!(steps(&with(IndexState::Leaving), &[table(1, "a")]), "");
}

#[test]
fn no_filter_chooses_internal_tables() {
    let hidden = format!("shop.{}", hidden_name(1, 2));
    let names = ["t", "shop.t", "mysql.user", "mysql.token_key", &hidden];
    let chosen = |filter: Filter| names.into_iter().filter(|name| filter.has_table(name)).collect::<Vec<_>>();
    assert_eq!(chosen(Filter::default()), ["t", "shop.t"]);
    assert_eq!(
        chosen(Filter::default().database("mysql").table("twofold.t").table(&hidden)),
        ["t", "mysql.user"]
    );
}

#[test]
fn a_token_is_read_with_or_without_a_signature_but_not_in_part() {
    let token =
        ResumeToken { position: Position { cluster: 7, epoch: Epoch::new(1, 5), catalog: 3 }, tables: 0xabc };
    let text = token.to_string();
    assert_eq!([text.parse(), format!("{text}.a-b").parse()], [Ok(token), Ok(token)]);
    assert!((0..text.len()).all(|length| text[..length].parse::<ResumeToken>().is_err()));
}
