//! The synthetic series on which `promql.rs` evaluates the alerts.

/// The series of three healthy nodes: a metric with its labels, its value on the leader n1, and its
/// value on the others.
pub const HEALTHY_SERIES: [(&str, &str, &str); 32] = [
    ("quorate_build_info commit=1", "1", "1"),
    ("quorate_cluster_info cluster_id=c1", "1", "1"),
    ("quorate_ready check=in_touch", "1", "1"),
    ("quorate_ready check=not_drained", "1", "1"),
    ("quorate_leader shard=0", "1", "0"),
    ("quorate_raft_term shard=0", "7", "7"),
    ("quorate_log_stalled_seconds shard=0", "0", "0"),
    ("quorate_room_bytes shard=0", "9000", "9000"),
    ("quorate_reserve_bytes shard=0", "100", "100"),
    ("quorate_members shard=0 role=voter", "3", ""),
    (
        "quorate_member_answers shard=0 member=n2 role=voter",
        "1",
        "",
    ),
    (
        "quorate_member_answers shard=0 member=n3 role=voter",
        "1",
        "",
    ),
    (
        "quorate_member_lag_entries shard=0 member=n2 role=voter",
        "5",
        "",
    ),
    (
        "quorate_member_clock_ahead_seconds shard=0 member=n2 role=voter",
        "-0.02",
        "",
    ),
    (
        "quorate_member_clock_ahead_seconds shard=0 member=n3 role=voter",
        "0.3",
        "",
    ),
    ("quorate_refusing_new_bytes shard=0", "0", ""),
    ("quorate_catalogue_age_seconds", "0", "1"),
    (
        "quorate_certificate_expiry_timestamp_seconds",
        "9000000",
        "0",
    ),
    ("quorate_failed_logins_total", "7", "0"),
    ("quorate_failed_backups_total", "4", "0"),
    ("quorate_backup_timestamp_seconds", "0", "0"),
    ("quorate_backup_interval_seconds", "0", "0"),
    ("quorate_namespace_used resource=keys", "80", ""),
    ("quorate_namespace_limit resource=keys", "100", ""),
    ("quorate_queue_ready queue=q", "3", ""),
    ("quorate_queue_leased queue=q", "0", ""),
    ("quorate_queue_delayed queue=q", "0", ""),
    ("quorate_queue_parked queue=q", "0", ""),
    ("quorate_queue_pending_copies queue=q", "0", ""),
    ("quorate_transit_blocked_seconds shard=0", "0", ""),
    ("quorate_queue_consumers queue=q", "1", ""),
    ("quorate_queue_oldest_age_seconds queue=q", "20", ""),
];

/// A test case: a list of changes to the healthy series, and the alerts that must fire at given
/// minutes. No alert may fire at minute 8. Each change has a series prefix and per-minute values in
/// promtool's notation. In a prefix, `n` matches all nodes; a prefix that matches nothing adds a
/// series. In the values, `=` stands for the healthy value.
pub type Case = (
    &'static [(&'static str, &'static str)],
    &'static [(u32, &'static [&'static str])],
);

pub const CASES: [Case; 53] = [
    // The leader fails, and the others find no new one for a while.
    (
        &[
            ("n1 ", "=x9 stale"),
            ("n2 quorate_ready check=in_touch", "1x9 0x19 1x30"),
            ("n3 quorate_ready check=in_touch", "1x9 0x19 1x30"),
            ("n2 quorate_leader", "0x29 1x30"),
        ],
        &[
            (12, &["QuorateNoLeader"]),
            (25, &["QuorateNoLeader", "QuorateNodeNotReady"]),
            (40, &[]),
        ],
    ),
    // The leader is cut off, and still believes that it leads.
    (
        &[("n1 quorate_ready check=in_touch", "1x9 0x5 1x30")],
        &[(12, &["QuorateNoLeader"]), (20, &[])],
    ),
    // All nodes are down at once.
    (
        &[("n", "=x9 stale _x59 =x9")],
        &[
            (12, &["QuorateNoLeader"]),
            (65, &["QuorateNoLeader"]),
            (75, &[]),
        ],
    ),
    // A leader change needs no alert.
    (
        &[
            ("n1 quorate_leader", "1x9 0x30"),
            ("n2 quorate_leader", "0x9 1x30"),
            ("n1 quorate_member", "=x9 stale"),
            ("n2 quorate_members shard=0 role=voter", "_x10 3x30"),
            (
                "n2 quorate_member_answers shard=0 member=n1 role=voter",
                "_x10 1x30",
            ),
        ],
        &[(11, &[]), (16, &[]), (30, &[])],
    ),
    // One of three voters is silent, across a leader change.
    (
        &[
            ("n1 quorate_leader", "1x24 0x30"),
            ("n2 quorate_leader", "0x24 1x30"),
            ("n1 quorate_members", "3x24 stale"),
            (
                "n1 quorate_member_answers shard=0 member=n2 role=voter",
                "1x24 stale",
            ),
            (
                "n1 quorate_member_answers shard=0 member=n3 role=voter",
                "1x9 0x14 stale",
            ),
            ("n2 quorate_members shard=0 role=voter", "_x26 3x30"),
            (
                "n2 quorate_member_answers shard=0 member=n3 role=voter",
                "_x26 0x13 1x20",
            ),
        ],
        &[
            (16, &["QuorateMemberSilent"]),
            (22, &["QuorateMemberSilent", "QuorateQuorumCritical"]),
            (25, &["QuorateMemberSilent", "QuorateQuorumCritical"]),
            (28, &["QuorateMemberSilent", "QuorateQuorumCritical"]),
            (45, &[]),
        ],
    ),
    // A silent learner does not endanger the quorum.
    (
        &[(
            "n1 quorate_member_answers shard=0 member=n4 role=learner",
            "_x10 0x60",
        )],
        &[(30, &["QuorateMemberSilent"])],
    ),
    // One of five voters is silent.
    (
        &[
            ("n1 quorate_members", "5x60"),
            (
                "n1 quorate_member_answers shard=0 member=n3 role=voter",
                "1x9 0x60",
            ),
        ],
        &[(30, &["QuorateMemberSilent"])],
    ),
    (
        &[("n1 quorate_member_lag_entries", "5x9 20000x19 5x30")],
        &[(22, &["QuorateMemberLags"]), (35, &[])],
    ),
    (
        &[("n2 quorate_ready check=not_drained", "1x9 0x19 1x30")],
        &[(22, &["QuorateNodeNotReady"]), (35, &[])],
    ),
    (
        &[("n quorate_raft_term", "7x39 13x60")],
        &[(42, &["QuorateLeadershipUnstable"]), (75, &[])],
    ),
    (
        &[
            ("n quorate_cluster_info", "1x9 stale"),
            ("n1 quorate_cluster_info cluster_id=c2", "_x10 1x90"),
        ],
        &[(12, &["QuorateClusterChanged"]), (90, &[])],
    ),
    (
        &[
            ("n3 quorate_build_info commit=1", "1x9 stale _x159 1x30"),
            ("n3 quorate_build_info commit=2", "_x10 1x159 stale"),
        ],
        &[(120, &[]), (140, &["QuorateVersionsDiffer"]), (180, &[])],
    ),
    (
        &[("n1 quorate_refusing_new_bytes", "0x9 1x9 0x30")],
        &[(12, &["QuorateNewBytesRefused"]), (25, &[])],
    ),
    (
        &[(
            "n1 quorate_refused_batches_total reason=NO_SPACE",
            "_x9 1+5x9 50x40",
        )],
        &[(14, &["QuorateNewBytesRefused"]), (35, &[])],
    ),
    (
        &[("n2 quorate_room_bytes", "9000x9 50x9 9000x30")],
        &[(16, &["QuorateDiskShort"]), (25, &[])],
    ),
    (
        &[("n2 quorate_room_bytes", "9000x9 150x19 9000x30")],
        &[(22, &["QuorateDiskLow"]), (35, &[])],
    ),
    (
        &[("n2 quorate_room_bytes", "9000x9 9000-10x99 8000x200")],
        &[(60, &[]), (90, &["QuorateDiskFills"]), (200, &[])],
    ),
    // The Raft log grew until it was purged, so the disk is not filling up.
    (
        &[("n2 quorate_room_bytes", "9000x9 9000-20x9 8800x200")],
        &[(80, &[]), (110, &[])],
    ),
    (
        &[("n2 quorate_log_stalled", "0x9 30+60x9 0x30")],
        &[(12, &["QuorateLogStalled"]), (25, &[])],
    ),
    (
        &[
            (
                "n1 quorate_publish_seconds_bucket le=0.256",
                "0+60x9 600x29 660+60x30",
            ),
            ("n1 quorate_publish_seconds_bucket le=1.024", "0+60x80"),
            ("n1 quorate_publish_seconds_bucket le=+Inf", "0+60x80"),
        ],
        &[(30, &["QuorateSlowPublishes"]), (55, &[])],
    ),
    // The test's clock starts at the Unix epoch.
    (
        &[(
            "n1 quorate_certificate_expiry_timestamp_seconds",
            "9000000x9 1000000x9 9000000x30",
        )],
        &[(12, &["QuorateCertificateExpires"]), (25, &[])],
    ),
    (
        &[(
            "n1 quorate_member_clock_ahead_seconds shard=0 member=n2",
            "-0.02x9 -1.5x19 -0.02x30",
        )],
        &[(12, &[]), (18, &["QuorateClocksDiffer"]), (35, &[])],
    ),
    (
        &[
            (
                "n2 quorate_log_sync_seconds_bucket le=0.256",
                "0+60x9 600x29 660+60x30",
            ),
            ("n2 quorate_log_sync_seconds_bucket le=1.024", "0+60x80"),
            ("n2 quorate_log_sync_seconds_bucket le=+Inf", "0+60x80"),
        ],
        &[(30, &["QuorateDiskSlow"]), (55, &[])],
    ),
    (
        &[("n2 quorate_failed_logins", "0x9 20+20x9 200x30")],
        &[(11, &[]), (16, &["QuorateLoginsFail"]), (35, &[])],
    ),
    (
        &[("n1 quorate_failed_backups", "4x9 5+1x9 14x30")],
        &[(14, &["QuorateBackupsFail"]), (35, &[])],
    ),
    // One backup fails, but its retry succeeds.
    (&[("n1 quorate_failed_backups", "4x9 5x30")], &[(14, &[])]),
    // The first backup succeeds after an hour.
    (
        &[
            ("n quorate_backup_interval", "600x99"),
            ("n1 quorate_backup_timestamp", "0x59 3600+60x39"),
        ],
        &[(45, &[]), (55, &["QuorateBackupOld"]), (65, &[])],
    ),
    (
        &[("n1 quorate_queue_parked", "0x9 3x90")],
        &[(13, &["QuorateParkedGrow"]), (50, &[])],
    ),
    // A workflow run is parked. The alert for parked runs lasts until the run is resumed, unlike
    // the alert for parked messages.
    (
        &[
            (
                "n1 quorate_workflow_runs queue=q state=parked",
                "0x9 3x49 0x30",
            ),
            ("n1 quorate_queue_parked", "0x9 3x49 0x30"),
        ],
        &[
            (13, &["QuorateRunsParked"]),
            (55, &["QuorateRunsParked"]),
            (65, &[]),
        ],
    ),
    (
        &[("n1 quorate_queue_pending_copies", "0x9 3x19 0x30")],
        &[(13, &[]), (17, &["QuorateCopiesPending"]), (40, &[])],
    ),
    (
        &[("n1 quorate_transit_blocked", "0x9 60+60x19 0x30")],
        &[(13, &[]), (17, &["QuorateTransitBlocked"]), (40, &[])],
    ),
    // A namespace nears its quota, which is then raised.
    (
        &[
            ("n1 quorate_namespace_used", "80x9 81x60"),
            ("n1 quorate_namespace_limit", "100x29 200x40"),
        ],
        &[(13, &[]), (17, &["QuorateNamespaceNearLimit"]), (40, &[])],
    ),
    // A new subscription that already has parked messages.
    (
        &[("n1 quorate_queue_parked queue=new", "_x10 3x90")],
        &[(13, &["QuorateParkedGrow"]), (50, &[])],
    ),
    (
        &[("n1 quorate_queue_consumers", "1x9 0x29 1x30")],
        &[(20, &[]), (27, &["QuorateQueueNotConsumed"]), (45, &[])],
    ),
    (
        &[(
            "n1 quorate_queue_oldest_age_seconds",
            "20x9 4000+60x19 20x30",
        )],
        &[(22, &["QuorateQueueBehind"]), (35, &[])],
    ),
    // One of a data shard's three voters is silent. The same node still answers in shard 0, which
    // has five voters.
    (
        &[
            ("n1 quorate_members", "5x60"),
            ("n2 quorate_members shard=1 role=voter", "3x60"),
            (
                "n2 quorate_member_answers shard=1 member=n3 role=voter",
                "1x9 0x19 1x30",
            ),
        ],
        &[
            (22, &["QuorateMemberSilent", "QuorateQuorumCritical"]),
            (35, &[]),
        ],
    ),
    // Two nodes are silent, but no shard has both.
    (
        &[
            ("n1 quorate_members", "5x60"),
            ("n1 quorate_member_answers shard=0 member=n3", "1x9 0x50"),
            ("n2 quorate_members shard=1 role=voter", "5x60"),
            (
                "n2 quorate_member_answers shard=1 member=n6 role=voter",
                "1x9 0x50",
            ),
        ],
        &[(30, &["QuorateMemberSilent"])],
    ),
    // A data shard's leader has lost its majority. The leader's node still reports ready, because
    // shard 0 is healthy.
    (
        &[
            ("n2 quorate_leader shard=1", "1x60"),
            ("n2 quorate_members shard=1 role=voter", "3x60"),
            (
                "n2 quorate_member_answers shard=1 member=n4 role=voter",
                "1x9 0x3 1x30",
            ),
            (
                "n2 quorate_member_answers shard=1 member=n5 role=voter",
                "1x9 0x3 1x30",
            ),
        ],
        &[(12, &["QuorateNoLeader"]), (20, &[])],
    ),
    // All nodes of a data shard are down.
    (
        &[
            ("n4 quorate_ready check=in_touch", "1x9 stale _x18 1x30"),
            ("n4 quorate_leader shard=1", "1x9 stale _x18 1x30"),
            ("n1 quorate_shards state=leaderless", "0x9 1x19 0x30"),
        ],
        &[
            (12, &["QuorateNoLeader"]),
            (25, &["QuorateNoLeader"]),
            (35, &[]),
        ],
    ),
    // A shard that did not form is abandoned.
    (
        &[("n2 quorate_leader shard=2", "_x10 0 stale")],
        &[(14, &[]), (30, &[])],
    ),
    // A growing replica moves to another node.
    (
        &[
            ("n2 quorate_room_bytes shard=1", "9000x9 9000-100x39 stale"),
            ("n2 quorate_reserve_bytes shard=1", "100x49 stale"),
        ],
        &[(75, &[])],
    ),
    (
        &[("n1 quorate_nodes state=down", "0x9 1x19 0x30")],
        &[(22, &["QuorateNodeDown"]), (35, &[])],
    ),
    (
        &[("n2 quorate_catalogue_age", "1x9 60+60x9 1x30")],
        &[(17, &["QuorateCatalogueOld"]), (25, &[])],
    ),
    (
        &[("n1 quorate_shards state=lagging", "0x9 1x9 0x30")],
        &[(17, &["QuorateShardsLagging"]), (25, &[])],
    ),
    (
        &[("n1 quorate_shards state=moving", "0x34 1x34 0x30")],
        &[(60, &[]), (68, &["QuorateShardStuck"]), (75, &[])],
    ),
    // One replica move follows another, which must not look like a single stuck move.
    (
        &[
            ("n1 quorate_shards state=moving", "0x34 1x60"),
            ("n2 quorate_leader shard=1", "_x55 1x30"),
        ],
        &[(68, &[]), (80, &[])],
    ),
    (
        &[
            ("r1 quorate_outbox_active", "1x60"),
            ("r1 quorate_outbox_oldest_age_seconds", "0x9 60+60x19 0x30"),
        ],
        &[(19, &[]), (24, &["QuorateOutboxStalled"]), (35, &[])],
    ),
    // A standby outbox relay takes over. The formerly active relay keeps reporting the last backlog
    // age that it saw.
    (
        &[
            ("r1 quorate_outbox_active", "1x9 0x50"),
            ("r1 quorate_outbox_oldest_age_seconds", "0x8 700x50"),
            ("r2 quorate_outbox_active", "0x9 1x50"),
            ("r2 quorate_outbox_oldest_age_seconds", "0x60"),
        ],
        &[(13, &[]), (30, &[])],
    ),
    // One outbox relay loses its database, and another does not.
    (
        &[
            ("r1 quorate_outbox_active relay=outbox-a", "1x9 0x9 1x30"),
            ("r2 quorate_outbox_active relay=outbox-b", "1x50"),
        ],
        &[(13, &["QuorateOutboxStalled"]), (25, &[])],
    ),
    // One relay exits at every start, and later the other too. Then they are removed.
    (
        &[
            ("r1 up relay=outbox-a", "0x19 stale"),
            ("r2 up relay=outbox-a", "1x9 0x9 stale"),
            ("r2 quorate_outbox_active relay=outbox-a", "1x9 stale"),
        ],
        &[(13, &["QuorateOutboxStalled"]), (25, &[])],
    ),
    // After the endpoint's outage, only one push relay has a message to deliver.
    (
        &[
            (
                "r1 quorate_push_endpoint_down relay=push-a",
                "0x9 1x19 0x30",
            ),
            ("r2 quorate_push_endpoint_down relay=push-a", "0x9 1x50"),
            ("r3 quorate_push_endpoint_down relay=push-b", "0x60"),
        ],
        &[(18, &[]), (22, &["QuoratePushEndpointDown"]), (35, &[])],
    ),
    // With total order, the standby push relay makes no requests, so it never sees the endpoint as
    // down.
    (
        &[
            ("r1 quorate_push_endpoint_down", "1x60"),
            ("r2 quorate_push_endpoint_down", "0x60"),
            ("r1 quorate_push_requests_total outcome=postponed", "0+3x60"),
        ],
        &[(5, &[]), (15, &["QuoratePushEndpointDown"])],
    ),
    // A short outage of a push endpoint needs no alert.
    (
        &[("r1 quorate_push_endpoint_down", "0x9 1x5 0x30")],
        &[(14, &[]), (22, &[])],
    ),
];
