//! A certificate, which a node reads before it has verified it, and the text of a scope.
#![no_main]

use twofold_proto::access::Scope;

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

fn run(input: &[u8]) {
    _ = twofold_runtime::restricted::grant(input);
    if let Ok(scope) = Scope::parse(&String::from_utf8_lossy(input)) {
        assert_eq!(Scope::parse(&scope.to_string()), Ok(scope));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    vec![b"read prices, write shop".into(), include_bytes!("grant.der").into()]
}
