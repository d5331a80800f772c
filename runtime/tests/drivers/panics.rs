//! The flight recorder, seen from outside.

use std::{
    env,
    os::unix::process::ExitStatusExt,
    process::{Command, Output},
    time::Duration,
};

use twofold_proto::{
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    link::{Hello, PROTOCOL_VERSION},
};
use twofold_runtime::{
    Credentials, Directory, Driver, Listener, Mailbox, listener, metrics::DriverMetrics, panics, send_once,
    thread,
};

use crate::toy::{CLUSTER, Tell, Toy};

/// Set in the process that is to panic.
const PANIC: &str = "TWOFOLD_TEST_PANIC";

/// Runs the test of this name in a process that is to panic.
fn run_child(name: &str) -> Output {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args([name, "--exact", "--nocapture"]).env(PANIC, "1").output().unwrap()
}

#[test]
fn only_an_uncontained_panic_aborts_the_process() {
    if env::var_os(PANIC).is_some() {
        panics::install();
        assert!(panics::catch(|| panic!("contained")).is_err());
        return panic_at_a_frame();
    }
    let output = run_child("panics::only_an_uncontained_panic_aborts_the_process");
    assert_eq!(output.status.signal(), Some(rustix::process::Signal::ABORT.as_raw()));
    assert!(String::from_utf8(output.stderr).unwrap().contains("last inputs of thread toy"));
}

#[test]
fn a_panic_tells_the_last_inputs_of_its_thread() {
    if env::var_os(PANIC).is_some() {
        panics::install();
        return panic_at_a_frame();
    }
    let output = run_child("panics::a_panic_tells_the_last_inputs_of_its_thread");
    let stderr = String::from_utf8(output.stderr).unwrap();
    let (_, inputs) = stderr
        .split_once("last inputs of thread toy, oldest first:\n")
        .unwrap_or_else(|| panic!("nothing was recorded: {stderr}"));
    let inputs: Vec<_> =
        inputs.lines().filter_map(|line| line.split_once("ms ")).map(|(_, input)| input).collect();
    assert_eq!(inputs[0], "hello from n0w0");
    assert_eq!(
        inputs.iter().find(|input| input.starts_with("frame")),
        Some(&"frame 1 from n0w0, 43 bytes, first message of kind 1, acknowledges 0")
    );
}

fn panic_at_a_frame() {
    let (sender, address) = std::sync::mpsc::channel();
    let worker = WorkerId(0);
    let thread = thread::spawn("toy", move || async move {
        let mailbox = Mailbox::new();
        let port = listener::bind("127.0.0.1:0").await.unwrap();
        sender.send(port.local_addr().unwrap().to_string()).unwrap();
        tokio::spawn(Listener::new([(worker, mailbox.door())]).serve(port));
        let toy = Toy::new(2, worker, CLUSTER);
        Driver::new(toy, Tell(drop), mailbox, Directory::new(), DriverMetrics::default()).run().await;
    })
    .unwrap();
    let hello = Hello {
        version: PROTOCOL_VERSION,
        cluster: CLUSTER.into(),
        from: Endpoint::new(NodeId(0), worker),
        incarnation: Incarnation(1),
        to: Endpoint::new(NodeId(2), worker),
        to_incarnation: Incarnation(0),
        received: 0,
    };
    // Shorter than a toy expects.
    let result = send_once(
        &address.recv().unwrap(),
        &Credentials::default(),
        &hello,
        1,
        &[1, 2, 3],
        Duration::from_secs(60),
    );
    assert!(result.is_err(), "it was acknowledged");
    assert!(thread.join().is_err(), "it did not panic");
}
