//! The settings of the Kafka gateway.

use quorate_kafka::Config;
use quorate_node::config::{Invalid, KafkaListeners};
use quorate_terms::partitions::PARTITIONS_MAX;

use super::settings::Settings;

impl Settings {
    pub(super) fn kafka_listeners(&self) -> KafkaListeners {
        let list = |key| {
            self.text(key)
                .split(',')
                .map(str::trim)
                .filter(|it| !it.is_empty())
                .map(str::to_owned)
                .collect()
        };
        KafkaListeners {
            addrs: list("kafka-addr"),
            advertised: list("advertise-kafka-addr"),
        }
    }

    pub(super) fn kafka(&self) -> Result<Config, Invalid> {
        let invalid = |key, problem: &str| Invalid {
            key,
            problem: problem.into(),
        };
        let namespace = self.text("kafka-namespace");
        if !quorate_terms::names::is_name(namespace) {
            return Err(invalid("kafka-namespace", "is not the name of a namespace"));
        }
        let partitions = self
            .text("kafka-partitions")
            .parse()
            .ok()
            .filter(|it| (1..=PARTITIONS_MAX).contains(it));
        let auto_creates = self.text("kafka-auto-create").parse();
        Ok(Config {
            namespace: namespace.into(),
            partitions: partitions
                .ok_or_else(|| invalid("kafka-partitions", "must be a number from 1 to 1024"))?,
            auto_creates: auto_creates
                .map_err(|_| invalid("kafka-auto-create", "must be true or false"))?,
        })
    }
}
