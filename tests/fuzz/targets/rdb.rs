//! RDB files, and the payloads of RESTORE.
#![no_main]

use twofold_redis::{
    rdb::{Error, Item, Payload, PayloadWriter, Piece, Record, Snapshot},
    resp::{Output, Protocol},
    spec::Command,
    value::Value,
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

const DECODED_BYTES_MAX: usize = 16 << 20;
const CHECKSUM_BYTES: usize = 8;

/// Each payload that was recorded from a real server, without its checksum, and a file with that value.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for line in include_str!("../../../redis/src/rdb/payloads.txt").lines() {
        let hex = line.rsplit('|').next().unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let payload: Vec<u8> = (0..hex.len() - 2 * CHECKSUM_BYTES).step_by(2).map(byte).collect();
        let (body, version) = payload.split_at(payload.len() - 2);
        let header: &[u8] = if version[0] == 80 { b"VALKEY080" } else { b"REDIS0014" };
        let prologue = b"\xFA\x01a\x01b\xFE\x03\xFB\x01\x01\xFC\x07\0\0\0\0\0\0\0";
        // A checksum of zero is not verified.
        seeds.push(
            [header, prologue, &body[..1], b"\x01k", &body[1..], b"\xFF", &[0; CHECKSUM_BYTES]].concat(),
        );
        seeds.push(payload);
    }
    seeds
}

/// CRC-64/Jones.
fn checksum(bytes: &[u8]) -> u64 {
    let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * 0x95ac_9329_ac4b_c9b5);
    bytes.iter().fold(0, |crc, &byte| (0..8).fold(crc ^ u64::from(byte), shift))
}

fn run(input: &[u8]) {
    _ = read_file(input);
    let sealed = [input, &checksum(input).to_le_bytes()].concat();
    let Some(payload) = Payload::new(&sealed) else {
        return assert!(input.len() < 2, "the checksum differs");
    };
    if let Some((items, written)) = copy(&payload) {
        assert_eq!(copy(&Payload::new(&written).unwrap()).unwrap().0, items, "a value does not round-trip");
    }
    _ = payload.read_pieces(DECODED_BYTES_MAX, |piece: Piece<'_>| {
        _ = piece.check_size();
        Ok::<_, Error>(())
    });
    let (mut value, mut out) = (Value::empty(1), Output::new(Protocol::Resp2));
    let mut call = |words: &[&[u8]]| value.run(&Command::new(words.into()).unwrap(), &mut out);
    if call(&[b"restore", b"k", b"0", &sealed]).is_ok() {
        call(&[b"dump", b"k"]).unwrap();
        _ = call(&[b"xinfo", b"stream", b"k", b"full"]);
        _ = call(&[b"xautoclaim", b"k", b"g", b"c", b"0", b"0"]);
    }
}

fn read_file(input: &[u8]) -> Result<(), Error> {
    let mut snapshot = Snapshot::open(input)?;
    while let Some(record) = snapshot.record()? {
        if let Record::Key(key) = record {
            snapshot.pieces(&key, |_| Ok::<_, Error>(()))?;
        }
        assert!(snapshot.position() <= input.len() as u64);
    }
    Ok(())
}

/// The items of a valid payload that has any, and their plain encoding.
fn copy(payload: &Payload<'_>) -> Option<(Vec<String>, Vec<u8>)> {
    let (mut items, mut writer) = (Vec::new(), PayloadWriter::default());
    let unsupported = payload.read(DECODED_BYTES_MAX, |item: Item<'_>| {
        items.push(format!("{item:?}"));
        writer.push(item);
        Ok::<_, Error>(())
    });
    (unsupported.ok()?.is_none() && !items.is_empty()).then(|| (items, writer.finish()))
}
