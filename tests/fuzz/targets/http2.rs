//! The frames and header blocks that the gRPC port receives. Each call echoes its request.
#![no_main]

use std::task::{Context, Poll, Waker};

use twofold_apinode_server::grpc::http2::Connection;

const HANDSHAKE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| {
    if let Some((&step, frames)) = input.split_first() {
        run(&[HANDSHAKE, frames].concat(), usize::from(step) + 1);
    }
});

/// Receives the input, and writes the output, `step` bytes at a time.
fn run(input: &[u8], step: usize) {
    let (mut connection, mut unread, mut open, mut written) =
        (Connection::default(), Vec::new(), Vec::new(), Vec::new());
    for part in input.chunks(step) {
        let mut calls = Vec::new();
        unread.extend_from_slice(part);
        match connection.receive(&unread, &mut calls) {
            Ok(used) => drop(unread.drain(..used)),
            Err(violation) => {
                connection.close(Some(violation));
                break;
            }
        }
        for (id, fields) in calls {
            match fields.to_request(()) {
                Some(_) => connection.send_headers(id, b"\x88", false),
                None => connection.give_up_request(id),
            }
            open.push(id);
        }
        open.retain(|&id| echo(&mut connection, id));
        let bytes = connection.output().len().min(step);
        written.extend_from_slice(&connection.output()[..bytes]);
        connection.advance(bytes);
    }
    written.extend_from_slice(connection.output());
    let mut rest = &written[..];
    while let [a, b, c, ..] = *rest {
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        assert!(length <= 16 << 10);
        rest = &rest[9 + length..];
    }
    assert!(rest.is_empty(), "the output consists of whole frames");
}

/// Returns whether the call goes on.
fn echo(connection: &mut Connection, id: u32) -> bool {
    let context = Context::from_waker(Waker::noop());
    if connection.poll_sent(id, &context).is_pending() {
        return true;
    }
    match connection.poll_data(id, &context) {
        Poll::Pending => {}
        Poll::Ready(Some(Ok(data))) => connection.send_data(id, data.repeat(64).into()),
        Poll::Ready(_) => {
            connection.send_end(id);
            connection.give_up_request(id);
            connection.give_up_response(id);
            return false;
        }
    }
    true
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
}

fn seeds() -> Vec<Vec<u8>> {
    let block = b"\x83\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff\x40\x01a\x01b";
    let frames = [
        frame(4, 0, 0, b"\0\x04\0\0\0\x10"),
        frame(1, 4, 1, block),
        frame(0, 8, 1, b"\x01data\0"),
        frame(1, 0x20, 3, b"\0\0\0\0\x10\x3f\x40\x83"),
        frame(9, 4, 3, b"\x84\xbe\xbf"),
        frame(8, 0, 1, b"\0\0\x01\0"),
        frame(6, 0, 0, &[0; 8]),
        frame(0, 1, 1, b""),
        frame(3, 0, 3, b"\0\0\0\x08"),
    ];
    [0, 20, 255].map(|step| [vec![step], frames.concat()].concat()).into()
}
