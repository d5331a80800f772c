//! The requests of gRPC's `Execute` and `Session`, whose operations are decoded without prost.
#![no_main]

use twofold_apinode_server::grpc::compare_with_prost;

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| {
    compare_with_prost(input);
});

/// A field of less than 128 bytes.
fn field(number: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    [&[number << 3 | 2, content.len() as u8][..], &content].concat()
}

fn varint(number: u8, value: u8) -> Vec<u8> {
    vec![number << 3, value]
}

fn seeds() -> Vec<Vec<u8>> {
    let float = [&[5 << 3 | 1][..], &1.5f64.to_le_bytes()].concat();
    let values = [
        varint(1, 1),
        varint(2, 1),
        varint(3, 5),
        varint(4, 9),
        float,
        field(6, &["é".as_bytes()]),
        field(7, &[b"\0"]),
    ];
    let mut seeds = Vec::new();
    for value in &values {
        let entry = |number, name: &[u8]| field(number, &[&field(1, &[name]), &field(2, &[value])]);
        let (key, row) = (field(1, &[value]), [entry(1, b"b"), entry(1, b"a")].concat());
        let assignments = field(2, &[&entry(1, b"a"), &entry(2, b"b")]);
        let columns = |number| field(number, &[&field(1, &[b"a"])]);
        let compare = field(1, &[&field(1, &[b"a"]), &varint(2, 3), &field(3, &[value])]);
        let condition = |number| field(number, &[&field(7, &[&field(1, &[&compare])])]);
        let kinds = [
            field(2, &[&key, &columns(2), &varint(3, 2), &varint(4, 1), &condition(5)]),
            field(3, &[&row, &varint(3, 50), &columns(4)]),
            field(
                4,
                &[&key, &assignments, &condition(3), &varint(4, 9), &columns(6), &columns(7), &varint(8, 1)],
            ),
            field(5, &[&row, &assignments, &varint(5, 9)]),
            field(6, &[&key, &condition(2), &columns(3), &varint(4, 1)]),
        ];
        for kind in &kinds {
            let operation = |number| field(number, &[&field(1, &[b"t"]), kind]);
            let execute = [operation(1), varint(2, 1), field(3, &[&varint(3, 100)])].concat();
            let session = [varint(1, 1), operation(6), field(7, &[b"s"]), varint(9, 1)].concat();
            assert!(
                compare_with_prost(&execute)[0] && compare_with_prost(&session)[1],
                "{kind:?} is not decoded"
            );
            seeds.extend([execute, session]);
        }
    }
    seeds
}
