//! Fuzzes the decoder of on-disk log records.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Some((index, bytes)) = data.split_first() else {
        return;
    };
    quorate_storage::fuzzing::record((*index).into(), bytes);
});
