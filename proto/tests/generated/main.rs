//! Checks that `descriptors.txt` and `generated/` match the .proto files. `QUORATE_GOLDEN=write`
//! updates them.
//!
//! Generated code is committed so that users of the client need no protobuf compiler.
//! `descriptors.txt` records the released schema, so updates only ever add lines.

mod code;
mod wire;

use std::fs;
use std::path::Path;

const TEXT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/descriptors.txt");
const CODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/generated");

fn is_update_requested() -> bool {
    std::env::var("QUORATE_GOLDEN").as_deref() == Ok("write")
}

#[test]
fn wire_schema_matches_the_recorded_descriptors() {
    let wire = wire::text(&code::descriptors());
    let kept = fs::read_to_string(TEXT).expect("the golden file is there");
    let gone: Vec<&str> = kept
        .lines()
        .filter(|line| !wire.lines().any(|other| other == *line))
        .collect();
    assert!(
        gone.is_empty(),
        "released clients and nodes depend on these: {gone:#?}"
    );
    if is_update_requested() {
        fs::write(TEXT, &wire).expect("the file can be written");
    }
    assert!(
        kept.lines().count() > 300,
        "calls, fields and values are found"
    );
}

#[test]
fn generated_code_matches_the_proto_files() {
    if is_update_requested() {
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
