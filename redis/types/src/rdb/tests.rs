use super::{
    packed::{Packed, Packing},
    *,
};
use crate::{resp::Output, value::Value};

/// The expected content and the bytes of DUMP replies that were recorded from real servers.
fn recorded() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    include_str!("payloads.txt").lines().map(|line| {
        let (content, hex) = line.split_once('|').unwrap().1.split_once('|').unwrap();
        (
            content,
            (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect(),
        )
    })
}

fn sealed(bytes: &[u8]) -> Vec<u8> {
    [bytes, &CRC.checksum(bytes).to_le_bytes()].concat()
}

/// A snapshot whose only key has this value.
fn snapshot_of(payload: &[u8]) -> Vec<u8> {
    let (body, footer) = payload.split_at(payload.len() - 10);
    let header = if footer[0] == 80 { b"VALKEY080" } else { b"REDIS0014" };
    sealed(
        &[header, &b"\xFE\x03\xFC\x07\0\0\0\0\0\0\0"[..], &body[..1], b"\x01k", &body[1..], b"\xFF"].concat(),
    )
}

fn content_of(bytes: &[u8]) -> Result<String, Error> {
    let (mut snapshot, mut items) = (Snapshot::open(bytes)?, Vec::new());
    let Some(Record::Key(key)) = snapshot.record()? else { panic!("no key") };
    assert_eq!((key.database, &key.name[..], key.expiry), (3, &b"k"[..], Some(7)));
    let mut kind = None;
    let unsupported = snapshot.pieces(&key, |piece| {
        match piece {
            Piece::String(bytes) | Piece::Element(bytes) | Piece::Member(bytes) => {
                items.push(bytes.escape_ascii().to_string());
            }
            Piece::Scored(member, score) => items.push(format!("{}={score}", member.escape_ascii())),
            Piece::Field(field, value) => {
                items.push(format!("{}={}", field.escape_ascii(), value.escape_ascii()));
            }
            Piece::ExpiringField(..) => kind = Some("expiring hash fields"),
            Piece::Entry(..) | Piece::Stream(_) | Piece::Group(_) => kind = Some("streams"),
        }
        Ok::<_, Error>(())
    })?;
    assert!(snapshot.record()?.is_none());
    Ok(kind.or(unsupported).map_or(items.join(" "), String::from))
}

#[test]
fn recorded_values_are_decoded_or_skipped_to_their_end() {
    for (content, payload) in recorded() {
        assert!(Payload::new(&payload).is_some());
        assert_eq!(content_of(&snapshot_of(&payload)).unwrap(), content);
    }
    let module = b"\x07\x81moduleid\x02\x05\x03four\x04eight...\x05\x02ab\x00\x09\0checksum";
    assert_eq!(content_of(&snapshot_of(module)).unwrap(), "module types");
}

#[test]
fn truncation_and_a_wrong_checksum_are_detected() {
    for (_, payload) in recorded() {
        let mut bytes = snapshot_of(&payload);
        assert!((0..bytes.len()).all(|length| content_of(&bytes[..length]).is_err()));
        *bytes.last_mut().unwrap() ^= 1;
        assert!(matches!(content_of(&bytes), Err(Error::Damaged("wrong checksum"))));
    }
}

#[test]
fn a_refused_payload_leaves_the_old_value() {
    for (_, payload) in recorded() {
        for (at, byte) in (0..payload.len() - 8)
            .flat_map(|at| [0, 1, 0x7F, 0x80, 0x81, 0xC3, 0xF0, 0xFF].map(|byte| (at, byte)))
        {
            let (mut damaged, mut value) = (payload[..payload.len() - 8].to_vec(), Value::empty(1));
            damaged[at] = byte;
            value.set_string(b"old").unwrap();
            match restore(
                &mut value,
                &[b"restore", b"k", b"0", &sealed(&damaged), b"replace"],
                &mut Output::default(),
            ) {
                Ok(()) => assert!(value.key_type().is_some()),
                Err(_) => assert_eq!(*value.string().unwrap().read(0..9).unwrap(), *b"old"),
            }
        }
    }
}

#[test]
fn decompression_is_limited_before_it_begins() {
    let payload = sealed(b"\0\xC3\x02\x80\x10\0\0\0\0a\x09\0");
    let result = Payload::new(&payload).unwrap().read_pieces(1 << 20, |_| Ok(()));
    assert!(matches!(result, Err(Error::TooLarge(0x1000_0000))));
}

fn written(format: Format, pieces: &[Piece<'_>]) -> PayloadWriter {
    let mut writer = PayloadWriter::new(format);
    pieces.iter().for_each(|piece| writer.push(*piece));
    writer
}

#[test]
fn each_format_has_the_trailer_of_its_servers() {
    let (short, padded) = (&b"x\x7F\xFF\x06\x01\xFF"[..], &b"x\0\xFF\xFF\x06\x01\xFF"[..]);
    for (format, trailer, version) in [
        (Format::Auto, short, 14),
        (Format::Redis7, padded, 10),
        (Format::Redis8_8, short, 14),
        (Format::Valkey9_0, padded, 80),
        (Format::Valkey9_1, short, 80),
    ] {
        let payload = |format, length| {
            written(format, &[Piece::Entry(Id::new(1, 1), &[b"f", &vec![b'x'; length]])]).finish()
        };
        let bytes = payload(format, 16378);
        assert!(bytes.windows(trailer.len()).any(|window| window == trailer), "{format:?}");
        assert_eq!(bytes[bytes.len() - 10], version);
        for length in [121, 122, 123, 16377, 16379] {
            assert_eq!(payload(format, length), payload(Format::Redis7, length));
        }
    }
}

#[test]
fn expiring_fields_have_the_encoding_of_their_format() {
    let pieces = [Piece::ExpiringField(b"f", b"v", 7), Piece::Field(b"n", b"w")];
    let redis = sealed(b"\x18\x07\0\0\0\0\0\0\0\x02\x01\x01f\x01v\0\x01n\x01w\x0C\0");
    let valkey =
        sealed(b"\x16\x02\x01f\x01v\x07\0\0\0\0\0\0\0\x01n\x01w\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x50\0");
    let payloads = Format::ALL.map(|format| written(format, &pieces).finish());
    assert_eq!(payloads, [&redis[..], &redis, &redis, &valkey, &valkey]);
}

#[test]
fn a_file_warns_of_the_first_key_of_each_kind_that_some_servers_cannot_load() {
    let long = [b'x'; 16378];
    let (string, hash, stream) = (
        Piece::String(&long),
        Piece::ExpiringField(b"f", b"v", 7),
        Piece::Entry(Id::new(1, 1), &[&long, b"v"]),
    );
    for (format, header) in
        Format::ALL.into_iter().skip(1).zip(["REDIS0010", "REDIS0014", "VALKEY080", "VALKEY080"])
    {
        let mut file = Vec::new();
        let mut writer = SnapshotWriter::new(format, &mut file);
        let warnings = [string, hash, hash, stream, stream]
            .map(|piece| writer.key((0, b"k"), Some(9), written(format, &[piece]), &mut file));
        writer.finish(&mut file);
        assert!(file.starts_with(header.as_bytes()));
        assert_eq!(warnings.each_ref().map(Option::is_some), [false, true, false, true, false]);
        let (mut snapshot, mut stored) = (Snapshot::open(&file[..]).unwrap(), Vec::new());
        while let Some(record) = snapshot.record().unwrap() {
            match record {
                Record::Key(key) => {
                    assert_eq!(
                        (key.expiry, snapshot.pieces(&key, |_| Ok::<_, Error>(())).unwrap()),
                        (Some(9), None)
                    )
                }
                Record::Property(_, text) => stored.push(String::from_utf8(text).unwrap()),
                Record::Function(_) => panic!("a function"),
            }
        }
        assert_eq!(stored, warnings.into_iter().flatten().collect::<Vec<_>>());
    }
}

#[test]
fn a_listpack_entry_of_16383_bytes_has_either_trailer() {
    for trailer in [&b"\x7F\xFF"[..], b"\0\xFF\xFF"] {
        let rest = [&b"\x02\0\xF0\xFA\x3F\0\0"[..], &[b'x'; 16378], trailer, b"\x05\x01\xFF"].concat();
        let bytes = [&(rest.len() as u32 + 4).to_le_bytes(), &rest[..]].concat();
        let mut entries = Packed::new(Packing::Listpack, &bytes).unwrap();
        assert_eq!((entries.entry().unwrap().len(), &*entries.entry().unwrap()), (16378, &b"5"[..]));
        assert!(entries.is_finished());
    }
}
