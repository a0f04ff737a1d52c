//! Every public RPC has a client method and is documented.

use std::collections::BTreeMap;
use std::fs;

use super::sources::{assert_none, sources};
use crate::run::root;

/// Maps each public RPC, named `Service.Method`, to its request type.
fn public_rpcs() -> BTreeMap<String, String> {
    let wire = fs::read_to_string(root().join("proto/descriptors.txt")).expect("the wire as text");
    let call = |line: &str| {
        let (asked, _) = line.strip_prefix("call quorate.v1.")?.split_once(" -> ")?;
        Some((
            asked.split_once(' ')?.0.replace('/', "."),
            asked.rsplit_once('.')?.1.to_owned(),
        ))
    };
    wire.lines().filter_map(call).collect()
}

#[test]
fn every_rpc_has_a_client_method() {
    let client: String = sources()
        .iter()
        .filter(|source| source.path.starts_with("client/src/"))
        .map(|source| source.non_test_text().to_owned())
        .collect();
    let missing: Vec<String> = public_rpcs()
        .into_iter()
        .filter(|(_, request)| !client.contains(&format!("v1::{request} {{")))
        .map(|(call, _)| call)
        .collect();
    assert_none(
        &missing,
        "client/src/ makes no such call: give a handle a method for it",
    );
}

#[test]
fn every_rpc_is_documented() {
    let page = fs::read_to_string(root().join("docs/protocol.md")).expect("the page");
    let missing: Vec<String> = public_rpcs()
        .into_keys()
        .filter(|call| !page.contains(call))
        .collect();
    assert_none(&missing, "describe these RPCs in docs/protocol.md");
}
