use std::collections::BTreeMap;

use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
    sample::Index,
};

use super::*;
use pb::{condition::Kind as Test, operation::Kind, value::Kind as ValueKind};

fn name() -> impl Strategy<Value = String> {
    prop_oneof![9 => "[a-cé]{0,2}", 1 => Just("n".repeat(130))]
}

fn value() -> impl Strategy<Value = pb::Value> {
    let kind = prop_oneof![
        any::<bool>().prop_map(ValueKind::NullValue),
        any::<bool>().prop_map(ValueKind::BoolValue),
        (any::<i64>(), 0..64).prop_map(|(value, shift)| ValueKind::IntValue(value >> shift)),
        (any::<u64>(), 0..64).prop_map(|(value, shift)| ValueKind::UintValue(value >> shift)),
        prop_oneof![any::<f64>(), Just(f64::NAN)].prop_map(ValueKind::FloatValue),
        name().prop_map(ValueKind::TextValue),
        vec(any::<u8>(), 0..4).prop_map(|bytes| ValueKind::BytesValue(bytes.into())),
    ];
    option::weighted(0.9, kind).prop_map(|kind| pb::Value { kind })
}

fn map() -> impl Strategy<Value = BTreeMap<String, pb::Value>> {
    btree_map(name(), value(), 0..3)
}

fn columns() -> impl Strategy<Value = Option<pb::Columns>> {
    option::of(vec(name(), 0..3).prop_map(|names| pb::Columns { names }))
}

fn condition() -> impl Strategy<Value = pb::Condition> {
    let compare = (0..8, option::of(value())).prop_map(|(comparator, value)| {
        Test::Compare(pb::condition::Compare { column: "a".into(), comparator, value })
    });
    prop_oneof![compare, any::<bool>().prop_map(Test::Exists)]
        .prop_map(|kind| pb::Condition { kind: Some(kind) })
}

fn operation() -> impl Strategy<Value = pb::Operation> {
    let assignments = (map(), map(), map(), map()).prop_map(|(set, add, append, prepend)| pb::Assignments {
        set,
        add,
        append,
        prepend,
    });
    let lists =
        (vec(value(), 0..3), map(), option::of(assignments), vec(condition(), 0..3), columns(), columns());
    let scalars = (0..6, name(), -1..4, any::<bool>(), any::<Option<(bool, u64)>>());
    (lists, scalars).prop_map(|(lists, (kind, table, lock, version, expiry))| {
        let (key, row, assignments, conditions, return_old, return_new) = lists;
        macro_rules! expiry {
            ($message:ident) => {
                expiry.map(|(is_at, millis)| match is_at {
                    true => pb::$message::Expiry::ExpireAtMs(millis),
                    false => pb::$message::Expiry::ExpireInMs(millis),
                })
            };
        }
        let kind = match kind {
            0 => Some(Kind::Read(pb::Read { key, columns: return_old, lock, version, conditions })),
            1 => Some(Kind::Insert(pb::Insert { row, expiry: expiry!(insert), return_new })),
            2 => {
                let expiry = expiry!(update);
                Some(Kind::Update(pb::Update {
                    key,
                    assignments,
                    conditions,
                    expiry,
                    return_old,
                    return_new,
                    version,
                }))
            }
            3 => {
                let (expiry, if_exists) = (expiry!(write), assignments);
                Some(Kind::Write(pb::Write {
                    row,
                    if_exists,
                    conditions,
                    expiry,
                    return_old,
                    return_new,
                    version,
                }))
            }
            4 => Some(Kind::Delete(pb::Delete { key, conditions, return_old, version })),
            _ => None,
        };
        pb::Operation { table, kind }
    })
}

/// An encoded `ExecuteRequest`, and a `SessionRequest` with the same operations.
fn requests() -> impl Strategy<Value = [Vec<u8>; 2]> {
    (vec(operation(), 0..4), 0..3, option::of(any::<u32>()), name()).prop_map(
        |(operations, mode, deadline, savepoint)| {
            let options = deadline.map(|deadline_ms| pb::Options { deadline_ms, ..Default::default() });
            let execute =
                pb::ExecuteRequest { operations: operations.clone(), mode, options: options.clone() };
            let session = pb::SessionRequest {
                request: 300,
                options,
                operations,
                savepoint,
                end: mode,
                ..Default::default()
            };
            [execute.encode_to_vec(), session.encode_to_vec()]
        },
    )
}

fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::bytes::encode(number.into(), &content.to_vec(), &mut encoded);
    encoded
}

/// Whether an `ExecuteRequest` with this operation is decoded in place.
fn is_decoded(operation: &[u8]) -> bool {
    compare_with_prost(&field(1, operation))[0]
}

proptest! {
    #[test]
    fn requests_are_decoded_in_place_as_prost_decodes_them([execute, session] in requests()) {
        prop_assert!(compare_with_prost(&execute)[0]);
        prop_assert!(compare_with_prost(&session)[1]);
    }

    #[test]
    fn a_damaged_request_is_decoded_as_by_prost_or_not_at_all(
        requests in requests(),
        changes in vec(any::<(Index, u8)>(), 100),
    ) {
        for request in requests.iter().filter(|request| !request.is_empty()) {
            for (at, byte) in &changes {
                let (mut damaged, at) = (request.clone(), at.index(request.len()));
                compare_with_prost(&damaged[..at]);
                // Small bytes are keys and lengths.
                for byte in [*byte, byte % 0x48, request[at] ^ 8] {
                    damaged[at] = byte;
                    compare_with_prost(&damaged);
                }
            }
        }
    }

    #[test]
    fn merged_operations_are_decoded_as_by_prost_or_not_at_all(first in operation(), second in operation()) {
        is_decoded(&[first.encode_to_vec(), second.encode_to_vec()].concat());
        let mut arguments = Vec::new();
        for kind in first.kind.iter().chain(&second.kind) {
            let mut encoded = Vec::new();
            kind.encode(&mut encoded);
            arguments.extend(Input(&encoded[1..]).bytes().unwrap());
        }
        (2..=6).for_each(|kind| _ = is_decoded(&field(kind, &arguments)));
    }
}

#[test]
fn a_map_may_have_any_order_but_no_name_twice() {
    let entry =
        |name: &str, value: u8| field(1, &[field(2, &[4 << 3, value]), field(1, name.as_bytes())].concat());
    assert!(is_decoded(&field(3, &[entry("c", 1), entry("a", 2), entry("b", 3)].concat())));
    assert!(!is_decoded(&field(3, &[entry("a", 1), entry("b", 2), entry("a", 3)].concat())));
}

#[test]
fn unknown_fields_and_invalid_text_are_left_to_prost() {
    assert!(is_decoded(&field(1, b"t")));
    assert!(!is_decoded(&field(1, b"\xff")));
    assert!(!is_decoded(&field(7, b"")));
    assert!(!is_decoded(&field(2, &field(17, b""))));
    // The key of an operation, in two bytes.
    assert!(!compare_with_prost(&[0x8a, 0, 0])[0]);
}

#[test]
fn deep_nesting_in_a_condition_is_left_to_prost() {
    for depth in 90..110 {
        // Unknown groups nest with the fewest bytes.
        let groups = [vec![15 << 3 | 3; depth], vec![15 << 3 | 4; depth]].concat();
        assert_eq!(is_decoded(&field(2, &field(5, &groups))), groups.len() <= CONDITION_BYTES_MAX);
    }
}
