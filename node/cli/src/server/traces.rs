//! Exports message spans to an OpenTelemetry collector by OTLP over gRPC.

use std::time::Duration;

use opentelemetry::trace::{
    Span as _, SpanContext, SpanId, SpanKind, TraceContextExt as _, TraceFlags, TraceId,
    TraceState, Tracer as _, TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use quorate_client::TraceContext;
use quorate_node::config::Invalid;
use quorate_node::service::traces::{Span, Traces};

use crate::clock::now;

/// How long a stopping node waits for the remaining spans to be exported.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Exports spans in batches, on a dedicated thread. Spans that the collector does not accept are
/// dropped.
pub(super) struct Collector {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

impl Collector {
    /// Creates an exporter to `endpoint`, such as `http://127.0.0.1:4317`, for the node `name`.
    pub(super) fn at(endpoint: &str, name: &str) -> Result<Self, Invalid> {
        let wrong = |problem| Invalid {
            key: "otlp-endpoint",
            problem,
        };
        if !endpoint.starts_with("http://") {
            return Err(wrong(format!("{endpoint:?} does not begin with http://")));
        }
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_endpoint(endpoint)
            .build();
        let exporter = exporter.map_err(|e| wrong(format!("{endpoint:?}: {e}")))?;
        let node = KeyValue::new("service.instance.id", name.to_owned());
        let resource = Resource::builder()
            .with_service_name("quorate")
            .with_attribute(node)
            .build();
        let provider = SdkTracerProvider::builder()
            .with_resource(resource)
            .with_batch_exporter(exporter)
            .build();
        Ok(Self {
            tracer: provider.tracer("quorate"),
            provider,
        })
    }

    /// Exports the remaining spans, blocking the thread.
    pub(super) fn flush(&self) {
        if let Err(e) = self.provider.shutdown_with_timeout(FLUSH_TIMEOUT) {
            tracing::warn!("failed to export the remaining spans: {e}");
        }
    }
}

impl Traces for Collector {
    fn ended(&self, span: Span) {
        let Ok(parent) = span.parent.parse::<TraceContext>() else {
            return;
        };
        let parent = SpanContext::new(
            TraceId::from(parent.trace_id),
            SpanId::from(parent.span_id),
            TraceFlags::SAMPLED,
            true,
            TraceState::NONE,
        );
        let end = now();
        let position = i64::try_from(span.position).unwrap_or(i64::MAX);
        let attributes = [
            KeyValue::new("messaging.system", "quorate"),
            KeyValue::new("messaging.destination.name", span.queue.clone()),
            KeyValue::new("quorate.namespace", span.namespace),
            KeyValue::new("quorate.position", position),
            KeyValue::new("quorate.outcome", span.outcome),
        ];
        let builder = self
            .tracer
            .span_builder(format!("{} {}", span.name, span.queue));
        let builder = builder
            .with_kind(SpanKind::Server)
            .with_attributes(attributes);
        let builder = builder.with_start_time(end.checked_sub(span.took).unwrap_or(end));
        let context = Context::new().with_remote_span_context(parent);
        self.tracer
            .build_with_context(builder, &context)
            .end_with_timestamp(end);
    }
}
