//! HTTP/2 below the generated client. A small `Execute` call bypasses tonic, and must be answered as if it had not.

use std::net::SocketAddr;

use prost::{Message, bytes::Bytes};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::spawn_local,
    time::Instant,
};
use tonic::{codegen::http, transport::Server};

use super::*;

/// The address of the node's server, or of its services in tonic's.
async fn listen(uses_tonic: bool) -> SocketAddr {
    let (listener, handle) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Fake::new().start());
    let (address, access) = (listener.local_addr().unwrap(), access(&handle));
    let statements = crate::common::sql_server(10);
    if uses_tonic {
        #[expect(deprecated, reason = "tonic's server is the reference")]
        let services = grpc::services(handle, statements, access.clone()).await.unwrap();
        spawn_local(
            Server::builder().add_routes(services).serve_with_incoming(grpc::incoming(listener, access)),
        );
    } else {
        spawn_local(grpc::Server::new(handle, statements, access).unwrap().serve(listener));
    }
    address
}

/// Calls `Execute` with these DATA frames. Returns the status code and the body of the response.
async fn call(client: &mut h2::client::SendRequest<Bytes>, frames: &[&[u8]]) -> (Code, Vec<u8>) {
    let head = http::Request::post("http://node/twofold.v1.Twofold/Execute")
        .header("content-type", "application/grpc");
    let (response, mut stream) = client.send_request(head.body(()).unwrap(), frames.is_empty()).unwrap();
    for (number, frame) in (1..).zip(frames) {
        stream.send_data(Bytes::copy_from_slice(frame), number == frames.len()).unwrap();
    }
    let ((head, mut body), mut bytes) = (response.await.unwrap().into_parts(), Vec::new());
    assert_eq!(head.headers["content-type"], "application/grpc");
    while let Some(data) = body.data().await {
        bytes.extend_from_slice(&data.unwrap());
    }
    let trailers = body.trailers().await.unwrap().unwrap_or(head.headers);
    (Status::from_header_map(&trailers).unwrap().code(), bytes)
}

async fn replies_to_every_framing(address: SocketAddr) -> Vec<(Code, Vec<u8>)> {
    let mut client = TwofoldClient::connect(format!("http://{address}")).await.unwrap();
    create(&mut client).await;
    transaction(&mut client, vec![insert(1, "one")]).await.unwrap();
    let mode = pb::Mode::Independent.into();
    let message = pb::ExecuteRequest { operations: vec![read(1)], mode, options: None }.encode_to_vec();
    let whole = &[&[0, 0, 0, 0, message.len() as u8], &message[..]].concat()[..];
    let (compressed, twice) = ([&[1], &whole[1..]].concat(), whole.repeat(2));
    let bodies: [&[&[u8]]; 12] = [
        &[whole],
        &[whole],
        &[&[], whole, &[]],
        &[&whole[..3], &whole[3..]],
        &[&whole[..9], &whole[9..]],
        &[whole, whole],
        &[&twice],
        &[&whole[..9]],
        &[&compressed],
        &[&[0, 0, 0, 0, 0]],
        &[&[0, 0, 0, 0, 1, 255]],
        &[],
    ];
    let (mut client, connection) =
        h2::client::handshake(TcpStream::connect(address).await.unwrap()).await.unwrap();
    spawn_local(connection);
    let mut replies = Vec::new();
    for frames in bodies {
        replies.push(call(&mut client, frames).await);
    }
    replies
}

#[test]
fn every_framing_of_a_call_gets_the_reply_of_tonic() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let replies = replies_to_every_framing(listen(false).await).await;
        assert_eq!(replies, replies_to_every_framing(listen(true).await).await);
        assert!(
            replies[..5]
                .iter()
                .all(|(code, body)| *code == Code::Ok && body.windows(3).any(|text| text == b"one"))
        );
        assert!(replies[7..].iter().all(|(code, _)| *code != Code::Ok));
    });
}

#[test]
fn concurrent_calls_complete_through_small_windows() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", listen(false).await));
        let channel =
            endpoint.unwrap().initial_stream_window_size(700).initial_connection_window_size(65_535);
        let mut client = TwofoldClient::new(channel.connect().await.unwrap());
        create(&mut client).await;
        transaction(&mut client, vec![insert(1, "one")]).await.unwrap();
        let calls = (1..=40).map(|size| {
            let (mut client, mode) = (client.clone(), pb::Mode::Independent.into());
            spawn_local(async move {
                let request =
                    pb::ExecuteRequest { operations: vec![read(1); 10 * size], mode, options: None };
                assert_eq!(client.execute(request).await.unwrap().into_inner().results.len(), 10 * size);
            })
        });
        for call in calls.collect::<Vec<_>>() {
            call.await.unwrap();
        }
    });
}

#[test]
fn too_much_metadata_fails_only_its_call() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let mut client = TwofoldClient::connect(format!("http://{}", listen(false).await)).await.unwrap();
        for (bytes, code) in [(15_000, Code::Ok), (70_000, Code::ResourceExhausted), (10, Code::Ok)] {
            let mut request = tonic::Request::new(pb::ListTablesRequest::default());
            request.metadata_mut().insert("trace", "x".repeat(bytes).parse().unwrap());
            assert_eq!(
                client.list_tables(request).await.map_or_else(|status| status.code(), |_| Code::Ok),
                code
            );
        }
    });
}

#[test]
fn a_client_that_answers_no_ping_is_disconnected() {
    const PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    const PING_HEADER: &[u8] = b"\0\0\x08\x06\0\0\0\0\0";
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let (mut stream, mut received) = (TcpStream::connect(listen(false).await).await.unwrap(), Vec::new());
        let start = Instant::now();
        stream.write_all(PREFACE_AND_SETTINGS).await.unwrap();
        // The server acknowledges the settings once its handshake is over.
        while !received.windows(5).any(|header| header == b"\0\0\0\x04\x01") {
            assert_ne!(stream.read_buf(&mut received).await.unwrap(), 0);
        }
        tokio::time::pause();
        stream.read_to_end(&mut received).await.unwrap();
        assert!(received.windows(PING_HEADER.len()).any(|header| header == PING_HEADER));
        assert!(start.elapsed() >= Duration::from_secs(20));
    });
}
