//! `quorate debug bundle`: collects diagnostics from all members into one archive for a bug report.

use std::fs::{OpenOptions, Permissions};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::{join, join_all};
use quorate_client::{Cluster, Diagnosis, Error, Member, Reason};
use serde_json::json;

use crate::Failure;
use crate::cluster::{status, version};
use crate::options::Options;
use crate::output::{Format, print_json, print_line, warn};

/// The longest wait for a member or the leader. It is short, because an unreachable node may be the
/// very problem to diagnose.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The directory in the archive.
const ROOT: &str = "quorate-bundle";

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Collect the status, versions, settings, logs and metrics of all members into one archive.
    ///
    /// The archive contains names and addresses, but no messages or credentials.
    #[command(after_help = "\
Examples:
  Create a bundle and list its files:
    quorate debug bundle problem.tar
    tar tf problem.tar
")]
    Bundle {
        /// Path of the tar archive. An existing file is overwritten.
        #[arg(default_value = "quorate-bundle.tar")]
        file: PathBuf,
        #[command(flatten)]
        options: Options,
    },
}

/// The archive's files by name, and the items that could not be collected.
#[derive(Default)]
struct Bundle {
    files: Vec<(String, String)>,
    missing: Vec<String>,
}

pub(crate) async fn run(Cmd::Bundle { file, options }: Cmd) -> Result<(), Failure> {
    let bundle = Bundle::gather(&options.client_with_max_timeout(WAIT_TIMEOUT)?.cluster()).await?;
    let unwritten = |e| {
        Failure::new(
            format!("failed to write {}: {e}", file.display()),
            "choose another file",
        )
    };
    bundle.write(&file).map_err(unwritten)?;
    let file = file.display().to_string();
    match options.output {
        Format::Json => print_json(&json!({ "file": file, "missing": bundle.missing })),
        Format::Table => {
            bundle
                .missing
                .iter()
                .for_each(|what| warn(&format!("{what} is missing: see its .error file")));
            print_line(&format!("wrote the bundle to {file}"))
        }
    }
}

impl Bundle {
    async fn gather(cluster: &Cluster) -> Result<Self, Error> {
        let members = cluster.members().await?.members;
        let reports = join_all(members.iter().map(|member| cluster.diagnose(member)));
        let (reports, (replicas, versions)) =
            join(reports, join(cluster.status(), cluster.version())).await;
        let mut bundle = Self::default();
        if let Some(replicas) = bundle.record_if_error("status", replicas)? {
            let lines = replicas
                .iter()
                .map(|replica| format!("{}\n", status::to_json(replica)));
            bundle.files.push(("status.jsonl".into(), lines.collect()));
        }
        if let Some(seen) = bundle.record_if_error("versions", versions)? {
            let lines = seen
                .members
                .iter()
                .map(|one| format!("{}\n", version::to_json(one, seen.active)));
            bundle
                .files
                .push(("versions.jsonl".into(), lines.collect()));
        }
        for (Member { name, .. }, report) in members.iter().zip(reports) {
            if let Some(Diagnosis {
                program,
                settings,
                log,
                metrics,
            }) = bundle.record_if_error(name, report)?
            {
                let texts = [
                    ("program.txt", program + "\n"),
                    ("settings.toml", settings),
                    ("log.txt", log),
                    ("metrics.txt", metrics),
                ];
                bundle
                    .files
                    .extend(texts.map(|(file, text)| (format!("{name}/{file}"), text)));
            }
        }
        Ok(bundle)
    }

    /// Records an error in the bundle. Only a permission error fails the whole command.
    fn record_if_error<T>(
        &mut self,
        what: &str,
        answer: Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        match answer {
            Err(error) if error.reason() != Some(&Reason::PermissionDenied) => {
                self.files
                    .push((format!("{what}.error"), format!("{error}\n")));
                self.missing.push(what.to_owned());
                Ok(None)
            }
            answer => answer.map(Some),
        }
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)?;
        if file.metadata()?.is_file() {
            // `mode` applies only to a new file, so restrict an existing one too.
            file.set_permissions(Permissions::from_mode(0o600))?;
        }
        // The entries inherit the archive's owner and modification time.
        let mut header = tar::Header::new_gnu();
        header.set_metadata(&file.metadata()?);
        header.set_entry_type(tar::EntryType::Regular);
        let mut archive = tar::Builder::new(file);
        for (name, text) in &self.files {
            header.set_size(text.len() as u64);
            archive.append_data(
                &mut header.clone(),
                format!("{ROOT}/{name}"),
                text.as_bytes(),
            )?;
        }
        archive.finish()
    }
}
