//! RDB files, and the payloads of RESTORE.
#![no_main]

use twofold_redis::{
    rdb::{Error, Format, Payload, PayloadWriter, Piece, Record, Snapshot, serialize},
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
    for line in include_str!("../../../redis/types/src/rdb/payloads.txt").lines() {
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
    // A stream whose listpack has an entry with either size of trailer. Compression keeps it within the size of an input.
    for trailer in [&b"\x7F\xFF"[..], b"\0\xFF\xFF"] {
        seeds.push(boundary_stream(trailer));
    }
    seeds
}

/// The payload, without its checksum, of a stream whose only value has 16,378 bytes.
fn boundary_stream(trailer: &[u8]) -> Vec<u8> {
    let head = b"\x0B\0\x01\x01\0\x01\0\x01\0\x01\0\x01\0\x01\0\x01\x01\x01\x81f\x02\xF0\xFA\x3F\0\0x";
    let tail = [trailer, b"\x06\x01\xFF"].concat();
    let size = (4 + head.len() + 16377 + tail.len()) as u32;
    let literal = |bytes: &[u8]| [&[bytes.len() as u8 - 1], bytes].concat();
    // 62 matches of 264 bytes, and one of 9.
    let matches = [&b"\xE0\xFF\0".repeat(62)[..], b"\xE0\0\0"].concat();
    let compressed = [literal(&size.to_le_bytes()), literal(head), matches, literal(&tail)].concat();
    let sizes =
        [compressed.len() as u32, size].map(|size| [&[0x80][..], &size.to_be_bytes()].concat()).concat();
    let master = (1u128 << 64).to_be_bytes();
    [&b"\x0F\x01\x10"[..], &master, b"\xC3", &sizes, &compressed, b"\x01\x01\0\0\x09\0"].concat()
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
        let [first, others @ ..] = Format::ALL.map(|format| dumped_pieces(&mut value, format));
        assert!(others.iter().all(|pieces| *pieces == first), "the formats hold different values");
    }
}

/// The pieces that are read back from the value's payload in this format.
fn dumped_pieces(value: &mut Value<'_>, format: Format) -> Vec<String> {
    let mut pieces = Vec::new();
    if let Some(writer) = serialize(value, format).unwrap() {
        let visit = |piece: Piece<'_>| {
            pieces.push(format!("{piece:?}"));
            Ok::<_, Error>(())
        };
        assert_eq!(Payload::new(&writer.finish()).unwrap().read_pieces(usize::MAX, visit).unwrap(), None);
    }
    pieces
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

/// The items of a valid payload that has nothing else, and their plain encoding.
fn copy(payload: &Payload<'_>) -> Option<(Vec<String>, Vec<u8>)> {
    let (mut items, mut writer) = (Vec::new(), PayloadWriter::default());
    let mut has_only_items = true;
    let unsupported = payload.read_pieces(DECODED_BYTES_MAX, |piece: Piece<'_>| {
        match piece {
            Piece::String(_)
            | Piece::Element(_)
            | Piece::Member(_)
            | Piece::Scored(..)
            | Piece::Field(..)
                if has_only_items =>
            {
                items.push(format!("{piece:?}"));
                writer.push(piece);
            }
            _ => has_only_items = false,
        }
        Ok::<_, Error>(())
    });
    (unsupported.ok()?.is_none() && has_only_items && !items.is_empty()).then(|| (items, writer.finish()))
}
