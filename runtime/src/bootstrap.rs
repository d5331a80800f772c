//! What a process needs before it has a machine: the config, which the management nodes have.

use std::{
    fmt, thread,
    time::{Duration, Instant},
};

use twofold_proto::{
    config::ClusterConfig,
    format,
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    link::{Hello, PROTOCOL_VERSION},
    message::Kind,
};

use crate::{Credentials, clock::incarnation, handshake::receive_once};

/// Whom a process that knows nothing says it is: an unlisted client, apart from those that have machines.
const STRANGER: Endpoint = Endpoint::new(NodeId(0), WorkerId::ASIDE);
/// How long one management node is asked.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Wait until all are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// So many rounds without a config are worth a line in the log; then twice as many, and so on.
const ROUNDS_LOGGED: u32 = 25;
/// A node announces itself to a cluster that awaits its migration once in so many rounds.
const ROUNDS_ANNOUNCED: u32 = 5;

/// Asks the management nodes at these addresses (host:port) in turn, until one of them gives the config. Blocks;
/// while no management node has one there is nothing else to do. `node` is the caller.
pub fn learn_config(addresses: &[String], credentials: &Credentials, node: NodeId) -> ClusterConfig {
    for round in 0u32.. {
        let announced = Some(node).filter(|_| round % ROUNDS_ANNOUNCED == 0);
        let failures = match ask_all(addresses, credentials, announced) {
            Ok(config) => return config,
            Err(failures) => failures,
        };
        if round == 0 {
            tracing::info!("waiting for the configuration from a management node: {failures}");
        } else if round % ROUNDS_LOGGED == 0 && (round / ROUNDS_LOGGED).is_power_of_two() {
            tracing::warn!("still waiting for the configuration from a management node: {failures}");
        }
        thread::sleep(ASK_AGAIN);
        // An expired certificate may have been renewed.
        credentials.reload();
    }
    unreachable!("rounds do not end")
}

/// Asks them so for as long as `patience`, once at least. Blocks.
///
/// # Errors
/// Why the last round of questions was in vain.
pub fn try_learn_config(
    addresses: &[String],
    credentials: &Credentials,
    patience: Duration,
) -> Result<ClusterConfig, String> {
    let end = Instant::now() + patience;
    loop {
        let failures = match ask_all(addresses, credentials, None) {
            Ok(config) => return Ok(config),
            Err(failures) => failures,
        };
        if Instant::now() + ASK_AGAIN >= end {
            return Err(failures);
        }
        thread::sleep(ASK_AGAIN);
    }
}

fn ask_all(
    addresses: &[String],
    credentials: &Credentials,
    announced: Option<NodeId>,
) -> Result<ClusterConfig, String> {
    let mut failures = Vec::new();
    for address in addresses {
        match ask(address, credentials, announced) {
            Ok(config) => return Ok(config),
            Err(failure) => failures.push(failure),
        }
    }
    Err(failures.join("; "))
}

fn ask(address: &str, credentials: &Credentials, announced: Option<NodeId>) -> Result<ClusterConfig, String> {
    let named = |error: &dyn fmt::Display| {
        let text = error.to_string();
        if text.contains(address) { text } else { format!("{address}: {text}") }
    };
    let hello = Hello {
        version: PROTOCOL_VERSION,
        cluster: String::new(),
        from: STRANGER,
        incarnation: credentials.grant().map_or_else(incarnation, |grant| grant.session(incarnation())),
        to: Endpoint::node(NodeId(0)),
        to_incarnation: Incarnation(0),
        received: 0,
    };
    let body = receive_once(address, credentials, &hello, Kind::ConfigOrd as u8, ASK_TIMEOUT)
        .map_err(|error| named(&error))?;
    let config: ClusterConfig = format::decode(&body).map_err(|error| named(&error))?;
    let Some(reason) = format::version_of(&body).awaited_migration() else { return Ok(config) };
    if let Some(node) = announced {
        // The management node notes the attempt, and refuses it.
        let hello = Hello { cluster: config.name, from: Endpoint::new(node, WorkerId::ASIDE), ..hello };
        _ = receive_once(address, credentials, &hello, Kind::ConfigOrd as u8, ASK_TIMEOUT);
    }
    Err(named(&reason))
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpListener,
    };

    use twofold_ports::ReservedPort;
    use twofold_proto::{
        ids::Epoch,
        link::{HelloReply, Link, MAGIC, links::Links},
    };

    use super::*;

    fn config() -> ClusterConfig {
        ClusterConfig {
            replicas: 1,
            partitions: 8,
            data_memory: 1 << 20,
            redo_bytes: 64 << 20,
            lock_wait_timeout_ms: 1000,
            idle_transaction_ms: 1000,
            ..ClusterConfig::default()
        }
    }

    /// Serves one connection as a management node would.
    fn serve(listener: &TcpListener) {
        let (mut stream, _) = listener.accept().unwrap();
        let mut head = [0; MAGIC.len() + 4];
        stream.read_exact(&mut head).unwrap();
        let (magic, length) = head.split_at(MAGIC.len());
        assert_eq!(magic, MAGIC);
        let mut body = vec![0; u32::from_le_bytes(length.try_into().unwrap()) as usize];
        stream.read_exact(&mut body).unwrap();
        let hello = Hello::decode(&body).unwrap();
        let links = Links::new(Endpoint::node(NodeId(1)), Incarnation(5), "local");
        assert_eq!(links.objection(&hello), None);
        let mut link = Link::new(hello.from, hello.incarnation);
        link.connected(hello.incarnation, 0).unwrap();
        // Something else comes first, in a frame of its own.
        link.send(Kind::ViewOrd as u8, 0, |out| out.push(7));
        link.seal(Epoch(0), true);
        link.send_versioned(Kind::ConfigOrd, format::ClusterVersion::OLDEST, &config());
        link.seal(Epoch(0), true);
        stream
            .write_all(&HelloReply::Accepted { incarnation: Incarnation(5), received: 0 }.encode())
            .unwrap();
        stream.write_all(&link.unwritten().flatten().copied().collect::<Vec<u8>>()).unwrap();
        // Until the other end hangs up.
        let _ = stream.read(&mut [0]);
    }

    #[test]
    fn the_first_that_has_the_config_gives_it() {
        let nobody = ReservedPort::new();
        let unused = nobody.address();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = thread::spawn(move || serve(&listener));
        let open = Credentials::default();
        assert_eq!(learn_config(&[unused.to_string(), address.to_string()], &open, NodeId(11)), config());
        server.join().unwrap();
        let late = try_learn_config(&[unused.to_string()], &open, Duration::ZERO).unwrap_err();
        assert!(late.starts_with(&unused.to_string()), "{late}");
        let refused = ask(&unused.to_string(), &open, None).unwrap_err();
        assert!(refused.starts_with(&unused.to_string()), "{refused}");
    }
}
