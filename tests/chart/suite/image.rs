//! Builds the container image from the binary under test, without a registry, and runs its
//! contents.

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
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(output.status.success(), "{printed}");
    assert!(!printed.contains("SKIPPED: "), "{printed}");
}
