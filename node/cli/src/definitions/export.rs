//! `quorate export`: prints the cluster's definitions as YAML or JSON.

use super::document::Document;
use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_bytes_line, print_json};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Export all namespaces as YAML; defaults and secrets are omitted:
    quorate export > definitions.yaml
  Export as JSON:
    quorate export -o json
")]
pub(crate) struct Args {
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(Args { options }: Args) -> Result<(), Failure> {
    let document = Document::fetch(&options.client()?, None).await?;
    if options.output == Format::Json {
        return print_json(&serde_json::json!(document));
    }
    let text =
        serde_saphyr::to_string(&document).map_err(|why| Failure::new(why.to_string(), "use -o json"))?;
    print_bytes_line(text.strip_suffix('\n').unwrap_or(&text).as_bytes())
}
