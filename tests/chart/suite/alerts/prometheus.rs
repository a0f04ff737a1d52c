//! Runs a Prometheus that scrapes the clusters every second, and queries its alerts.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::cluster::{Cluster, free_port, get};
use super::rules;

/// How often to poll the alerts.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for an alert. The slowest rule fires after two hours, which this test shortens
/// to one minute. A late scrape response restarts that minute, so allow for more than two.
const WAIT_TIMEOUT: Duration = Duration::from_secs(150);

/// The firing alerts, as pairs of job and alert name.
type Firing = BTreeSet<(String, String)>;

/// A running Prometheus, and the alerts that it has reported.
pub struct Prometheus {
    _process: Child,
    log: PathBuf,
    firing: watch::Receiver<Firing>,
    /// Every alert in the rules file.
    all: BTreeSet<String>,
    /// The alerts that have fired and resolved.
    done: Mutex<BTreeSet<String>>,
}

impl Prometheus {
    /// Starts Prometheus. Each job has a name, a cluster and extra scrape settings. The settings
    /// may replace the cluster's nodes with other scrape targets.
    pub fn start(dir: &Path, jobs: &[(&str, &Cluster, Value)]) -> Self {
        let (text, all) = rules::load_shortened_rules();
        fs::write(dir.join("rules.json"), text).expect("the rules");
        let job = |(name, cluster, settings): &(&str, &Cluster, Value)| {
            let targets = cluster
                .nodes
                .iter()
                .map(|node| format!("127.0.0.1:{}", node.http_port));
            let mut job = settings.clone();
            job["job_name"] = json!(name);
            if job["static_configs"].is_null() {
                job["static_configs"] = json!([{ "targets": targets.collect::<Vec<_>>() }]);
            }
            job
        };
        let settings = json!({ // JSON is valid YAML
            "global": { "scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "500ms" },
            "rule_files": ["rules.json"],
            "scrape_configs": jobs.iter().map(job).collect::<Vec<_>>(),
        });
        let file = dir.join("prometheus.json");
        fs::write(&file, settings.to_string()).expect("the settings");
        let port = free_port();
        let log = dir.join("logs/prometheus");
        let mut command = Command::new("prometheus");
        command.arg(format!("--config.file={}", file.display()));
        command.arg(format!(
            "--storage.tsdb.path={}",
            dir.join("prometheus").display()
        ));
        // Prometheus logs an unreadable metrics page only at this level.
        command.args([
            format!("--web.listen-address=127.0.0.1:{port}"),
            "--log.level=debug".to_owned(),
        ]);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).expect("a log"));
        let process = command.kill_on_drop(true).spawn().expect("a process");
        let (sender, firing) = watch::channel(Firing::new());
        tokio::spawn(poll_alerts(port, sender));
        Self {
            _process: process,
            log,
            firing,
            all,
            done: Mutex::default(),
        }
    }

    /// Asserts that these alerts are not firing, runs `cause`, and waits until they fire. Prints
    /// how long each took. The alerts are awaited in turn, so list them in firing order, or the
    /// printed times will be too long.
    pub async fn assert_fires(&self, job: &str, alerts: &[&str], cause: impl Future<Output = ()>) {
        for alert in alerts {
            assert!(
                !self.is_firing(job, alert),
                "{alert} fires in {job} before there is a cause"
            );
        }
        let begun = Instant::now();
        cause.await;
        self.wait_for_alerts(job, alerts, true, begun).await;
    }

    /// Runs `fix`, and waits until these alerts resolve.
    pub async fn assert_resolves(&self, job: &str, alerts: &[&str], fix: impl Future<Output = ()>) {
        let begun = Instant::now();
        fix.await;
        self.wait_for_alerts(job, alerts, false, begun).await;
        self.done
            .lock()
            .expect("nobody panicked")
            .extend(alerts.iter().map(|alert| (*alert).to_owned()));
    }

    fn is_firing(&self, job: &str, alert: &str) -> bool {
        self.firing
            .borrow()
            .contains(&(job.to_owned(), alert.to_owned()))
    }

    async fn wait_for_alerts(&self, job: &str, alerts: &[&str], fires: bool, begun: Instant) {
        let verb = if fires { "fires" } else { "ends" };
        for alert in alerts {
            let key = (job.to_owned(), (*alert).to_owned());
            let mut firing = self.firing.clone();
            let seen = timeout(
                WAIT_TIMEOUT,
                firing.wait_for(|firing| firing.contains(&key) == fires),
            )
            .await
            .is_ok();
            assert!(
                seen,
                "{alert} never {verb} in {job}; what fires: {:?}",
                *self.firing.borrow()
            );
            println!("{alert} {verb} after {:.1?}", begun.elapsed());
        }
    }

    /// Asserts that every alert fired and resolved, and that Prometheus logged no problem with the
    /// nodes or rules.
    pub fn check_coverage_and_log(&self) {
        assert_eq!(
            self.all,
            *self.done.lock().expect("nobody panicked"),
            "each alert fires and ends here"
        );
        let log = fs::read_to_string(&self.log).expect("the log");
        let is_trouble = |line: &&str| {
            ["level=warn", "level=error", "Append failed"]
                .iter()
                .any(|trouble| line.contains(trouble))
        };
        let trouble: Vec<&str> = log.lines().filter(is_trouble).take(20).collect();
        assert!(
            trouble.is_empty(),
            "Prometheus warns:\n{}",
            trouble.join("\n")
        );
        assert!(
            log.contains("Scrape failed"),
            "the level of the log shows what happens to scrapes"
        );
    }
}

/// Polls for firing alerts, and publishes them on the channel.
async fn poll_alerts(port: u16, sender: watch::Sender<Firing>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(text) = get(port, "/api/v1/alerts").await else {
            continue;
        };
        let Ok(answer) = serde_json::from_str::<Value>(&text) else {
            continue;
        };
        let Some(alerts) = answer["data"]["alerts"].as_array() else {
            continue;
        };
        let label =
            |alert: &Value, name: &str| alert["labels"][name].as_str().expect("a label").to_owned();
        let firing = alerts.iter().filter(|alert| alert["state"] == "firing");
        sender.send_replace(
            firing
                .map(|alert| (label(alert, "job"), label(alert, "alertname")))
                .collect(),
        );
    }
}
