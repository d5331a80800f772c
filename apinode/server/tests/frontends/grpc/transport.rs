//! HTTP/2 below the generated client.

use std::net::SocketAddr;

use prost::{Message, bytes::Bytes};
use tokio::{io::AsyncReadExt, net::TcpStream, sync::oneshot, task::spawn_local};
use tonic::{codec::CompressionEncoding, codegen::http};

use super::*;

async fn listen() -> SocketAddr {
    listen_until(std::future::pending()).await
}

async fn listen_until(stop: impl Future<Output = ()> + 'static) -> SocketAddr {
    let (listener, handle) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Fake::new().start());
    let (address, access) = (listener.local_addr().unwrap(), access(&handle));
    spawn_local(
        grpc::Server::new(handle, crate::common::sql_server(10), access).unwrap().serve(listener, stop),
    );
    address
}

async fn connect(address: SocketAddr) -> h2::client::SendRequest<Bytes> {
    let (client, connection) =
        h2::client::handshake(TcpStream::connect(address).await.unwrap()).await.unwrap();
    spawn_local(connection);
    client
}

fn head(content_type: &str, encoding: &str) -> http::Request<()> {
    let head = http::Request::post("http://node/twofold.v1.Twofold/Execute");
    head.header("content-type", content_type).header("grpc-encoding", encoding).body(()).unwrap()
}

/// Calls `Execute` with these DATA frames. Returns the status code and the body of the response.
async fn call(
    client: &mut h2::client::SendRequest<Bytes>,
    encoding: &str,
    frames: &[&[u8]],
) -> (Code, Vec<u8>) {
    let (response, mut stream) =
        client.send_request(head("application/grpc", encoding), frames.is_empty()).unwrap();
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

async fn replies_to_every_framing(address: SocketAddr, encoding: &str) -> Vec<(Code, Vec<u8>)> {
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
    let (mut client, mut replies) = (connect(address).await, Vec::new());
    for frames in bodies {
        replies.push(call(&mut client, encoding, frames).await);
    }
    replies
}

#[test]
fn the_framing_of_a_call_does_not_matter() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let replies = replies_to_every_framing(listen().await, "identity").await;
        assert_eq!(replies, replies_to_every_framing(listen().await, "gzip").await);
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
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", listen().await));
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
        let mut client = TwofoldClient::connect(format!("http://{}", listen().await)).await.unwrap();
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
fn a_silent_client_is_disconnected() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let mut stream = TcpStream::connect(listen().await).await.unwrap();
        tokio::time::pause();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    });
}

#[test]
fn other_content_types_and_encodings_are_refused() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let mut client = connect(listen().await).await;
        for (content_type, status) in [
            ("application/json", 415),
            ("application/grpc-web", 415),
            ("application/grpc+json", 415),
            ("application/grpc+proto", 200),
        ] {
            let (response, _) = client.send_request(head(content_type, "identity"), true).unwrap();
            assert_eq!(response.await.unwrap().status(), status, "{content_type}");
        }
        assert_eq!(call(&mut client, "snappy", &[]).await.0, Code::Unimplemented);
    });
}

#[test]
fn a_compressed_call_gets_a_compressed_response() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let plain = TwofoldClient::connect(format!("http://{}", listen().await)).await.unwrap();
        create(&mut plain.clone()).await;
        for encoding in [CompressionEncoding::Gzip, CompressionEncoding::Deflate] {
            let accepting = plain.clone().accept_compressed(encoding);
            for (mut client, is_compressed) in
                [(accepting.clone().send_compressed(encoding), true), (accepting, false)]
            {
                for reads in [1, 10_000] {
                    let request = pb::ExecuteRequest {
                        operations: vec![read(1); reads],
                        mode: pb::Mode::Independent.into(),
                        options: None,
                    };
                    let response = client.execute(request).await.unwrap();
                    assert_eq!(response.metadata().contains_key("grpc-encoding"), is_compressed);
                    assert_eq!(response.get_ref().results.len(), reads);
                }
            }
        }
    });
}

#[test]
fn a_stopping_server_finishes_its_calls_and_takes_no_more() {
    twofold_runtime::thread::runtime().unwrap().block_on(async {
        let (stop, stopped) = oneshot::channel();
        let mut client = connect(listen_until(async { stopped.await.unwrap() }).await).await;
        let (response, mut request) =
            client.send_request(head("application/grpc", "identity"), false).unwrap();
        call(&mut client, "identity", &[]).await;
        stop.send(()).unwrap();
        let refusal = loop {
            match client.clone().ready().await {
                Ok(_) => tokio::task::yield_now().await,
                Err(error) => break error,
            }
        };
        assert!(refusal.is_go_away() && refusal.reason() == Some(h2::Reason::NO_ERROR), "{refusal}");
        request.send_data(Bytes::from_static(&[0; 5]), true).unwrap();
        assert_eq!(response.await.unwrap().status(), 200);
    });
}
