//! Tests the settings file and its documentation.

use super::*;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
const TABLE: &str = "| setting | variable | default | |\n|---|---|---|---|\n";

/// Builds the table of settings from the help of `serve`.
fn render_settings_table() -> String {
    let command = crate::help::command();
    let serve = command.find_subcommand("serve").expect("the subcommand");
    let row = |key: &&str| {
        let flag = serve
            .get_arguments()
            .find(|arg| arg.get_long() == Some(key))
            .expect("a flag");
        let help = flag
            .get_help()
            .expect("its help")
            .to_string()
            .replace('\n', " ");
        let help = help
            .split(" [default:")
            .next()
            .unwrap_or_default()
            .replace('|', "\\|");
        let default = default_value(key).map_or_else(String::new, |default| format!("`{default}`"));
        format!(
            "| `{key}` | `{}` | {default} | {help} |\n",
            env_variable_name(key)
        )
    };
    KEYS.iter()
        .map(row)
        .fold(TABLE.to_owned(), |page, row| page + &row)
}

/// Checks the settings table in `docs/configuration.md`. `QUORATE_GOLDEN=write` updates it.
#[test]
fn every_setting_is_documented() {
    let written = std::fs::read_to_string(PAGE).expect("the page");
    let text = written
        .split("| setting |")
        .next()
        .expect("what stands before the table");
    let expected = format!("{text}{}", render_settings_table());
    if std::env::var("QUORATE_GOLDEN").is_ok_and(|what| what == "write") {
        std::fs::write(PAGE, &expected).expect("the page is written");
    } else {
        assert_eq!(written, expected, "QUORATE_GOLDEN=write writes it anew");
    }
}

fn config_from_toml(text: &str) -> Result<Config, Error> {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("quorate.toml");
    std::fs::write(&file, text).expect("a file");
    Settings::gather(BTreeMap::new(), Some(&file))?.config()
}

#[test]
fn documented_config_file_parses() {
    let page = std::fs::read_to_string(PAGE).expect("the page");
    let file = page
        .split("```toml\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .expect("a file");
    let config = config_from_toml(file).expect("settings");
    assert_eq!(
        (config.client_connections_max, config.disk_reserve_bytes),
        (1000, 1 << 30)
    );
}

#[test]
fn config_file_with_a_duplicate_setting_or_a_wrong_value_type_is_rejected() {
    let wrong = |line: &str, says: &str| {
        let file = format!("name = \"n1\"\nbootstrap = \"n1=127.0.0.1:7401\"\n{line}\n");
        let error = config_from_toml(&file).expect_err(line).to_string();
        assert!(error.contains(says), "{line}: {error}");
    };
    wrong("data-dir = 5", "data-dir must be a string");
    wrong(
        "data-dir = \"d\"\ndata_dir = \"e\"",
        "data-dir is set twice",
    );
    wrong(
        "data-dir = \"d\"\ninsecure = 1",
        "insecure must be true or false",
    );
    wrong(
        "data-dir = \"d\"\nheartbeat = 100",
        "heartbeat must be a string",
    );
}

#[test]
fn booleans_and_numbers_need_no_quotes() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("quorate.toml");
    let switches = "rejoin insecure no-http-api kafka-auto-create";
    let numbers = "amqp-connections-max kafka-partitions voters-max replicas shards-per-node log-bytes-max \
        map-bytes-max client-connections-max user-connections-max user-requests-per-second disk-reserve threads \
        metrics-subscriptions-max snapshot-rate compact-above backup-keep backup-rate";
    let durations = "catalogue-max-age replace-after balance-after idempotency-window";
    for (keys, value) in [
        (switches, "true"),
        (switches, "false"),
        (numbers, "3"),
        (durations, "0"),
    ] {
        for key in KEYS
            .into_iter()
            .filter(|key| keys.split_whitespace().any(|one| one == *key))
        {
            std::fs::write(&file, format!("{key} = {value}")).expect("a file");
            let settings = Settings::gather(BTreeMap::new(), Some(&file)).expect(key);
            assert_eq!(settings.text(key), value, "{key}");
        }
    }
}
