//! `descriptors.txt` and `generated/` are what the .proto files say. `QUORATE_GOLDEN=write` writes them.
//!
//! The code is kept, so that a program with the client builds no protobuf compiler. The text lists the wire
//! as released: lines are added to it, and never removed, not even by `QUORATE_GOLDEN=write`.

mod code;
mod wire;

use std::fs;
use std::path::Path;

const TEXT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/descriptors.txt");
const CODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/generated");

fn writes() -> bool {
    std::env::var("QUORATE_GOLDEN").as_deref() == Ok("write")
}

#[test]
fn the_wire_is_what_is_written_down() {
    let wire = wire::text(&code::descriptors());
    let kept = fs::read_to_string(TEXT).expect("the golden file is there");
    let gone: Vec<&str> = kept.lines().filter(|line| !wire.lines().any(|other| other == *line)).collect();
    assert!(gone.is_empty(), "released clients and nodes depend on these: {gone:#?}");
    if writes() {
        fs::write(TEXT, &wire).expect("the file can be written");
    }
    assert!(kept.lines().count() > 300, "calls, fields and values are found");
}

#[test]
fn the_code_is_that_of_the_proto_files() {
    if writes() {
        code::generate(Path::new(CODE)).expect("the code can be written");
    }
    let fresh = tempfile::tempdir().expect("a directory");
    code::generate(fresh.path()).expect("the code is generated");
    for file in fs::read_dir(fresh.path()).expect("its files") {
        let file = file.expect("a file");
        let kept = Path::new(CODE).join(file.file_name());
        assert!(
            fs::read(&kept).ok() == Some(fs::read(file.path()).expect("its bytes")),
            "{} is out of date: QUORATE_GOLDEN=write cargo test -p quorate-proto",
            kept.display()
        );
    }
}
