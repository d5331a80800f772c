//! The parsers of Redis requests and replies. The first byte sets the size of the socket reads and the login state.
#![no_main]

use twofold_redis::{
    request::{Parser, ProtocolError, Request},
    resp::{Output, Protocol, Reply},
    spec::Command,
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "\x01*2\r\n$3\r\nGET\r\n$10\r\n0123456789\r\n*0\r\n",
        "\x04set \"a\\x41\\n\" 'b'\r\nzunionstore a 2 b c\nGET / HTTP/1.1\r\n",
        "\x03%1\r\n+a\r\n~5\r\n,1.5\r\n#t\r\n_\r\n=5\r\ntxt:a\r\n:7\r\n",
    ];
    seeds.map(Vec::from).into()
}

fn run(input: &[u8]) {
    let [mode, input @ ..] = input else { return };
    let (step, is_authenticated) = (usize::from(mode / 2) + 1, mode % 2 == 1);
    let whole = requests(input, input.len(), is_authenticated);
    assert_eq!(requests(input, step, is_authenticated), whole);
    for request in whole {
        if let Ok(Request::Borrowed(args)) = request
            && let Ok(command) = Command::new(args)
        {
            assert!(command.keys().len() < command.args.len());
        }
    }
    if let Ok(Some((reply, _))) = Reply::parse(input) {
        for mut output in [Protocol::Resp2, Protocol::Resp3].map(Output::new) {
            output.reply(&reply);
            assert_eq!(Reply::parse(&output.bytes).unwrap().unwrap().1, output.bytes.len());
        }
    }
}

/// Parses input that arrives `step` bytes at a time.
fn requests(input: &[u8], step: usize, is_authenticated: bool) -> Vec<Result<Request<'_>, ProtocolError>> {
    let (mut parser, mut requests, mut start, mut end) = (Parser::default(), Vec::new(), 0, 0);
    while requests.last().is_none_or(Result::is_ok) {
        match parser.parse(&input[start..end], is_authenticated) {
            Ok(Some((request, length))) => {
                requests.push(Ok(request));
                start += length;
            }
            Ok(None) if end == input.len() => break,
            Ok(None) => end = input.len().min(end + step),
            Err(error) => requests.push(Err(error)),
        }
    }
    requests
}
