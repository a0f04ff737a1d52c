//! Builds the container image from the binary under test, without a registry, and runs its contents.

use std::process::Command;

use chart::{program, root};

#[test]
#[ignore = "full tier: needs bubblewrap"]
fn image_is_reproducible_and_runs() {
    let script = root().join("helm/image/test.sh");
    let output = Command::new("bash")
        .arg(script)
        .arg(program())
        .output()
        .expect("bash");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success(), "{said}");
    assert!(!said.contains("SKIPPED: "), "{said}");
}
