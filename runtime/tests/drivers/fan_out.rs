//! A client's requests to all workers of a node share one connection, and others keep their own.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, Sender, channel},
    },
    time::Instant,
};

use twofold_proto::{
    ids::{Endpoint, NodeId, WorkerId},
    random::Random,
};
use twofold_runtime::{Directory, Driver, Listener, Mailbox, listener, metrics::DriverMetrics, thread};

use crate::{
    links::{Node, PATIENCE, cutting_proxy},
    toy::{CLUSTER, Effect, Input, Tell, Toy},
};

const SERVER: NodeId = NodeId(2);
const WORKERS: u16 = 4;

fn worker(number: u16) -> Endpoint {
    Endpoint::new(SERVER, WorkerId(number))
}

/// Starts a node with a thread for each worker. `observe` sees the effects of each, and can delay it.
fn serve(observe: impl Fn(u16, Effect) + Clone + Send + 'static) -> (SocketAddr, DriverMetrics) {
    let (directory, metrics, mut doors) = (Directory::new(), DriverMetrics::default(), Vec::new());
    for number in 0..WORKERS {
        let (mailbox, directory, metrics, observe) =
            (Mailbox::new(), directory.clone(), metrics.clone(), observe.clone());
        doors.push((WorkerId(number), mailbox.door()));
        let run = move || {
            let (toy, owner) =
                (Toy::new(SERVER.0, WorkerId(number), CLUSTER), Tell(move |effect| observe(number, effect)));
            Driver::new(toy, owner, mailbox, directory, metrics).run()
        };
        thread::spawn("worker", run).unwrap();
    }
    let (ready, address) = channel();
    let listen = move || async move {
        let port = listener::bind("127.0.0.1:0").await.unwrap();
        ready.send(port.local_addr().unwrap()).unwrap();
        Listener::new(doors).with_relay(SERVER, directory).serve(port).await;
    };
    thread::spawn("listener", listen).unwrap();
    (address.recv_timeout(PATIENCE).unwrap(), metrics)
}

fn client(address: SocketAddr) -> Node {
    let client = Node::start(1, |_| ());
    client.directory.set(SERVER, address.to_string());
    (0..WORKERS).for_each(|number| client.input(Input::Connect(worker(number))));
    client
}

fn next_answer(client: &Node) -> u64 {
    loop {
        if let Effect::Answered(number) = client.next() {
            return number;
        }
    }
}

/// Passes connections on, and reports the number of the connection for each read in either direction.
fn tracing_proxy(target: SocketAddr) -> (SocketAddr, Receiver<usize>) {
    let (listener, (tell, reads)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let address = listener.local_addr().unwrap();
    let copy = |mut from: TcpStream, mut to: TcpStream, number, tell: Sender<usize>| {
        let mut buffer = [0; 4096];
        to.set_nodelay(true).unwrap();
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && tell.send(number).is_ok()
            && to.write_all(&buffer[..length]).is_ok()
        {}
    };
    std::thread::spawn(move || {
        for (number, near) in listener.incoming().flatten().enumerate() {
            let far = TcpStream::connect(target).unwrap();
            for (from, to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                let tell = tell.clone();
                std::thread::spawn(move || copy(from, to, number, tell));
            }
        }
    });
    (address, reads)
}

/// Repeats a broadcast until it has taken a single connection, which is then the trunk.
fn await_trunk(client: &Node, reads: &Receiver<usize>) -> usize {
    let begin = Instant::now();
    loop {
        client.input(Input::Broadcast(0));
        (0..WORKERS).for_each(|_| _ = next_answer(client));
        let used: Vec<usize> = reads.try_iter().collect();
        // One read has all requests, and one all replies.
        if let [request, reply] = used[..]
            && request == reply
        {
            return request;
        }
        assert!(begin.elapsed() < PATIENCE, "{used:?}");
    }
}

#[test]
fn a_broadcast_is_one_write_and_one_reply_and_other_requests_keep_their_sockets() {
    let (address, reads) = tracing_proxy(serve(|_, _| ()).0);
    let client = client(address);
    let trunk = await_trunk(&client, &reads);
    for round in 0..20 {
        client.request(worker(round % WORKERS), 7, 0);
        assert_eq!(next_answer(&client), 7);
        let used: Vec<usize> = reads.try_iter().collect();
        assert!(used.len() == 2 && !used.contains(&trunk), "{used:?}, with the trunk {trunk}");
        client.input(Input::Broadcast(0));
        (0..WORKERS).for_each(|_| _ = next_answer(&client));
        assert!(reads.try_iter().all(|used| used == trunk));
    }
    client.stop();
}

#[test]
fn a_worker_that_hangs_does_not_keep_back_the_replies_of_the_others() {
    const HANG: u64 = 100;
    let (release, released) = channel::<()>();
    let released = Arc::new(Mutex::new(released));
    // The first worker's thread serves the trunk.
    let hang = move |number, effect| {
        if number == 1 && effect == Effect::Requested(HANG + 1) {
            _ = released.lock().unwrap().recv();
        }
    };
    let (address, reads) = tracing_proxy(serve(hang).0);
    let client = client(address);
    await_trunk(&client, &reads);
    client.input(Input::Broadcast(HANG));
    let mut answers = [(); 3].map(|()| next_answer(&client) - HANG);
    answers.sort_unstable();
    assert_eq!(answers, [0, 2, 3]);
    drop(release);
    assert_eq!(next_answer(&client), HANG + 1);
    client.stop();
}

#[test]
fn requests_arrive_once_and_in_order_on_both_ways_while_connections_are_cut() {
    let (address, server) = serve(|_, _| ());
    let (client, mut random) = (client(cutting_proxy(address, 3, 40_000)), Random::new(4));
    let mut awaited = [(); WORKERS as usize].map(|()| std::collections::VecDeque::new());
    for round in (0..3000).map(|round| round * u64::from(WORKERS)) {
        let only = random.one_in(2).then(|| random.below(WORKERS.into()) as u16);
        match only {
            Some(number) => {
                let padding = if random.one_in(50) { 10_000 } else { 0 };
                client.request(worker(number), round + u64::from(number), padding);
            }
            None => client.input(Input::Broadcast(round)),
        }
        for number in (0..WORKERS).filter(|&number| only.is_none_or(|only| only == number)) {
            awaited[usize::from(number)].push_back(round + u64::from(number));
        }
        let in_flight = if random.one_in(2) { 0 } else { random.below(12) as usize };
        while awaited.iter().map(|numbers| numbers.len()).sum::<usize>() > in_flight {
            let number = next_answer(&client);
            assert_eq!(awaited[(number % u64::from(WORKERS)) as usize].pop_front(), Some(number));
        }
    }
    assert!(client.metrics.disconnects.get() >= 4);
    assert_eq!((client.metrics.malformed.get(), server.malformed.get()), (0, 0));
    client.stop();
}
