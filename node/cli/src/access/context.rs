//! `quorate context add|use|list|remove` and `quorate login`: named sets of connection settings.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;

use super::context_file::{Context, Contexts, directory, path_text, unknown_context};
use super::secret::To;
use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::table::table;
use crate::output::{Format, print_json, print_line, print_table};
use crate::units::duration;

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Save connection options as a named context, and make it the current one.
    Add(Named),
    /// Switch the current context.
    Use(Named),
    /// List all contexts.
    List(List),
    /// Delete a context.
    Remove(Named),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Save an endpoint as a context:
    quorate context add shop --endpoint http://127.0.0.1:7400
  Select a context for a single command:
    quorate context list --context shop
  Switch to a context, then delete it:
    quorate context use shop
    quorate context remove shop
")]
pub(crate) struct Named {
    /// Name of the context.
    name: String,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List the contexts, their endpoints, and which one is current:
    quorate context list
  Print JSON:
    quorate context list -o json
")]
pub(crate) struct List {
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Log in; without --password-file, the command prompts for the password:
    quorate login --user ada --password-file pw
  Log in for one hour:
    quorate login --user ada --password-file pw --ttl 1h
")]
pub(crate) struct Login {
    /// Lifetime of the token.
    #[arg(long, value_name = "DURATION", default_value = "12h", value_parser = duration)]
    ttl: Duration,
    #[command(flatten)]
    options: Options,
}

pub(crate) fn run(subcommand: Cmd) -> Result<(), Failure> {
    let mut all = Contexts::read()?;
    let (name, what, format) = match subcommand {
        Cmd::List(args) => return list(&all, args.options.output),
        Cmd::Add(Named { name, options }) => {
            // Never inherit settings from the current context: its token is for another cluster.
            let base = match options.named_context() {
                Some(base) => Context::find(Some(&base))?,
                None => all.context.get(&name).cloned().unwrap_or_default(),
            };
            all.context
                .insert(name.clone(), options.override_context(base));
            all.current = Some(name.clone());
            (name, "is now the current context", options.output)
        }
        Cmd::Use(Named { name, options }) => {
            if !all.context.contains_key(&name) {
                return Err(unknown_context(&name));
            }
            all.current = Some(name.clone());
            (name, "is now the current context", options.output)
        }
        Cmd::Remove(Named { name, options }) => {
            all.context
                .remove(&name)
                .ok_or_else(|| unknown_context(&name))?;
            all.current = all.current.filter(|current| *current != name);
            (name, "was removed", options.output)
        }
    };
    all.write()?;
    match format {
        Format::Json => print_json(&json!({ "name": name })),
        Format::Table => print_line(&format!("{name} {what}")),
    }
}

fn list(all: &Contexts, format: Format) -> Result<(), Failure> {
    let mut out = table(&["NAME", "USED", "ENDPOINT", "TOKEN FILE"]);
    for (name, context) in &all.context {
        let is_used = all.current.as_ref() == Some(name);
        if format == Format::Json {
            let endpoint = &context.endpoint;
            let token_file = &context.token_file;
            let object = json!({ "name": name, "used": is_used, "endpoint": endpoint, "token_file": token_file });
            print_json(&object)?;
            continue;
        }
        let shown = |value: &Option<String>| value.clone().unwrap_or_default();
        let used = if is_used { "yes" } else { "" };
        out.add_row([
            name.clone(),
            used.into(),
            shown(&context.endpoint),
            shown(&context.token_file),
        ]);
    }
    if format == Format::Json {
        Ok(())
    } else {
        print_table(&out)
    }
}

/// Exchanges a password for an expiring token, and saves it in the context.
pub(crate) async fn login(args: Login) -> Result<(), Failure> {
    let Login { ttl, options } = args;
    let users = options.connect_to(Needs::Shard(0)).await?.users();
    let Some((me, _)) = users.who_am_i().await? else {
        return Err(Failure::new(
            "authentication is disabled because the cluster has no users",
            "continue without logging in",
        ));
    };
    let dir = directory()
        .ok_or_else(|| Failure::usage("HOME is not set", "set the HOME environment variable"))?;
    fs::create_dir_all(&dir)
        .map_err(|e| Failure::new(format!("{}: {e}", dir.display()), "check the directory"))?;
    let token = users.new_token(&me.name);
    // Use the token's first characters to make the name unique. They reveal nothing about the rest
    // of the token.
    let name = format!("login-{}", &token.as_str()[4..12]);
    let path = dir.join(format!("{name}.token"));
    let adding = users.add_token(&me.name, &name, &token, Some(ttl));
    To::file(&path)
        .save_and_register(&token, adding, options.output)
        .await?;
    let mut all = Contexts::read()?;
    let current = options
        .named_context()
        .unwrap_or_else(|| all.current.get_or_insert_with(|| "default".into()).clone());
    let connection = Context {
        token_file: Some(path_text(&path)),
        ..options.resolve_connection()?
    };
    let before = all.context.insert(current, connection);
    let old = before.and_then(|before| before.token_file);
    let old = old
        .filter(|old| {
            all.context
                .values()
                .all(|other| other.token_file.as_ref() != Some(old))
        })
        .map(PathBuf::from);
    // Delete the old token file only if an earlier login created it and no other context uses it.
    if let Some(old) = old.filter(|old| old.parent() == Some(&dir)) {
        let _ = fs::remove_file(old); // the token expires anyway
    }
    all.write()
}
