//! A client's conversation with two real workers.
//!
//! The first byte selects the number of replicas. Each chunk after it is a byte of flags, a message kind and a body.
#![no_main]

use twofold_fuzz::{
    SEPARATOR, chunks,
    cluster::{Cluster, client_link, drain, hello},
    fixture::{EPOCH, SCHEMAS},
    requests::{self, Request, transaction, write},
};
use twofold_proto::{
    link::Hello,
    message::{BEGIN, COMMIT},
    random::Random,
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| drop(run(input)));

// Shuffles the messages of two conversations together.
libfuzzer_sys::fuzz_crossover!(|first: &[u8], second: &[u8], out: &mut [u8], seed: u32| {
    let conversations = [first, second].map(|input| input.get(1..).unwrap_or_default());
    let mut messages: Vec<_> = conversations.into_iter().flat_map(chunks).collect();
    Random::new(seed.into()).shuffle(&mut messages);
    let mixed = [vec![seed as u8], messages.join(SEPARATOR)].concat();
    let length = mixed.len().min(out.len());
    out[..length].copy_from_slice(&mixed[..length]);
    length
});

// Flags: the receiver of the message, and what happens after it.
const SECOND_NODE: u8 = 1;
const FORWARD: u8 = 2;
const SETTLE: u8 = 4;
const TICK: u8 = 8;

// Kinds that no message has.
const HELLO: u8 = 254;
const RAW_FRAMES: u8 = 255;

fn run(input: &[u8]) -> Option<Cluster> {
    let (replicas, input) = input.split_first()?;
    let mut cluster = Cluster::new(1 + replicas % 2);
    for chunk in chunks(input) {
        let [flags, kind, body @ ..] = chunk else { continue };
        let node = usize::from(flags & SECOND_NODE);
        match *kind {
            HELLO => cluster.greet(node, Hello::decode(body).ok()?),
            RAW_FRAMES => cluster.send_frames(node, body),
            kind => cluster.send(node, kind, body),
        }
        if flags & FORWARD != 0 {
            cluster.forward(node);
        }
        if flags & SETTLE != 0 {
            cluster.settle();
        }
        if flags & TICK != 0 {
            cluster.tick();
        }
    }
    cluster.settle();
    cluster.check_stores();
    Some(cluster)
}

fn seeds() -> Vec<Vec<u8>> {
    let chunk = |flags: u8, (kind, body): &Request| [&[flags, *kind as u8], &body[..], SEPARATOR].concat();
    let mut seeds = vec![[&[0, 0, HELLO], &hello(0).encode()[size_of::<u32>()..]].concat()];
    for schema in &*SCHEMAS {
        let fill = chunk(SETTLE, &transaction(1, 1, BEGIN | COMMIT, &[1, 2, 3].map(|id| write(schema, id))));
        let begin = chunk(SETTLE, &transaction(2, 1, BEGIN, &[write(schema, 1)]));
        let commit = chunk(TICK, &transaction(2, 2, COMMIT, &[]));
        assert!(run(&[&[1], &fill[..]].concat()).unwrap().rows() >= 6, "the seeds must reach both replicas");
        for request in requests::all(schema) {
            for (replicas, node) in [(0, 0), (0, SECOND_NODE), (1, 0), (1, SECOND_NODE)] {
                let request = chunk(node, &request);
                seeds.push([&[replicas], &fill[..], &request].concat());
                seeds.push([&[replicas], &begin[..], &request, &commit].concat());
            }
            // Several messages in one frame make the worker look ahead.
            let mut link = client_link(0);
            (0..3).for_each(|_| link.send(request.0 as u8, 0, |out| out.extend(&request.1)));
            link.seal(EPOCH, true);
            seeds.push([vec![1, 0, RAW_FRAMES], drain(&mut link)].concat());
        }
    }
    seeds
}
