//! Generates the lists of error reasons.

use super::tables::Reason;
use super::text::{python_doc, rust_doc, to_pascal_case, typescript_doc};

pub fn render(list: &str, reasons: &[Reason]) -> Option<String> {
    let is_listed = |it: &&Reason| !it.skip.iter().any(|client| list.starts_with(client));
    let listed = reasons.iter().filter(is_listed);
    listed
        .map(|it| Some(render_row(list, it)? + "\n"))
        .collect()
}

fn render_row(list: &str, reason: &Reason) -> Option<String> {
    let Reason {
        code,
        doc,
        action,
        retry,
        ..
    } = reason;
    let name = to_pascal_case(code);
    Some(match list {
        "server-reasons" => format!("{}\n{name} = {code:?}, {retry}, {action:?};", rust_doc(doc)),
        "grpc-codes" => format!("Reason::{name} => Code::{},", reason.grpc),
        "http-statuses" => format!("Reason::{name} => StatusCode::{},", reason.http),
        "rust-reasons" => format!("{}\n{name} = {code:?},", rust_doc(doc)),
        "python-reasons" => {
            let doc = python_doc(doc).replace('\n', "\n    ");
            format!("class {name}Error(QuorateError):\n    {doc}\n\n")
        }
        "typescript-reasons" => format!(
            "{}
export class {name}Error extends QuorateError {{
  static override readonly reason = '{code}';
  declare readonly reason: '{code}';
}}",
            typescript_doc(doc)
        ),
        _ => return None,
    })
}
