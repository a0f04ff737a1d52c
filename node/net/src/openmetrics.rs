//! Encodes metrics in the OpenMetrics 1.0 text format for Prometheus.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};
use quorate_service::metrics::table::{Kind, Metric, PARTITION};
use quorate_service::metrics::{Sample, Samples, Value};

/// The content type of [`page`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Encodes the samples as a metrics page.
pub fn page(samples: Samples) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("quorate");
    registry.register_collector(Box::new(Gathered(samples.by_metric())));
    let mut page = String::new();
    text::encode(&mut page, &registry)?;
    Ok(page)
}

/// Samples, grouped by metric.
#[derive(Debug)]
struct Gathered(Vec<Sample>);

impl Collector for Gathered {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for of_metric in self.0.chunk_by(|one, next| one.metric == next.metric) {
            let Metric {
                name,
                kind,
                unit,
                labels,
                help,
            } = of_metric[0].metric;
            let unit = match *unit {
                "" => None,
                "bytes" => Some(Unit::Bytes),
                "seconds" => Some(Unit::Seconds),
                other => Some(Unit::Other(other.to_owned())),
            };
            let of = match kind {
                Kind::Gauge => MetricType::Gauge,
                Kind::Counter => MetricType::Counter,
                Kind::Histogram => MetricType::Histogram,
            };
            let mut metric = encoder.encode_descriptor(name, help, unit.as_ref(), of)?;
            for sample in of_metric {
                let values = sample.labels.iter().map(String::as_str);
                let labels: Vec<(&str, &str)> = labels
                    .iter()
                    .copied()
                    .zip(values)
                    .filter(|it| *it != (PARTITION, ""))
                    .collect();
                match labels.is_empty() {
                    true => encode_value(&mut metric, *kind, &sample.value)?,
                    false => {
                        encode_value(&mut metric.encode_family(&labels)?, *kind, &sample.value)?
                    }
                }
            }
        }
        Ok(())
    }
}

fn encode_value(metric: &mut MetricEncoder<'_>, kind: Kind, value: &Value) -> fmt::Result {
    match value {
        Value::Number(number) if kind == Kind::Counter => {
            metric.encode_counter::<NoLabelSet, _, f64>(number, None)
        }
        Value::Number(number) => metric.encode_gauge(number),
        Value::Histogram(spread) => {
            metric.encode_histogram::<NoLabelSet>(spread.sum, spread.count, &spread.classes, None)
        }
    }
}
