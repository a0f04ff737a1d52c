//! Applies fuzzed log entries to a populated state and checks its invariants.

#![no_main]

use std::sync::LazyLock;

use bytes::Bytes;
use quorate_machine::{ApplyError, MemoryStore, apply, check};

/// The state that the golden entries produce.
static STATE: LazyLock<MemoryStore> = LazyLock::new(|| {
    let mut store = MemoryStore::new();
    for line in include_str!("../../../../node/machine/tests/golden/v1.entries").lines() {
        let byte = |at: usize| u8::from_str_radix(&line[at..at + 2], 16).expect("hexadecimal");
        let entry: Bytes = (0..line.len()).step_by(2).map(byte).collect();
        apply(&mut store, &entry).expect("memory works");
    }
    store
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let mut store = STATE.clone();
    match apply(&mut store, &Bytes::copy_from_slice(data)) {
        Ok(_) => check::check(&store).expect("the state is sound"),
        Err(ApplyError::Unreadable(_)) => {
            assert!(store == *STATE, "what cannot be read changes nothing")
        }
        Err(ApplyError::Store(error)) => panic!("memory works: {error}"),
    }
});
