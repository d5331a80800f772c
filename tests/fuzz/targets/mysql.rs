//! MySQL packets. The first two bytes select the size of socket reads and the number of placeholders. The rest is
//! read both as a byte stream and as payloads, one per chunk.
#![no_main]

use twofold_expr::{charset::Charset, error::SqlError, expression::datum_type};
use twofold_fuzz::{SEPARATOR, chunks};
use twofold_sql_bind::session::PACKET_MAX;
use twofold_sql_wire::{
    capability,
    command::{Command, Parameters},
    compression::Algorithm,
    handshake::{Login, asks_for_tls},
    packet::Packets,
    password::{NONCE, StoredPassword},
    result::{ResultColumn, put_binary_row, put_error, put_text_row},
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

fn run(input: &[u8]) {
    let [read_bytes, placeholders, stream @ ..] = input else { return };
    for algorithm in [None, Some(Algorithm::Zlib), Some(Algorithm::Zstd(1))] {
        assert_eq!(
            payloads(stream, usize::from(*read_bytes) + 1, algorithm),
            payloads(stream, usize::MAX, algorithm)
        );
    }

    let (mut parameters, mut output) =
        (Parameters::new(usize::from(*placeholders)), Packets::new(PACKET_MAX));
    let mut charset = Charset::default();
    for payload in chunks(stream) {
        asks_for_tls(payload);
        if let Ok(login) = Login::parse(payload) {
            charset = authenticate(&login);
        }
        if let Err(error) = command(payload, &mut charset, &mut parameters, &mut output) {
            put_error(&mut output, &error);
        }
    }
}

/// The payloads up to the first error.
fn payloads(stream: &[u8], read_bytes: usize, algorithm: Option<Algorithm>) -> Vec<Vec<u8>> {
    let (mut packets, mut payloads) = (Packets::new(PACKET_MAX), Vec::new());
    algorithm.into_iter().for_each(|algorithm| packets.compress(algorithm));
    for read in stream.chunks(read_bytes) {
        packets.input().extend_from_slice(read);
        loop {
            while let Some(taken) = packets.take().transpose() {
                let Ok(payload) = taken else { return payloads };
                payloads.push(payload);
            }
            match packets.decompress() {
                Ok(true) => {}
                Ok(false) => break,
                Err(_) => return payloads,
            }
        }
    }
    payloads
}

fn authenticate(login: &Login) -> Charset {
    if let Some(method) = login.method {
        assert!(!StoredPassword::new(b"secret").accepts(method, &[b'n'; NONCE], &login.answer));
    }
    Charset::from_id(login.collation.into()).unwrap_or_default()
}

fn command(
    payload: &[u8],
    charset: &mut Charset,
    parameters: &mut Parameters,
    output: &mut Packets,
) -> Result<(), SqlError> {
    match Command::parse(payload)? {
        Command::ChangeUser(rest) => {
            *charset = authenticate(&Login::parse_change(capability::OFFERED, rest)?)
        }
        Command::SendLongData { parameter, data, .. } => parameters.append(parameter, data, 1024)?,
        Command::ResetStatement(_) => parameters.reset(),
        Command::Execute { values, .. } | Command::OpenCursor { values, .. } => {
            // Echoes the values, as `SELECT ?` does.
            let row = parameters.read_in(values, *charset)?;
            let columns: Vec<_> =
                row.iter().map(|value| ResultColumn::computed("?", datum_type(value))).collect();
            put_text_row(output, &columns, &row);
            put_binary_row(output, &columns, &row);
        }
        _ => {}
    }
    Ok(())
}

fn seeds() -> Vec<Vec<u8>> {
    let login = |method: &[u8], length: u8| {
        let answer = vec![length; usize::from(length) + 1];
        [
            &capability::OFFERED.to_le_bytes()[..],
            &[0, 0, 0, 1, 8],
            &[0; 23],
            b"root\0",
            &answer,
            b"d\0",
            method,
        ]
        .concat()
    };
    let execute =
        |kind: u8, value: &[u8]| [b"\x17\x01\0\0\0\0\x01\0\0\0\0\x01", &[kind, 0][..], value].concat();
    let streams = [
        login(b"mysql_native_password\0", 20),
        login(b"caching_sha2_password\0", 32),
        b"\x11root\0\x01xd\0\x21\0mysql_native_password\0".to_vec(),
        b"\x01\0\0\0\x0e\x02\0\0\x01\x02d".to_vec(),
        [b"\x18\x01\0\0\0\0\0long", SEPARATOR, &execute(252, b"")].concat(),
        execute(8, &i64::MIN.to_le_bytes()),
        execute(5, &1.5f64.to_le_bytes()),
        execute(11, b"\x0c\x01\x02\0\0\0\x03\x04\x05\x06\0\0\0"),
        execute(12, b"\x0b\xe8\x07\x02\x1d\x03\x04\x05\x06\0\0\0"),
        execute(246, b"\x0a-12.50e+30"),
        execute(246, &[&[60][..], &[b'9'; 60]].concat()),
        execute(253, b"\x02\xc3\xa9"),
    ];
    streams.map(|stream| [vec![2, 1], stream].concat()).into()
}
