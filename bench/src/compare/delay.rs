//! `--delay`: verifies the delay that `scripts/lib/delay` puts on the loopback interface, and provides it on kernels
//! without netem.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::fd::AsFd as _,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use serde::Serialize;

use crate::{Failure, Verdict, report::median};

use super::{Arguments, CONNECT_TIME, cluster};

const PROBE_PORT: u16 = 3409;
const PROBES: usize = 200;
/// The size of the largest IP packet.
const PACKET_BYTES: usize = 65_535;
/// Beyond this many delayed packets, further ones wait in the device's queue.
const QUEUE_PACKETS: usize = 65_536;

/// The requested delay and its measured effect.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Delay {
    one_way_us: u32,
    /// The median over an idle TCP connection.
    round_trip_us: f64,
}

/// Checks that `--delay`, if given, is in effect on every link.
pub fn verify(arguments: &Arguments) -> Result<Option<Delay>, Failure> {
    let Some(one_way_us) = arguments.delay else { return Ok(None) };
    let port = PROBE_PORT + arguments.offset;
    let times = round_trips_us(port).map_err(|error| format!("--delay: 127.0.0.1:{port}: {error}"))?;
    let delay = judge(one_way_us, &times)?;
    for node in &cluster::config(arguments)?.data_nodes {
        let address = node.address.to_string();
        if cluster::is_on_unix_socket(&address)? {
            return Err(format!("--delay: {address} uses Unix sockets; start it with --tcp-only").into());
        }
    }
    println!(
        "every packet is delayed by {one_way_us} µs; an idle round trip takes {:.0} µs",
        delay.round_trip_us
    );
    Ok(Some(delay))
}

/// A busy machine can make most round trips slow, but only a delay makes all of them slow.
fn judge(one_way_us: u32, round_trips_us: &[f64]) -> Result<Delay, String> {
    let fastest = round_trips_us.iter().copied().fold(f64::INFINITY, f64::min);
    if fastest < 2.0 * f64::from(one_way_us) {
        return Err(format!(
            "--delay={one_way_us} is not in effect: a round trip took {fastest:.0} µs; add the delay to the loopback interface first"
        ));
    }
    Ok(Delay { one_way_us, round_trip_us: median(round_trips_us.iter().copied()).unwrap_or_default() })
}

fn round_trips_us(port: u16) -> io::Result<Vec<f64>> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let mut near = TcpStream::connect_timeout(&listener.local_addr()?, CONNECT_TIME)?;
    let (mut far, _) = listener.accept()?;
    for stream in [&near, &far] {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(CONNECT_TIME))?;
    }
    let round_trip = |_| {
        let (start, mut byte) = (Instant::now(), [0]);
        near.write_all(&byte)?;
        far.read_exact(&mut byte)?;
        far.write_all(&byte)?;
        near.read_exact(&mut byte)?;
        Ok(start.elapsed().as_secs_f64() * 1e6)
    };
    (0..PROBES).map(round_trip).collect()
}

/// Writes each packet from the TUN device on standard input back to it after a delay.
#[derive(Args, Clone, Debug)]
pub struct RelayArguments {
    /// Delay in microseconds
    microseconds: u32,
}

/// Runs until the process is killed or the device fails.
pub fn run_relay(arguments: &RelayArguments) -> Result<Verdict, Failure> {
    let run = || {
        let device = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        relay(device.try_clone()?, &device, Duration::from_micros(arguments.microseconds.into()))
    };
    run().map(|()| Verdict::Fine).map_err(|error| format!("cannot relay packets: {error}").into())
}

/// A separate thread reads, so that a packet's delay starts on arrival even while earlier ones are waiting.
fn relay(mut input: impl Read + Send + 'static, mut output: impl Write, delay: Duration) -> io::Result<()> {
    let (sender, receiver) = mpsc::sync_channel(QUEUE_PACKETS);
    let reader = thread::spawn(move || {
        let mut buffer = vec![0; PACKET_BYTES];
        loop {
            let bytes = input.read(&mut buffer)?;
            if bytes == 0 || sender.send((Instant::now() + delay, buffer[..bytes].to_vec())).is_err() {
                return Ok(());
            }
        }
    });
    for (due, packet) in receiver {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        output.write_all(&packet)?;
    }
    reader.join().expect("the reader does not panic")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fast_round_trip_shows_that_there_is_no_delay() {
        assert_eq!(judge(100, &[210.0, 900.0, 230.0]), Ok(Delay { one_way_us: 100, round_trip_us: 230.0 }));
        assert!(judge(100, &[900.0, 12.0, 900.0]).unwrap_err().contains("not in effect"));
    }

    #[test]
    fn the_relay_delays_packets_and_keeps_their_order() {
        let (start, delay, mut output) = (Instant::now(), Duration::from_millis(5), Vec::new());
        relay(b"one".chain(&b"two"[..]), &mut output, delay).unwrap();
        assert!(start.elapsed() >= delay);
        assert_eq!(output, b"onetwo");
    }
}
