//! Fuzzes the decoder of the node identity file.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    quorate_storage::fuzzing::identity(data);
});
