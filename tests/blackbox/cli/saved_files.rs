//! Tests that input files, such as those saved on Windows, either parse correctly or give a clear
//! error.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::harness::{Cluster, Command};

fn with_bom_and_crlf(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

fn utf16(text: &str) -> Vec<u8> {
    with_bom_and_crlf(text)
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[test]
fn publish_and_import_accept_files_with_a_byte_order_mark_and_crlf() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let publish = |flags: &[&str], bytes: &[u8]| {
        cluster
            .command(&[&["publish", "q", "--file", "-"], flags].concat())
            .stdin(bytes)
            .run()
    };
    publish(&[], with_bom_and_crlf("a\nb\n").as_bytes()).ok();
    publish(
        &["--format", "jsonl"],
        with_bom_and_crlf("{\"body\":\"c\"}\n\n").as_bytes(),
    )
    .ok();
    publish(
        &["--key-field", "/k"],
        with_bom_and_crlf("{\"k\":\"d\"}\n \n").as_bytes(),
    )
    .ok();
    let refused = publish(&[], &utf16("e\n"));
    assert!(
        refused.code == 1 && refused.stderr.contains("UTF-16"),
        "{}",
        refused.stderr
    );
    let bodies: Vec<_> = cluster.quorate(&["read", "q", "-o", "json"]).ok().lines();
    assert_eq!(
        bodies.iter().map(|one| &one["body"]).collect::<Vec<_>>(),
        ["a", "b", "c", "{\"k\":\"d\"}"]
    );

    let exported = cluster.quorate(&["export"]).ok().stdout;
    let import = |bytes: &[u8]| cluster.command(&["import", "-"]).stdin(bytes).run();
    assert_eq!(
        import(with_bom_and_crlf(&exported).as_bytes()).ok().stdout,
        "0 changes made\n"
    );
    import(&utf16(&exported)).fails(2, &["UTF-16"]);
}

#[test]
fn password_file_may_have_windows_line_endings_but_must_not_be_empty() {
    let cluster = Cluster::start(1, &[]);
    let secret = |name: &str, text: &str| {
        let path = cluster.file(name, text);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("a mode");
        path
    };
    let saved = secret("saved", &with_bom_and_crlf("long-enough\n"));
    let clean = secret("clean", "long-enough");
    let create =
        |file: &str| cluster.quorate(&["user", "create", "ada", "--admin", "--new-password", file]);
    create(&secret("empty", "\n")).fails(2, &["is empty"]);
    create(&saved).ok();
    cluster
        .quorate(&["whoami", "--user", "ada", "--password-file", &clean])
        .ok();
}

#[test]
fn empty_environment_variable_does_not_override_the_settings_file() {
    let file = with_bom_and_crlf("backup-to = \"/backups\"\n");
    let print = Command::new("", &["serve", "--config", "/dev/stdin", "--print-config"]);
    let printed = print
        .stdin(file.as_bytes())
        .env("QUORATE_BACKUP_TO", Path::new(""))
        .run()
        .ok()
        .stdout;
    assert!(printed.contains("backup-to = \"/backups\""), "{printed}");
}
