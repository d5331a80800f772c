//! The decoders of everything that nodes send each other. The first byte selects one.
#![no_main]

use serde::{Serialize, de::DeserializeOwned};
use twofold_fuzz::{
    cluster::{client_link, drain, hello},
    encoded,
    fixture::{self, EPOCH, SCHEMAS},
    requests,
};
use twofold_proto::{
    catalog::unique::{Duplicate, EntryChange, named_row},
    failure::TransactionToken,
    ids::{TransactionId, Version},
    link::{FRAME_HEADER, FrameHeader, Hello, HelloReply, Messages},
    message::*,
    operation::{
        OperationKind, OperationRef,
        evaluate::{Action, CurrentRow, evaluate},
        range_lock::LockedRange,
        reply,
        result::ResultRef,
    },
    row::{
        RowRef, check_row, encode_row,
        index::encode_entry,
        key::{decode_key, distribution_hash, key_text},
    },
    time::ClusterTime,
    view::View,
    wire::{Malformed, Reader, Writer},
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| {
    if let [selector, bytes @ ..] = input && let Some(decode) = DECODERS.get(usize::from(*selector)) {
        _ = decode(bytes);
    }
});

type Decoder = fn(&[u8]) -> Result<(), Malformed>;

fn reader(bytes: &[u8]) -> Reader<'_> {
    Reader::new(bytes, "input")
}

/// A decoder that checks the round trip of a type with `parse` and `encode`.
macro_rules! fixed {
    ($type:ident) => {
        |bytes| {
            let value = $type::parse(&mut reader(bytes))?;
            assert_eq!($type::parse(&mut reader(&encoded(|out| value.encode(out)))).unwrap(), value);
            Ok(())
        }
    };
}

const DECODERS: &[Decoder] = &[
    frames,
    operation,
    row,
    result,
    |bytes| Hello::decode(bytes).map(drop),
    |bytes| HelloReply::decode(bytes).map(drop),
    |bytes| ScanReq::parse(bytes).map(drop),
    |bytes| RangeReq::parse(bytes).map(drop),
    |bytes| QueryReq::parse(bytes).map(drop),
    |bytes| QueryConf::parse(bytes).map(drop),
    |bytes| QueryRef::parse(bytes).map(drop),
    |bytes| DecideOrd::parse(bytes).map(drop),
    |bytes| operation_ref(bytes).map(drop),
    |bytes| reply::decode(bytes, 3).map(drop),
    |bytes| TransactionToken::decode(bytes).map(drop).map_err(|_| Malformed("token")),
    fixed!(TransactionReq),
    fixed!(TransactionConf),
    fixed!(IndependentWrite),
    fixed!(ExecuteReq),
    fixed!(ExecuteConf),
    fixed!(WriteSetHeader),
    fixed!(Participant),
    fixed!(Image),
    fixed!(CopyRow),
    fixed!(ScanConf),
    fixed!(RangeConf),
    fixed!(EntryChange),
    bincode::<View>,
    bincode::<TransactionId>,
    bincode::<TransactionRef>,
    bincode::<StatusReq>,
    bincode::<StatusConf>,
    bincode::<ExecuteRef>,
    bincode::<UndoOrd>,
    bincode::<WoundOrd>,
    bincode::<PrepareReq>,
    bincode::<PrepareConf>,
    bincode::<PrepareRef>,
    bincode::<DecideReq>,
    bincode::<DecideConf>,
    bincode::<OutcomeReq>,
    bincode::<OutcomeConf>,
    bincode::<ReplicaStateOrd>,
    bincode::<CopyBeginOrd>,
    bincode::<InspectReq>,
    bincode::<InspectConf>,
    bincode::<EpochOrd>,
    bincode::<EpochDoneRep>,
    bincode::<ReportOrd>,
    bincode::<GoneOrd>,
    bincode::<CatalogConf>,
    bincode::<StopOrd>,
];

fn bincode<T: Serialize + DeserializeOwned + PartialEq>(bytes: &[u8]) -> Result<(), Malformed> {
    let (value, _) = control_with_tail::<T>(bytes)?;
    assert!(control(&encoded(|out| put_control(out, &value))) == Ok(value));
    Ok(())
}

fn frames(mut bytes: &[u8]) -> Result<(), Malformed> {
    let mut link = client_link(0);
    while let Some(header) = FrameHeader::parse(bytes)?
        && let Some(frame) = bytes.split_off(..header.length)
    {
        link.receive(&header)?;
        for message in Messages::new(&frame[FRAME_HEADER..]) {
            link.send(Kind::from_number(message?.kind)? as u8, 0, |_| ());
        }
        link.processed(&header);
        link.seal(EPOCH, false);
        // A partial write, so that acknowledgements can refer to frames in any state.
        link.wrote(link.unwritten().map(<[u8]>::len).sum::<usize>().min(frame.len()));
    }
    Ok(())
}

/// Whatever an operation stores must be a valid row, and its result must decode.
fn operation(bytes: &[u8]) -> Result<(), Malformed> {
    let operation = OperationRef::parse(&mut reader(bytes))?;
    if operation.kind == OperationKind::LockRange {
        return LockedRange::of(&operation).map(drop);
    }
    let schema = SCHEMAS
        .iter()
        .find(|schema| (schema.id, schema.version) == (operation.table, operation.schema_version));
    let schema = schema.ok_or(Malformed("table"))?;
    let (key, body) = fixture::row(schema, 1);
    let row = RowRef::new(schema, 1, &key, &body)?;
    let current = CurrentRow { row, schema_version: 1, version: Version::default(), expiry: ClusterTime(0) };
    let (current, mut stored, mut answer) =
        ((key == operation.key).then_some(&current), Vec::new(), Vec::new());
    if let Ok(Action::Put { .. }) =
        evaluate(schema, &operation, current, ClusterTime(1), &mut stored, &mut answer)
    {
        check_row(schema, 1, operation.key, &stored).unwrap();
    }
    result(&answer).unwrap();
    Ok(())
}

/// A row that passes the check must be readable, and have only one encoding.
fn row(bytes: &[u8]) -> Result<(), Malformed> {
    let mut reader = reader(bytes);
    let (key, body) = (reader.block()?, reader.rest());
    for schema in &SCHEMAS[1..3] {
        _ = (decode_key(schema, key), key_text(schema, key), distribution_hash(schema, key));
        _ = Duplicate::new(schema, &schema.indexes[0], key);
        _ = RowRef::new(schema, 1, key, body).and_then(|row| row.values());
        let Ok(row) = check_row(schema, 1, key, body) else { continue };
        assert_eq!(encode_row(schema, &row.values().unwrap()).unwrap(), (key.to_vec(), body.to_vec()));
        schema.indexes.iter().for_each(|index| encode_entry(schema, index, &row, &mut Vec::new()).unwrap());
    }
    Ok(())
}

fn result(bytes: &[u8]) -> Result<(), Malformed> {
    let result = ResultRef::parse(&mut reader(bytes))?;
    _ = named_row(&result);
    result
        .before
        .iter()
        .chain(&result.after)
        .flat_map(|row| row.values())
        .try_for_each(|value| value.map(drop))
}

/// Every sample for every decoder that accepts it. Zeros and ones are valid for most of the simple messages.
fn seeds() -> Vec<Vec<u8>> {
    let mut samples = vec![vec![0; 80], vec![1; 80], hello(0).encode().split_off(size_of::<u32>())];
    let mut link = client_link(0);
    for (kind, body) in requests::all(&SCHEMAS[1]) {
        link.send(kind as u8, 0, |_| ());
        link.seal(EPOCH, true);
        samples.push(body);
    }
    samples.push(drain(&mut link));
    for schema in &SCHEMAS[1..3] {
        let (key, body) = fixture::row(schema, 1);
        samples.push([encoded(|out| out.put_block(&key)), body].concat());
        samples.extend(requests::operations(schema, 1).map(|operation| operation.to_bytes()));
    }
    let mut seeds = Vec::new();
    for (selector, decode) in (0u8..).zip(DECODERS) {
        let accepted = samples.iter().filter(|sample| decode(sample).is_ok());
        seeds.extend(accepted.chain(&samples[..1]).map(|sample| [&[selector], &sample[..]].concat()));
    }
    seeds
}
