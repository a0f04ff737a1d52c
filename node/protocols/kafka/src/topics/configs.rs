//! Describes and changes the configuration of topics, groups and brokers.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs_response,
    incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;
use quorate_machine::command::{LogConfig, Permission};
use quorate_service::Context;

use crate::caller::usage::distinct;
use crate::caller::{Caller, permit};
use crate::cluster::broker_id;
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::{ITEM_BYTES, RETENTION_MS, SESSION_TIMEOUT_MS, TRANSACTION_TIMEOUT_MS_MAX};
use crate::settings::{self, Configs, Table, Values};
use crate::wire::text;
use crate::{groups, topics};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

/// Kafka's operation (set, delete, append, subtract), a name and a value.
type Change<'a> = (i8, &'a str, Option<&'a StrBytes>);

fn config_entry(
    name: &str,
    value: &str,
    config_source: i8,
    config_type: i8,
    read_only: bool,
) -> DescribeConfigsResourceResult {
    let name = text(name);
    let value = Some(text(value));
    build!(DescribeConfigsResourceResult {
        name,
        value,
        config_source,
        config_type,
        read_only,
        documentation: None
    })
}

fn config_entries(
    table: Table,
    given: &[LogConfig],
    source: i8,
    read_only: bool,
) -> Vec<DescribeConfigsResourceResult> {
    let one = |((name, value, is_set), known): ((_, _, bool), &(_, _, Values))| {
        config_entry(
            name,
            value,
            if is_set {
                source
            } else {
                settings::config_source_code(false)
            },
            known.2.type_code(),
            read_only,
        )
    };
    Configs::new(table, given)
        .all()
        .zip(table)
        .map(one)
        .collect()
}

async fn broker_configs(
    caller: &Caller,
    context: &Context,
    id: &str,
) -> Vec<DescribeConfigsResourceResult> {
    let view = caller
        .gateway
        .brokers
        .view(caller.login.listener, &[])
        .await;
    let broker = view
        .brokers
        .iter()
        .find(|it| id.parse() == Ok(broker_id(it.node)));
    let listener = broker
        .map(|it| format!("CLIENT://{}:{}", it.host, it.port))
        .unwrap_or_default();
    let config = &caller.gateway.config;
    let topic = Configs::new(settings::TOPIC, &[]);
    let replicas = caller.service().replica_nodes(context.shard()).len();
    let all: [(&str, &dyn ToString); 15] = [
        ("advertised.listeners", &listener),
        ("auto.create.topics.enable", &config.auto_creates),
        ("num.partitions", &config.partitions),
        ("default.replication.factor", &replicas),
        ("min.insync.replicas", &(replicas / 2 + 1)),
        ("delete.topic.enable", &true),
        ("log.cleanup.policy", &topic.text("cleanup.policy")),
        ("log.retention.ms", &topic.text("retention.ms")),
        ("log.retention.bytes", &topic.text("retention.bytes")),
        (
            "log.message.timestamp.type",
            &topic.text("message.timestamp.type"),
        ),
        ("message.max.bytes", &topic.text("max.message.bytes")),
        ("offsets.retention.minutes", &(RETENTION_MS / 60_000)),
        ("group.min.session.timeout.ms", SESSION_TIMEOUT_MS.start()),
        ("group.max.session.timeout.ms", SESSION_TIMEOUT_MS.end()),
        ("transaction.max.timeout.ms", &TRANSACTION_TIMEOUT_MS_MAX),
    ];
    all.into_iter()
        .map(|(name, value)| config_entry(name, &value.to_string(), 4, 2, true))
        .collect()
}

pub(crate) async fn describe(
    caller: &Caller,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let home = caller.admit_caught_up().await;
    let mut results = Vec::new();
    for one in request.resources {
        let find = async {
            caller.charge_steps(1).await?;
            let context = home.clone()?;
            let name = one.resource_name.as_str();
            let asked = one
                .configuration_keys
                .as_ref()
                .map(Vec::len)
                .filter(|count| *count > 0);
            caller.reserve(asked.unwrap_or(usize::MAX).min(settings::TOPIC.len()) * ITEM_BYTES)?;
            match one.resource_type {
                TOPIC if !topics::is_name(name) => Err(Code::InvalidTopicException.into()),
                TOPIC => Ok(match caller.service().log(&context, name)?.settings {
                    Some(own) => config_entries(
                        settings::TOPIC,
                        &own.configs,
                        settings::config_source_code(true),
                        false,
                    ),
                    None => config_entries(
                        settings::TOPIC,
                        &[LogConfig {
                            name: "retention.ms".into(),
                            value: "-1".into(),
                        }],
                        1,
                        true,
                    ),
                }),
                GROUP => Ok(config_entries(
                    settings::GROUP,
                    &groups::admin::configs(caller, &context, name).await?,
                    8,
                    false,
                )),
                BROKER => Ok(broker_configs(caller, &context, name).await),
                _ => Err(Fault::new(
                    Code::InvalidRequest,
                    "only topics, groups and brokers have a configuration",
                )),
            }
        };
        let found = find.await.map_err(Fault::for_controller);
        let error_code = found.code();
        let error_message = found.message();
        let mut configs = found.unwrap_or_default();
        configs.retain(|it| {
            one.configuration_keys
                .as_ref()
                .is_none_or(|keys| keys.is_empty() || keys.contains(&it.name))
        });
        configs.shrink_to_fit();
        if caller.version == 0 {
            // In DescribeConfigs version 0, `config_source` is a flag that says whether the value
            // is the default.
            configs.iter_mut().for_each(|it| {
                it.config_source = (it.config_source == settings::config_source_code(false)).into()
            });
        }
        let resource_type = one.resource_type;
        let resource_name = one.resource_name;
        results.push(build!(DescribeConfigsResult {
            error_code,
            error_message,
            resource_type,
            resource_name,
            configs
        }));
    }
    build!(DescribeConfigsResponse { results })
}

pub(crate) async fn alter(caller: &Caller, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let mut responses = Vec::new();
    for one in &request.resources {
        let changes = Vec::from_iter(one.configs.iter().map(|it| {
            (
                it.value.is_none().into(),
                it.name.as_str(),
                it.value.as_ref(),
            )
        }));
        let done = change_configs(
            caller,
            one.resource_type,
            &one.resource_name,
            true,
            &changes,
            request.validate_only,
        )
        .await;
        responses.push(build!(
            alter_configs_response::AlterConfigsResourceResponse {
                error_code: done.code(),
                error_message: done.message(),
                resource_type: one.resource_type,
                resource_name: one.resource_name.clone(),
            }
        ));
    }
    build!(AlterConfigsResponse { responses })
}

pub(crate) async fn alter_incrementally(
    caller: &Caller,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut responses = Vec::new();
    for one in &request.resources {
        let changes = Vec::from_iter(
            one.configs
                .iter()
                .map(|it| (it.config_operation, it.name.as_str(), it.value.as_ref())),
        );
        let done = change_configs(
            caller,
            one.resource_type,
            &one.resource_name,
            false,
            &changes,
            request.validate_only,
        )
        .await;
        responses.push(build!(
            incremental_alter_configs_response::AlterConfigsResourceResponse {
                error_code: done.code(),
                error_message: done.message(),
                resource_type: one.resource_type,
                resource_name: one.resource_name.clone(),
            }
        ));
    }
    build!(IncrementalAlterConfigsResponse { responses })
}

async fn change_configs(
    caller: &Caller,
    kind: i8,
    name: &str,
    replaces: bool,
    changes: &[Change<'_>],
    only_validates: bool,
) -> Result<(), Fault> {
    let changed = |table, before: &[LogConfig]| {
        apply_changes(table, if replaces { &[] } else { before }, changes)
    };
    let alter = async {
        caller.charge_change(kind, name).await?;
        caller.charge_steps(changes.len()).await?;
        let service = caller.service();
        let context = caller.admit_caught_up().await?;
        if kind == GROUP {
            return groups::admin::configure(caller, name, |before| {
                let after = changed(settings::GROUP, before)?;
                Ok((!only_validates).then_some(after))
            })
            .await;
        }
        if kind != TOPIC {
            return Err(Fault::new(
                Code::InvalidRequest,
                "a broker's settings are the flags of `quorate serve`",
            ));
        }
        permit(&context, Permission::Manage, name)?;
        let log = service.log(&context, name)?;
        let ordinary = || {
            Fault::new(
                Code::InvalidConfig,
                "this is an ordinary queue; change it with `quorate queue update`",
            )
        };
        let configs = changed(
            settings::TOPIC,
            &log.settings.as_ref().ok_or_else(ordinary)?.configs,
        )?;
        let settings = settings::resolve(configs, service.replica_nodes(context.shard()).len())?;
        if only_validates {
            Ok(())
        } else {
            Ok(service.update_log(&context, log, settings).await?)
        }
    };
    alter.await.map_err(Fault::for_controller)
}

fn apply_changes(
    table: Table,
    before: &[LogConfig],
    changes: &[Change<'_>],
) -> Result<Vec<LogConfig>, Fault> {
    let mut all = before.to_vec();
    for &(operation, name, value) in changes {
        let old = Configs::new(table, &all).text(name).to_owned();
        let new = value.map_or("", |it| it.as_str());
        let is_list = table
            .iter()
            .any(|it| it.0 == name && matches!(it.2, Values::SomeOf(_)));
        let items = |list| {
            distinct(
                str::split(list, ',')
                    .map(str::trim)
                    .filter(|it| !it.is_empty())
                    .collect(),
            )
        };
        let before = items(&old);
        let given = items(new);
        let value = match operation {
            0 | 2 | 3 if value.is_none() => {
                return Err(Fault::new(
                    Code::InvalidRequest,
                    format!("{name:.100} needs a value"),
                ));
            }
            0 => Some(new.to_owned()),
            1 => None,
            2 if is_list => Some(distinct([before, given].concat()).join(",")),
            3 if is_list => {
                Some(Vec::from_iter(before.into_iter().filter(|it| !given.contains(it))).join(","))
            }
            _ => {
                return Err(Fault::new(
                    Code::InvalidConfig,
                    format!("{name:.100} is not a list"),
                ));
            }
        };
        all.retain(|it| it.name != name);
        all.extend(value.map(|value| LogConfig {
            name: name.into(),
            value,
        }));
        Configs::new(table, &all).check()?;
    }
    Ok(all)
}
