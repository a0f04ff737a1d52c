use quorate_machine::command::{Layout, NodeEntry};

use super::super::{NodeView, ShardView, View};

/// Builds nodes `n0`, `n1` and so on in these zones. The first `members` of them are members of
/// shard 0.
fn cluster(zones: &str, members: usize, voters: u32) -> (View, Layout) {
    let mut view = View::default();
    let mut layout = Layout {
        voters,
        ..Layout::default()
    };
    for (nth, zone) in zones.chars().enumerate() {
        let node = NodeView {
            is_up: true,
            is_lost: false,
            can_lead: true,
            is_member: nth < members,
            lacks_kafka: false,
            free_bytes: 1000,
        };
        view.nodes.insert(format!("n{nth}"), node);
        layout.put_node(NodeEntry {
            name: format!("n{nth}"),
            id: nth as u64,
            zone: zone.into(),
            is_data_node: nth >= members,
            ..NodeEntry::default()
        });
    }
    (view, layout)
}

fn start_next_role_change(view: &View, layout: &mut Layout) -> String {
    let step = view.start_role_change(layout);
    step.map_or_else(String::new, |it| format!("{}>{}", it.from, it.to))
}

fn node<'a>(view: &'a mut View, name: &str) -> &'a mut NodeView {
    view.nodes.get_mut(name).expect("a node")
}

#[test]
fn lost_member_is_replaced_from_its_zone_by_a_node_with_space() {
    let (mut view, mut layout) = cluster("abcabcc", 3, 3);
    view.shards.insert(
        0,
        ShardView {
            leader: "n0".into(),
            bytes: 100,
            ..ShardView::default()
        },
    );
    *node(&mut view, "n2") = NodeView::default();
    assert_eq!(
        start_next_role_change(&view, &mut layout),
        "",
        "it is only down"
    );
    node(&mut view, "n2").is_lost = true;
    node(&mut view, "n5").free_bytes = 150;
    assert_eq!(start_next_role_change(&view, &mut layout), "n2>n6");
    assert_eq!(start_next_role_change(&view, &mut layout), "");
    node(&mut view, "n6").is_up = false;
    assert_eq!(start_next_role_change(&view, &mut layout), ">n3");
    assert!(!layout.nodes[6].changes_role);
}

#[test]
fn nothing_changes_without_a_number_of_voters_or_without_a_successor() {
    for (zones, voters) in [("abca", 0), ("abc", 3)] {
        let (mut view, mut layout) = cluster(zones, 3, voters);
        view.nodes.remove("n2");
        let before = layout.clone();
        assert_eq!(start_next_role_change(&view, &mut layout), "");
        assert_eq!(layout, before);
    }
}

#[test]
fn surplus_members_restart_one_at_a_time_and_only_while_all_nodes_are_ready() {
    let (mut view, mut layout) = cluster("aabbc", 5, 3);
    node(&mut view, "n0").can_lead = false;
    assert_eq!(start_next_role_change(&view, &mut layout), "");
    node(&mut view, "n0").can_lead = true;
    assert_eq!(start_next_role_change(&view, &mut layout), "n3>");
    assert_eq!(start_next_role_change(&view, &mut layout), "");
    layout.nodes[3].changes_role = false;
    layout.nodes[3].is_data_node = true;
    assert_eq!(
        start_next_role_change(&view, &mut layout),
        "",
        "n3 has not restarted"
    );
    node(&mut view, "n3").is_member = false;
    assert_eq!(start_next_role_change(&view, &mut layout), "n1>");
}

#[test]
fn demotion_is_needless_once_the_member_is_back_and_its_successor_is_gone() {
    let (mut view, mut layout) = cluster("abcc", 3, 3);
    let live = view.nodes.remove("n2").expect("a node");
    assert_eq!(start_next_role_change(&view, &mut layout), "n2>n3");
    let successor = layout.nodes.pop().expect("a node");
    assert_eq!(view.needless_demotions(&layout).count(), 0);
    view.nodes.insert("n2".into(), live);
    assert_eq!(view.needless_demotions(&layout).count(), 1);
    layout.nodes.push(successor);
    assert_eq!(view.needless_demotions(&layout).count(), 0);
}

#[test]
fn nodes_without_kafka_are_promoted_last_and_demoted_first() {
    let (mut view, mut layout) = cluster("aaaaa", 3, 3);
    view.nodes.remove("n2");
    node(&mut view, "n3").lacks_kafka = true;
    assert_eq!(start_next_role_change(&view, &mut layout), "n2>n4");

    let (mut view, mut layout) = cluster("aaaa", 4, 3);
    node(&mut view, "n1").lacks_kafka = true;
    assert_eq!(start_next_role_change(&view, &mut layout), "n1>");
}
