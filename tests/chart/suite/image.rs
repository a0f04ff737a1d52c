//! The image, made without a registry of the program under test, and run as a container would run it.

use std::process::Command;

use chart::{program, root};

#[test]
#[ignore = "full tier: needs bubblewrap"]
fn the_image_is_made_twice_alike_and_runs() {
    let script = root().join("helm/image/test.sh");
    let output = Command::new("bash").arg(script).arg(program()).output().expect("bash");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success(), "{said}");
    assert!(!said.contains("SKIPPED: "), "{said}");
}
