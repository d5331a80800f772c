use std::{
    sync::Arc,
    task::{Context, Poll},
};

use super::{
    frame::{Frame, PREFACE, flag},
    *,
};

const CONTEXT: Context<'static> = Context::from_waker(Waker::noop());

fn hex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// A connection after its handshake, with the frames that a client would send.
struct Client {
    server: Connection,
    calls: Vec<(u32, Fields)>,
}

impl Client {
    fn new() -> Client {
        let mut client = Client { server: Connection::default(), calls: Vec::new() };
        assert_eq!(client.server.receive(PREFACE, &mut client.calls), Ok(PREFACE.len()));
        client.send(kind::SETTINGS, 0, 0, &[]);
        client.frames();
        client
    }

    fn try_send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Result<(), Violation> {
        let mut input = Vec::new();
        frame::put(kind, flags, stream, payload, &mut input);
        self.server.receive(&input, &mut self.calls).map(|used| assert_eq!(used, input.len()))
    }

    fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.try_send(kind, flags, stream, payload).unwrap();
    }

    fn open(&mut self, stream: u32) {
        self.send(kind::HEADERS, flag::END_HEADERS, stream, b"\x83\x84");
    }

    fn set_initial_window(&mut self, bytes: u32) {
        self.send(kind::SETTINGS, 0, 0, &[&[0, 4][..], &bytes.to_be_bytes()].concat());
    }

    /// Reads all output. Returns the kind, the stream and the payload of each frame.
    fn frames(&mut self) -> Vec<(u8, u32, Vec<u8>)> {
        let mut frames = Vec::new();
        while let output @ [_, ..] = &self.server.output().to_vec()[..] {
            self.server.advance(output.len());
            let mut rest = output;
            while let Some(frame) = Frame::take(&mut rest).unwrap() {
                frames.push((frame.kind, frame.stream, frame.payload.to_vec()));
            }
        }
        frames
    }

    /// Reads all output. Returns the stream and the length of each DATA frame.
    fn data(&mut self) -> Vec<(u32, usize)> {
        let frames = self.frames().into_iter().filter(|frame| frame.0 == kind::DATA);
        frames.map(|(_, stream, payload)| (stream, payload.len())).collect()
    }

    fn latest_fields(&self) -> Vec<String> {
        let fields = self.calls.last().unwrap().1.iter();
        fields.map(|(name, value)| format!("{}: {}", name.escape_ascii(), value.escape_ascii())).collect()
    }
}

/// The examples in appendix C.4 of RFC 7541.
#[test]
fn header_blocks_share_a_table_and_use_huffman_codes() {
    let mut client = Client::new();
    for (stream, block) in [
        (1, "828684418cf1e3c2e5f23a6ba0ab90f4ff"),
        (3, "828684be5886a8eb10649cbf"),
        (5, "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf"),
    ] {
        client.send(kind::HEADERS, flag::END_HEADERS, stream, &hex(block));
    }
    let expected = ":method: GET, :scheme: https, :path: /index.html, :authority: www.example.com, custom-key: custom-value";
    assert_eq!(client.latest_fields().join(", "), expected);
    client.send(kind::HEADERS, flag::END_HEADERS, 7, b"\xbe\xbf");
    assert_eq!(client.latest_fields(), ["custom-key: custom-value", "cache-control: no-cache"]);
    // A table of 54 bytes keeps only the newest field.
    client.send(kind::HEADERS, flag::END_HEADERS, 9, b"\x3f\x17\xbe");
    assert_eq!(
        client.try_send(kind::HEADERS, flag::END_HEADERS, 11, b"\xbf").unwrap_err().1,
        "unknown header index"
    );
}

#[test]
fn huffman_strings_have_long_codes_and_strict_padding() {
    let decode = |text| {
        let mut out = Vec::new();
        huffman::decode(&hex(text), &mut out).ok().map(|()| out)
    };
    assert_eq!(decode("ffc7ffffff9fffff77"), Some(vec![0, 10, 255]));
    assert_eq!((decode(""), decode("1f")), (Some(vec![]), Some(b"a".to_vec())));
    for invalid in ["18", "1fff", "ffffffff", "fffffffc1f"] {
        assert_eq!(decode(invalid), None, "{invalid}");
    }
}

#[test]
fn a_large_response_block_is_split_and_can_be_decoded() {
    let (mut client, mut block, lengths) = (Client::new(), Vec::new(), [0, 126, 127, 128, 255, 40_000]);
    lengths.iter().for_each(|&length| put_field(b"name", &vec![b'x'; length], &mut block));
    client.open(1);
    client.server.send_headers(1, &block, true);
    let (kinds, parts): (Vec<_>, Vec<_>) =
        client.frames().into_iter().map(|frame| (frame.0, frame.2)).unzip();
    assert_eq!(kinds, [kind::HEADERS, kind::CONTINUATION, kind::CONTINUATION]);
    let mut decoded = Vec::new();
    hpack::Decoder::new().decode(&parts.concat(), |_, value| decoded.push(value.len())).unwrap();
    assert_eq!(decoded, lengths);
}

#[test]
fn padding_priority_and_continuation_are_removed() {
    let mut client = Client::new();
    client.send(kind::HEADERS, flag::PADDED | flag::PRIORITY, 1, b"\x02\0\0\0\0\x10\x83\0\0");
    client.send(kind::CONTINUATION, flag::END_HEADERS, 1, b"\x84");
    assert_eq!(client.latest_fields(), [":method: POST", ":path: /"]);
    client.send(kind::DATA, flag::PADDED, 1, b"\x01ab\0");
    client.send(kind::DATA, flag::END_STREAM, 1, b"c");
    assert_eq!(client.server.poll_data(1, &CONTEXT), Poll::Ready(Some(Ok("abc".into()))));
    assert_eq!(client.server.poll_data(1, &CONTEXT), Poll::Ready(None));
}

#[test]
fn responses_take_turns_within_their_windows() {
    let mut client = Client::new();
    client.set_initial_window(0);
    for stream in [1, 3] {
        client.open(stream);
        client.server.send_data(stream, vec![0; 100_000].into());
    }
    assert_eq!(client.data(), []);
    client.set_initial_window(40_000);
    assert_eq!(client.data(), [(1, 16_384), (3, 16_384), (1, 16_384), (3, 16_383)]);
    // Both streams are now below zero.
    client.set_initial_window(30_000);
    client.send(kind::WINDOW_UPDATE, 0, 0, &1_000_000u32.to_be_bytes());
    assert_eq!(client.data(), []);
    client.send(kind::WINDOW_UPDATE, 0, 3, &70_000u32.to_be_bytes());
    assert_eq!(client.data().iter().map(|(_, bytes)| bytes).sum::<usize>(), 100_000 - 32_767);
    assert_eq!([1, 3].map(|stream| client.server.poll_sent(stream, &CONTEXT).is_ready()), [false, true]);
}

#[test]
fn response_data_is_freed_once_it_is_sent_or_cancelled() {
    let (mut client, data) = (Client::new(), Arc::<[u8]>::from(vec![0; 60_000]));
    for stream in [1, 3] {
        client.open(stream);
        client.server.send_data(stream, Bytes::from_owner(data.clone()));
    }
    assert_eq!(Arc::strong_count(&data), 2);
    client.send(kind::RST_STREAM, 0, 3, &Reason::CANCEL.0.to_be_bytes());
    assert_eq!(Arc::strong_count(&data), 1);
    assert_eq!(client.server.poll_data(3, &CONTEXT), Poll::Ready(Some(Err(Reason::CANCEL))));
}

#[test]
fn streams_that_are_not_read_do_not_stall_another() {
    let (mut client, chunk) = (Client::new(), [0; PAYLOAD_BYTES_MAX]);
    for stream in (1..).step_by(2).take(127) {
        client.open(stream);
        (0..4).for_each(|_| client.send(kind::DATA, 0, stream, &chunk));
    }
    client.open(1001);
    // A window that had not been reopened would make one of these a violation.
    for _ in 0..100 {
        client.send(kind::DATA, 0, 1001, &chunk);
        assert!(client.server.poll_data(1001, &CONTEXT).is_ready());
    }
    assert_eq!(client.try_send(kind::DATA, 0, 1, b"x").unwrap_err().0, Reason::FLOW_CONTROL_ERROR);
}

#[test]
fn data_for_an_ended_call_is_returned_to_the_window() {
    let mut client = Client::new();
    client.open(1);
    client.server.send_headers(1, b"\x88", true);
    client.server.give_up_request(1);
    client.server.give_up_response(1);
    assert_eq!(client.frames()[1], (kind::RST_STREAM, 1, vec![0; 4]));
    (0..1000).for_each(|_| client.send(kind::DATA, 0, 1, &[0; PAYLOAD_BYTES_MAX]));
    assert!(client.server.streams.is_empty());
}

#[test]
fn a_client_cannot_make_a_connection_grow_without_bound() {
    let mut client = Client::new();
    for stream in (1..).step_by(2).take(STREAMS_MAX + 1) {
        client.open(stream);
        client.send(kind::RST_STREAM, 0, stream, &Reason::CANCEL.0.to_be_bytes());
    }
    assert_eq!(client.calls.len(), STREAMS_MAX);
    assert_eq!(client.frames(), [(kind::RST_STREAM, 2 * STREAMS_MAX as u32 + 1, vec![0, 0, 0, 7])]);
    (0..OUTPUT_BYTES_MAX / 16).for_each(|_| client.send(kind::PING, 0, 0, &[0; 8]));
    assert!(!client.server.wants_input());

    let mut client = Client::new();
    client.send(kind::HEADERS, flag::END_HEADERS, 1, &[0x90; PAYLOAD_BYTES_MAX]);
    assert!(client.calls[0].1.is_too_large() && client.latest_fields().len() < 512);
    client.send(kind::HEADERS, 0, 3, &[]);
    let flood =
        (0..100).find_map(|_| client.try_send(kind::CONTINUATION, 0, 3, &[0x90; PAYLOAD_BYTES_MAX]).err());
    assert_eq!(flood.unwrap().0, Reason::ENHANCE_YOUR_CALM);
}

#[test]
fn a_violation_is_named() {
    let cases: [(u8, u8, u32, &[u8], &str); 11] = [
        (kind::DATA, 0, 3, b"", "a frame precedes the headers of its stream"),
        (kind::DATA, flag::PADDED, 1, b"\x01", "invalid padding"),
        (kind::DATA, 0, 1, &[0; PAYLOAD_BYTES_MAX + 1], "invalid frame length"),
        (kind::HEADERS, flag::END_HEADERS, 2, b"", "invalid stream ID"),
        (kind::HEADERS, flag::END_HEADERS, 1, b"", "trailers must end their stream"),
        (kind::HEADERS, flag::END_HEADERS, 3, b"\x00\x05ab", "truncated header block"),
        (kind::HEADERS, flag::END_HEADERS, 3, b"\x3f\xe2\x1f", "the header table is too large"),
        (kind::CONTINUATION, 0, 1, b"", "unexpected frame"),
        (kind::SETTINGS, 0, 0, b"\0\x04\x80\0\0\0", "a window exceeds 2 GiB"),
        (kind::WINDOW_UPDATE, 0, 1, b"\x7f\xff\xff\xff", "a window exceeds 2 GiB"),
        (kind::WINDOW_UPDATE, 0, 0, b"\0\0\0\0", "a window update is zero"),
    ];
    for (kind, flags, stream, payload, text) in cases {
        let mut client = Client::new();
        client.open(1);
        assert_eq!(client.try_send(kind, flags, stream, payload).unwrap_err().1, text);
    }
    assert!(Connection::default().receive(b"GET / HTTP/1.1\r\n", &mut Vec::new()).is_err());
}
