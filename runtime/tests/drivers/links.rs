//! What links promise holds whatever becomes of the connections.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::mpsc::{Receiver, channel},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use twofold_ports::ReservedPort;
use twofold_proto::{
    access::Scope,
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    link::{Hello, HelloReply, MAGIC, PROTOCOL_VERSION},
    random::Random,
};
use twofold_runtime::{
    Credentials, Directory, Driver, Listener, Mailbox, handshake::Failure, listener, metrics::DriverMetrics,
    send_once, thread,
};

use crate::{
    authority::Authority,
    toy::{CLUSTER, Effect, Input, Tell, Toy},
};

const WORKER: WorkerId = WorkerId(0);
/// Nothing here takes a fraction of it, unless it is broken.
pub const PATIENCE: Duration = Duration::from_secs(60);

fn endpoint(node: u16) -> Endpoint {
    Endpoint::new(NodeId(node), WORKER)
}

/// A toy in a thread of its own, with a port.
pub struct Node {
    mailbox: Mailbox<Input<'static>>,
    effects: Receiver<Effect>,
    address: SocketAddr,
    pub directory: Directory,
    pub metrics: DriverMetrics,
    thread: JoinHandle<std::io::Result<()>>,
}

impl Node {
    pub fn start(node: u16, configure: impl FnOnce(&mut Toy) + Send + 'static) -> Node {
        Node::start_with(node, Credentials::default(), configure)
    }

    /// One that wants to see these, and shows them.
    fn start_with(
        node: u16,
        credentials: Credentials,
        configure: impl FnOnce(&mut Toy) + Send + 'static,
    ) -> Node {
        Node::start_at("127.0.0.1:0".into(), node, credentials, configure)
    }

    fn start_at(
        port: String,
        node: u16,
        credentials: Credentials,
        configure: impl FnOnce(&mut Toy) + Send + 'static,
    ) -> Node {
        let directory = Directory::with_credentials(credentials.clone());
        let (mailbox, metrics) = (Mailbox::new(), DriverMetrics::default());
        let (tell, effects) = channel();
        let (ready, address) = channel();
        let parts = (mailbox.clone(), directory.clone(), metrics.clone());
        let thread = thread::spawn(&format!("toy{node}"), move || async move {
            let (mailbox, directory, metrics) = parts;
            let listener = listener::bind(&port).await.unwrap();
            let address = listener.local_addr().unwrap();
            let doors = Listener::new([(WORKER, mailbox.door())]).with_credentials(credentials);
            let port = tokio::spawn(doors.serve(listener));
            ready.send(address).unwrap();
            let mut toy = Toy::new(node, WORKER, CLUSTER);
            configure(&mut toy);
            // A test that has seen enough does not listen any more.
            let owner = Tell(move |effect| drop(tell.send(effect)));
            Driver::new(toy, owner, mailbox, directory, metrics).with_stop_time(PATIENCE).run().await;
            port.abort();
        });
        let address = address.recv_timeout(PATIENCE).unwrap();
        Node { mailbox, effects, address, directory, metrics, thread: thread.unwrap() }
    }

    pub fn input(&self, input: Input<'static>) {
        assert!(self.mailbox.send(input).is_ok(), "the machine has ended");
    }

    pub fn request(&self, to: Endpoint, number: u64, padding: usize) {
        self.input(Input::Request { to, number, padding });
    }

    pub fn next(&self) -> Effect {
        self.effects.recv_timeout(PATIENCE).expect("an effect is due")
    }

    pub fn stop(self) {
        self.mailbox.stop();
        self.thread.join().unwrap().unwrap();
    }
}

/// Connects the first to the second, by way of this address.
fn connect(from: &Node, to: u16, address: SocketAddr) {
    from.directory.set(NodeId(to), address.to_string());
    from.input(Input::Connect(endpoint(to)));
}

/// Passes connections on to `target`, and cuts each after at most `bytes`, in the middle of whatever they are.
pub fn cutting_proxy(target: SocketAddr, seed: u64, bytes: u64) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut random = Random::new(seed);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let client = client.unwrap();
            let Ok(server) = TcpStream::connect(target) else { continue };
            // Some do not even survive the handshake.
            let most = if random.one_in(4) { 200 } else { bytes };
            for (mut from, mut to) in
                [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)]
            {
                to.set_nodelay(true).unwrap();
                let mut left = random.between(1, most) as usize;
                std::thread::spawn(move || {
                    let mut buffer = vec![0; 64 << 10];
                    while left > 0 {
                        let most = left.min(buffer.len());
                        let Ok(n @ 1..) = from.read(&mut buffer[..most]) else { break };
                        left -= n;
                        if to.write_all(&buffer[..n]).is_err() {
                            break;
                        }
                    }
                    // Both directions end, however much of the other is under way. They may have ended already.
                    let _ = from.shutdown(std::net::Shutdown::Both);
                    let _ = to.shutdown(std::net::Shutdown::Both);
                });
            }
        }
    });
    address
}

#[test]
fn messages_arrive_once_and_in_order_over_connections_that_are_cut() {
    exchange(&Credentials::default());
}

#[test]
fn and_so_they_do_by_tls() {
    exchange(&Authority::new().credentials("127.0.0.1", 2040));
}

fn exchange(credentials: &Credentials) {
    const REQUESTS: u64 = 3000;
    let [a, b] = [1, 2].map(|node| Node::start_with(node, credentials.clone(), |_| ()));
    connect(&a, 2, cutting_proxy(b.address, 7, 2 << 20));
    let mut random = Random::new(8);
    let (mut sent, mut answered) = (0, 0);
    while answered < REQUESTS {
        // A window, as a client has one, so that cuts find messages in every state.
        while sent < REQUESTS && sent < answered + 100 {
            // Small ones that share frames, and some larger than any read.
            let padding = if random.one_in(100) { random.below(600 << 10) } else { random.below(2000) };
            a.request(endpoint(2), sent, padding as usize);
            sent += 1;
        }
        match a.next() {
            Effect::Answered(number) => {
                assert_eq!(number, answered);
                answered += 1;
            }
            other => assert_eq!(other, Effect::Connected),
        }
    }
    for number in 0..REQUESTS {
        assert_eq!(b.next(), Effect::Requested(number));
    }
    // The proxy lets 1 MiB pass on average, and some 12 MB were sent.
    let cuts = a.metrics.disconnects.get();
    assert!(cuts >= 4, "{cuts} cuts");
    assert_eq!((a.metrics.malformed.get(), b.metrics.malformed.get()), (0, 0));
    a.stop();
    b.stop();
}

/// How many sockets there are beside this port: one that listens, and one of each connection.
fn sockets_beside(port: SocketAddr) -> usize {
    let sockets = std::fs::read_to_string("/proc/self/net/unix").unwrap();
    sockets.lines().filter(|line| line.ends_with(&format!(" @twofold/{port}"))).count()
}

#[test]
fn processes_of_one_machine_take_the_shorter_way() {
    let (a, b) = (Node::start(1, |_| ()), Node::start(2, |_| ()));
    assert_eq!(sockets_beside(b.address), 1);
    connect(&a, 2, b.address);
    assert_eq!(a.next(), Effect::Connected);
    assert_eq!(sockets_beside(b.address), 2);
    // More than the socket takes at once.
    for number in 0..200 {
        a.request(endpoint(2), number, number as usize * 1000);
    }
    for number in 0..200 {
        assert_eq!((b.next(), a.next()), (Effect::Requested(number), Effect::Answered(number)));
    }
    // Another node has the same port at another address; one that listens at all of them is reached just so.
    let other = SocketAddr::from(([127, 0, 0, 2], b.address.port()));
    let c = Node::start_at(other.to_string(), 3, Credentials::default(), |_| ());
    connect(&a, 3, other);
    assert_eq!(a.next(), Effect::Connected);
    assert_eq!((sockets_beside(b.address), sockets_beside(other)), (2, 2));
    let d = Node::start_at("0.0.0.0:0".into(), 4, Credentials::default(), |_| ());
    connect(&a, 4, ([127, 0, 0, 1], d.address.port()).into());
    assert_eq!(a.next(), Effect::Connected);
    assert_eq!(sockets_beside(d.address), 2);
    [a, b, c, d].into_iter().for_each(Node::stop);
}

/// Accepts one connection and answers its hello.
fn accept_by_hand(listener: &TcpListener, reply: &HelloReply) -> (TcpStream, Hello) {
    let (mut stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut magic = [0; MAGIC.len()];
    stream.read_exact(&mut magic).unwrap();
    assert_eq!(magic, MAGIC);
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut body = vec![0; u32::from_le_bytes(length) as usize];
    stream.read_exact(&mut body).unwrap();
    stream.write_all(&reply.encode()).unwrap();
    (stream, Hello::decode(&body).unwrap())
}

#[test]
fn a_peer_that_does_not_read_costs_what_its_link_keeps_and_no_more() {
    const REQUESTS: usize = 64;
    const PADDING: usize = 1 << 20;
    let a = Node::start(1, |_| ());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    connect(&a, 2, listener.local_addr().unwrap());
    let (mut stream, hello) =
        accept_by_hand(&listener, &HelloReply::Accepted { incarnation: Incarnation(5), received: 0 });
    assert_eq!((hello.from, hello.to, hello.received), (endpoint(1), endpoint(2), 0));
    assert_eq!(a.next(), Effect::Connected);
    for number in 0..REQUESTS {
        a.request(endpoint(2), number as u64, PADDING);
    }
    // Whether a peer reads or not, the machine goes on.
    a.input(Input::Alarm(Duration::from_millis(1100)));
    assert_eq!(a.next(), Effect::Rang);
    a.input(Input::Alarm(Duration::ZERO));
    assert_eq!(a.next(), Effect::Rang);
    let kept = a.metrics.kept_bytes.get() as usize;
    assert!((REQUESTS * PADDING..REQUESTS * (PADDING + 100)).contains(&kept), "{kept} bytes kept");
    assert!(a.metrics.bytes_out.get() < (REQUESTS * PADDING) as u64, "the socket took everything");
    // When it reads again, all of it comes.
    let mut left = REQUESTS * (PADDING + 8);
    let mut buffer = vec![0; 1 << 20];
    while left > 0 {
        let n = stream.read(&mut buffer).unwrap();
        assert!(n > 0, "{left} bytes are missing");
        left = left.saturating_sub(n);
    }
    a.stop();
}

#[test]
fn a_refusal_is_heard_by_the_machine() {
    let (a, b) = (Node::start(1, |_| ()), Node::start(2, |_| ()));
    a.directory.set(NodeId(2), b.address.to_string());
    a.directory.set(NodeId(3), b.address.to_string());
    let reason = |node: &Node| match node.next() {
        Effect::Refused(reason) => reason,
        other => panic!("{other:?}"),
    };
    a.input(Input::Connect(endpoint(3)));
    assert_eq!(reason(&a), "this is n2w0, not n3w0");
    let nobody = Endpoint::new(NodeId(2), WorkerId(9));
    a.input(Input::Connect(nobody));
    assert_eq!(reason(&a), "n2w9 does not exist in this process");
    assert_eq!(b.metrics.refusals.get(), 1);
    a.stop();
    b.stop();
}

#[test]
fn connecting_goes_on_until_someone_listens() {
    let (a, b) = (Node::start(1, |_| ()), Node::start(2, |_| ()));
    a.input(Input::Connect(endpoint(2)));
    a.request(endpoint(2), 1, 0);
    // First nobody is known, then nobody is there.
    a.input(Input::Alarm(Duration::from_millis(30)));
    assert_eq!(a.next(), Effect::Rang);
    let nobody = ReservedPort::new();
    a.directory.set(NodeId(2), nobody.address().to_string());
    a.input(Input::Alarm(Duration::from_millis(30)));
    assert_eq!(a.next(), Effect::Rang);
    assert_eq!(a.metrics.connects.get(), 0);
    a.directory.set(NodeId(2), b.address.to_string());
    assert_eq!([a.next(), a.next()], [Effect::Connected, Effect::Answered(1)]);
    a.stop();
    b.stop();
}

#[test]
fn what_is_no_frame_ends_the_connection_and_not_the_link() {
    let a = Node::start(1, |_| ());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    connect(&a, 2, listener.local_addr().unwrap());
    let accepted = HelloReply::Accepted { incarnation: Incarnation(5), received: 0 };
    for nonsense in [&[0xff; 32][..], &[33, 0, 0, 0, 7, 7, 7, 7].repeat(4)] {
        let (mut stream, _) = accept_by_hand(&listener, &accepted);
        assert_eq!(a.next(), Effect::Connected);
        stream.write_all(nonsense).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0, "it is closed");
    }
    let malformed = a.metrics.malformed.clone();
    a.stop();
    assert_eq!(malformed.get(), 2);
}

#[test]
fn another_protocol_shares_the_port() {
    let (sender, address) = channel();
    let server = thread::spawn("server", move || async move {
        let mailbox: Mailbox<Input<'static>> = Mailbox::new();
        let mut listener = Listener::new([(WORKER, mailbox.door())]);
        let mut others = listener.others(b"http/1.1");
        let socket = listener::bind("127.0.0.1:0").await.unwrap();
        sender.send(socket.local_addr().unwrap()).unwrap();
        tokio::spawn(listener.serve(socket));
        let stream = std::future::poll_fn(|context| {
            futures_core::Stream::poll_next(std::pin::Pin::new(&mut others), context)
        });
        let stream = stream.await.unwrap().unwrap();
        let answer = |request| std::future::ready(twofold_runtime::Metrics::new().answer(&request));
        twofold_runtime::http::serve_client(stream, answer).await.unwrap();
    })
    .unwrap();
    let mut client = TcpStream::connect(address.recv_timeout(PATIENCE).unwrap()).unwrap();
    client.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
    server.join().unwrap().unwrap();
}

/// Of who has one thing to say to node 2.
fn hello() -> Hello {
    Hello {
        version: PROTOCOL_VERSION,
        cluster: CLUSTER.into(),
        from: endpoint(0),
        incarnation: Incarnation(77),
        to: endpoint(2),
        to_incarnation: Incarnation(0),
        received: 0,
    }
}

#[test]
fn one_message_can_be_delivered_without_a_machine() {
    let b = Node::start(2, |_| ());
    let hello = hello();
    let (address, open) = (b.address.to_string(), Credentials::default());
    assert_eq!(send_once(&address, &open, &hello, 1, &42u64.to_le_bytes(), PATIENCE), Ok(()));
    assert_eq!(b.effects.try_recv(), Ok(Effect::Requested(42)), "it was processed before this returned");
    let stranger = Hello { cluster: "strangers".into(), ..hello };
    let refused = send_once(&address, &open, &stranger, 1, &[], PATIENCE);
    let Err(Failure::Refused { temporary: false, reason }) = refused else {
        panic!("a stranger was let in");
    };
    assert!(reason.contains("'strangers'"), "{reason}");
    b.stop();
}

#[test]
fn what_is_sent_before_a_stop_arrives() {
    let (a, b) = (Node::start(1, |_| ()), Node::start(2, |toy| toy.answers = false));
    connect(&a, 2, b.address);
    assert_eq!(a.next(), Effect::Connected);
    for number in 0..32 {
        a.request(endpoint(2), number, 1 << 20);
    }
    a.stop();
    for number in 0..32 {
        assert_eq!(b.next(), Effect::Requested(number));
    }
    b.stop();
}

/// Why somebody with credentials cannot connect to a node with others, if that is so.
fn objection(to: &Credentials, from: &Credentials) -> Option<String> {
    let b = Node::start_with(2, to.clone(), |_| ());
    let hello = hello();
    let said = send_once(&b.address.to_string(), from, &hello, 1, &42u64.to_le_bytes(), PATIENCE);
    b.stop();
    said.err().map(|failure| failure.to_string())
}

#[test]
fn who_shows_no_certificate_of_the_cluster_is_told_so() {
    let (mut ours, mut others) = (Authority::new(), Authority::new());
    let [good, expired, elsewhere] = [("127.0.0.1", 2040), ("127.0.0.1", 2020), ("10.0.0.1", 2040)]
        .map(|(host, year)| ours.credentials(host, year));
    let stranger = others.credentials("127.0.0.1", 2040);
    let open = Credentials::default();
    for (to, from, expected) in [
        (&good, &open, "requires TLS: pass --tls"),
        (&open, &good, "without --tls"),
        (&good, &expired, "our certificate, which has expired"),
        (&expired, &good, "the peer's certificate has expired"),
        (&good, &stranger, "not signed by the authority"),
        (&elsewhere, &good, "10.0.0.1"),
    ] {
        let said = objection(to, from).expect("it was let in");
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn a_restricted_certificate_is_refused_where_no_machine_enforces_it() {
    let (mut ours, mut others) = (Authority::new(), Authority::new());
    let (node, scope) = (ours.credentials("127.0.0.1", 2040), Scope::parse("read shop").ok());
    (ours.scope, others.scope) = (scope.clone(), scope);
    let [app, expired] = [2040, 2020].map(|year| ours.credentials("127.0.0.1", year));
    let stranger = others.credentials("127.0.0.1", 2040);
    std::fs::copy(node.dir().unwrap().join("ca.pem"), stranger.dir().unwrap().join("ca.pem")).unwrap();
    let stranger = Credentials::load(stranger.dir()).unwrap();
    for (to, from, expected) in [
        (&node, &app, "cannot connect to node 2"),
        // This resumes the TLS session.
        (&node, &app, "cannot connect to node 2"),
        (&node, &expired, "has expired"),
        (&node, &stranger, "different certificate authority"),
        (&app, &node, "invalid peer certificate"),
    ] {
        let said = objection(to, from).expect("it was let in");
        assert!(said.contains(expected), "{said}");
    }
    let server = Node::start_with(2, node.clone(), |_| ());
    let trunk = Hello { to: Endpoint::new(NodeId(2), WorkerId::TRUNK), ..hello() };
    let refusal = send_once(&server.address.to_string(), &app, &trunk, 1, &[], PATIENCE).unwrap_err();
    assert!(refusal.to_string().contains("cannot open a trunk"), "{refusal}");
    server.stop();

    // The client offers the sessions of its links to another port of the same process.
    let other_port = thread::spawn("http", move || async move {
        let port = listener::bind("127.0.0.1:0").await.unwrap();
        let near = tokio::net::TcpStream::connect(port.local_addr().unwrap()).await.unwrap();
        let far = port.accept().await.unwrap().0;
        let (_, accepted) =
            tokio::join!(app.connect(near, "127.0.0.1", b"http/1.1"), node.accept(far, b"http/1.1"));
        assert!(accepted.unwrap_err().to_string().contains("invalid peer certificate"));
    });
    other_port.unwrap().join().unwrap().unwrap();
}

#[test]
fn certificates_in_the_place_of_others_are_read_anew() {
    let mut authority = Authority::new();
    let (a, b) = (authority.credentials("127.0.0.1", 2020), authority.credentials("127.0.0.1", 2040));
    let expiry = |credentials: &Credentials| {
        let mut told = Vec::new();
        credentials
            .figures(&mut |figure| told.extend((figure.group == "certificate").then_some(figure.value)));
        told
    };
    assert!(objection(&a, &b).is_some_and(|said| said.contains("expired")));
    assert_eq!((expiry(&a), expiry(&Credentials::default())), (vec![1_577_836_800], vec![]), "2020-01-01");
    let (followed, begin) = (a.clone(), Instant::now());
    thread::spawn("certificates", move || followed.follow()).unwrap();
    authority.renew_first("127.0.0.1", 2040);
    while let Some(said) = objection(&a, &b) {
        assert!(begin.elapsed() < PATIENCE, "{said}");
        std::thread::sleep(Duration::from_millis(200));
    }
    assert_eq!(expiry(&a), [2_208_988_800], "2040-01-01");
}
