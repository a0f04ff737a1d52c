//! Every command of docs/http.md works against a follower, and prints what the page says.

use super::api_of;
use crate::harness::pages::{command_blocks, create_bin_dir};
use crate::harness::{Cluster, root};

#[test]
fn http_doc_examples_print_their_documented_output() {
    let cluster = Cluster::start(3, &[]);
    let follower = api_of(&cluster, cluster.follower()).url("");
    let page = std::fs::read_to_string(root().join("docs/http.md")).unwrap();
    let bin = create_bin_dir(cluster.dir());
    let blocks = command_blocks(&page.replace("http://localhost:7402", &follower));
    assert!(blocks.len() > 10);
    for block in blocks {
        if let Some(wrong) = block.run("docs/http.md", &cluster.endpoints(), &bin) {
            panic!("{wrong}");
        }
    }
}
