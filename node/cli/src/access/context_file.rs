//! The file of saved connection settings: `contexts.toml` in `$XDG_CONFIG_HOME/quorate` or
//! `~/.config/quorate`. Only its owner may read it.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::Failure;

/// A context's connection settings, named like the command-line options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
pub(crate) struct Context {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) endpoint: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ca_cert: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) client_cert: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) client_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
}

/// The contents of `contexts.toml`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Contexts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    pub(crate) context: BTreeMap<String, Context>,
}

impl Context {
    /// Returns the named context, or else the current one. With neither, returns an empty context.
    pub(crate) fn find(name: Option<&str>) -> Result<Self, Failure> {
        let mut all = Contexts::read()?;
        let Some(wanted) = name.map(str::to_owned).or(all.current) else {
            return Ok(Self::default());
        };
        all.context
            .remove(&wanted)
            .ok_or_else(|| unknown_context(&wanted))
    }
}

impl Contexts {
    pub(crate) fn read() -> Result<Self, Failure> {
        let Some(path) = directory()
            .map(|dir| dir.join("contexts.toml"))
            .filter(|path| path.exists())
        else {
            return Ok(Self::default());
        };
        let text = quorate_tls::secret(&path)
            .map_err(|e| Failure::usage(e.to_string(), "fix the file"))?;
        toml::from_str(&text)
            .map_err(|e| Failure::usage(format!("{}: {e}", path.display()), "fix the file"))
    }

    pub(crate) fn write(&self) -> Result<(), Failure> {
        let dir = directory().ok_or_else(|| {
            Failure::usage("HOME is not set", "set the HOME environment variable")
        })?;
        let text = toml::to_string(self).map_err(|e| Failure::new(e.to_string(), ""))?;
        let new = dir.join("contexts.toml.new");
        let path = dir.join("contexts.toml");
        let written = fs::create_dir_all(&dir).and_then(|()| {
            let file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&new);
            file?.write_all(text.as_bytes())?;
            fs::rename(&new, &path)
        });
        written.map_err(|e| {
            Failure::new(
                format!("failed to write {}: {e}", path.display()),
                "check the directory",
            )
        })
    }
}

pub(crate) fn directory() -> Option<PathBuf> {
    let of = |name: &str| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    of("XDG_CONFIG_HOME")
        .or_else(|| Some(of("HOME")?.join(".config")))
        .map(|dir| dir.join("quorate"))
}

pub(crate) fn unknown_context(name: &str) -> Failure {
    Failure::usage(
        format!("context {name:?} does not exist"),
        "see `quorate context list`",
    )
}

/// Formats a path for the contexts file, absolute if possible.
pub(crate) fn path_text(path: &Path) -> String {
    std::path::absolute(path)
        .unwrap_or_else(|_| path.to_owned())
        .display()
        .to_string()
}
