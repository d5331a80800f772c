//! A Redis client that never repeats a command.

use std::{
    io::{ErrorKind, Read, Write},
    net::{Ipv4Addr, TcpStream},
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use twofold_cluster_tests::{Cluster, PATIENCE};
use twofold_proto::random::Random;
use twofold_redis::resp::{Output, Reply};

/// A client that has moved to the other API node tries its own again after about this many steps.
const RETURN_AFTER: u64 = 10;

pub struct Servers {
    ports: [u16; 2],
    pub lost_connections: AtomicU64,
}

impl Servers {
    pub fn of(cluster: &Cluster) -> Servers {
        let ports = ["api1", "api2"].map(|node| cluster.port(node, "redis_port"));
        Servers { ports, lost_connections: AtomicU64::new(0) }
    }
}

/// Its methods return `None` if the connection is lost, and panic on an error reply.
pub struct Client<'a> {
    servers: &'a Servers,
    number: usize,
    stream: Option<TcpStream>,
    input: Vec<u8>,
    pub random: Random,
}

impl<'a> Client<'a> {
    /// Clients with even numbers prefer the first API node.
    pub fn new(servers: &'a Servers, number: usize) -> Self {
        Client { servers, number, stream: None, input: Vec::new(), random: Random::new(number as u64) }
    }

    /// Occasionally disconnects, so that a restarted API node gets its clients back.
    pub fn rebalance(&mut self) {
        if self.random.one_in(RETURN_AFTER) {
            let preferred = self.servers.ports[self.number % 2];
            self.stream.take_if(|stream| stream.peer_addr().is_ok_and(|peer| peer.port() != preferred));
        }
    }

    pub fn call(&mut self, command: impl AsRef<str>) -> Option<Reply> {
        self.pipeline(&[command])?.pop()
    }

    pub fn pipeline(&mut self, commands: &[impl AsRef<str>]) -> Option<Vec<Reply>> {
        self.send(commands)?;
        commands.iter().map(|_| self.receive()).collect()
    }

    /// Spaces separate a command's arguments.
    pub fn send(&mut self, commands: &[impl AsRef<str>]) -> Option<()> {
        let mut out = Output::default();
        for command in commands {
            out.bulks(&command.as_ref().split(' ').collect::<Vec<_>>());
        }
        let stream = self.stream.get_or_insert_with(|| {
            let connect =
                |node: usize| TcpStream::connect((Ipv4Addr::LOCALHOST, self.servers.ports[node % 2]));
            let stream =
                connect(self.number).or_else(|_| connect(self.number + 1)).expect("one API node runs");
            stream.set_read_timeout(Some(PATIENCE)).expect("the timeout is not zero");
            stream
        });
        stream.write_all(&out.bytes).ok().or_else(|| self.lost())
    }

    pub fn receive(&mut self) -> Option<Reply> {
        let mut buffer = [0; 32 << 10];
        loop {
            if let Some((reply, length)) = Reply::parse(&self.input).expect("valid RESP") {
                assert!(!matches!(reply, Reply::Error(_)), "client {}: {reply:?}", self.number);
                self.input.drain(..length);
                return Some(reply);
            }
            match self.stream.as_mut()?.read(&mut buffer).map_err(|error| error.kind()) {
                Err(ErrorKind::WouldBlock) => panic!("client {} got no reply", self.number),
                Err(ErrorKind::Interrupted) => {}
                Ok(0) | Err(_) => return self.lost(),
                Ok(length) => self.input.extend_from_slice(&buffer[..length]),
            }
        }
    }

    fn lost<T>(&mut self) -> Option<T> {
        self.servers.lost_connections.fetch_add(1, SeqCst);
        self.stream = None;
        self.input.clear();
        None
    }
}

/// An integer reply or a decimal string. A missing key counts as 0.
pub fn number(reply: &Reply) -> i64 {
    match reply {
        Reply::Integer(integer) => *integer,
        Reply::Bulk(digits) => String::from_utf8_lossy(digits).parse().expect("a number"),
        Reply::Null => 0,
        _ => panic!("expected a number, got {reply:?}"),
    }
}
