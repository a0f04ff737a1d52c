//! Fuzzes the rows of a snapshot. Queries and the next tick may fail, but must terminate without a
//! panic.

#![no_main]

use bytes::Bytes;
use quorate_machine::command::{Batch, Command, Op, Start, Tick};
use quorate_machine::{MemoryStore, apply, read};

/// Parses alternating keys and values, each prefixed by a one-byte length.
fn parse_rows(mut data: &[u8]) -> impl Iterator<Item = (Vec<u8>, Bytes)> {
    std::iter::from_fn(move || {
        let mut part = || {
            let (length, rest) = data.split_first()?;
            let (part, rest) = rest.split_at_checked((*length).into())?;
            data = rest;
            Some(part.to_vec())
        };
        Some((part()?, Bytes::from(part()?)))
    })
    .filter(|(key, _)| !key.is_empty())
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let mut store: MemoryStore = parse_rows(data).collect();
    drop(read::queues(&store, "", "", 0));
    drop(read::stat(&store, "", "q", ""));
    drop(read::peek(&store, "", "q", "", 0, 9, None));
    drop(read::messages(&store, "", "q", &Start::default(), 9));
    drop(read::explain(&store, "", "q", ""));
    drop(read::producers(&store, "", "", 0));
    drop(read::users(&store, "", 0));
    drop(read::namespaces(&store, "", 0));
    drop(read::acts(&store, 0, "", 0, 0));
    drop(apply(
        &mut store,
        &Batch::new(9, vec![Command::from(Op::Tick(Tick {}))]).encode(),
    ));
});
