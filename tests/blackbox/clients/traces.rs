//! Tests that trace spans from a producer, the nodes and a worker arrive at a collector as one
//! tree.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_sdk::trace::SdkTracerProvider;
use parking_lot::Mutex;
use quorate_client::{Client, Job, Outcome};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};
use tracing::Instrument as _;
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;

use crate::harness::{Cluster, poll_until, runtime, s};

#[path = "../../../client/tests/suite/otel.rs"]
mod otel;

/// An OTLP collector that stores the spans it receives.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<Span>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request
            .into_inner()
            .resource_spans
            .into_iter()
            .flat_map(|spans| spans.scope_spans);
        self.0.lock().extend(scopes.flat_map(|scope| scope.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// Publishes a message within a span. One worker forwards it in a transaction, and another settles
/// it.
async fn publish_and_process(client: &Client) {
    let producer = client
        .raw_queue("orders")
        .producer()
        .open()
        .await
        .expect("a session");
    let root = tracing::info_span!("request");
    let sent = async {
        producer
            .send(Bytes::from_static(b"m"))
            .await
            .expect("room")
            .await
    };
    sent.instrument(root).await.expect("a receipt");
    let (done, mut finished) = mpsc::channel::<()>(1);
    let last = client.raw_queue("shipped");
    let pass_on = move |job: Job<Bytes>| {
        let last = last.clone();
        async move {
            Ok::<_, quorate_client::Error>(job.transaction().publish(&last, job.value.clone()))
        }
    };
    let settle = move |_: Job<Bytes>| {
        let done = done.clone();
        async move {
            let _ = done.send(()).await;
            Ok::<_, quorate_client::Error>(Outcome::Ack)
        }
    };
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let until_stopped = || {
        let mut stopped = stopped.clone();
        async move { drop(stopped.wait_for(|stopped| *stopped).await) }
    };
    let passes = client
        .raw_queue("orders")
        .worker()
        .run_until(until_stopped(), pass_on);
    let settles = client
        .raw_queue("shipped")
        .worker()
        .run_until(until_stopped(), settle);
    let ends = async {
        finished.recv().await.expect("the second worker has it");
        stop.send_replace(true);
    };
    let (one, other, ()) = tokio::join!(passes, settles, ends);
    one.and(other).expect("both workers end in order");
}

#[test]
fn exported_spans_form_one_trace_tree() {
    let runtime = runtime();
    let collector = Collector::default();
    let listener = runtime
        .block_on(TcpListener::bind("127.0.0.1:0"))
        .expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
    let service = TraceServiceServer::new(collector.clone());
    runtime.spawn(
        tonic::transport::Server::builder()
            .add_service(service)
            .serve_with_incoming(incoming),
    );

    let mut cluster = Cluster::start(3, &["--otlp-endpoint", &endpoint]);
    for queue in ["orders", "shipped"] {
        cluster.quorate(&["queue", "create", queue]).ok();
    }
    let endpoints = cluster
        .nodes()
        .iter()
        .map(|node| format!("http://{}", node.client_addr));
    let client = Client::builder()
        .endpoints(endpoints)
        .tracer(otel::Otel)
        .build()
        .expect("a client");
    let provider = runtime.block_on(async {
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_endpoint(&endpoint)
            .build();
        let exporter = exporter.expect("an exporter");
        SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .build()
    });
    // Exclude spans from the client's dependencies.
    let ours = filter_fn(|span| {
        let is_ours = ["quorate_client", "blackbox"]
            .iter()
            .any(|name| span.target().starts_with(name));
        is_ours && *span.level() <= tracing::Level::INFO
    });
    let layer = tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("test"))
        .with_filter(ours);
    {
        let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
        let local = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        local.block_on(publish_and_process(&client));
    }
    provider.shutdown().expect("the spans are sent");
    (0..3).for_each(|node| assert_eq!(cluster.node(node).stop(), 0)); // flushes the nodes' spans

    let spans = poll_until("all spans", s(10), || {
        let spans = collector.0.lock().clone();
        (spans
            .iter()
            .filter(|span| span.name.starts_with("settle"))
            .count()
            == 2)
            .then_some(spans)
    });
    let by_id: BTreeMap<_, _> = spans
        .iter()
        .map(|span| (span.span_id.clone(), span))
        .collect();
    let roots: Vec<&Span> = spans
        .iter()
        .filter(|span| span.parent_span_id.is_empty())
        .collect();
    assert_eq!(roots.len(), 1, "{spans:#?}");
    assert_eq!(roots[0].name, "request");
    let mut paths: Vec<String> = spans.iter().map(|span| ancestry(span, &by_id)).collect();
    paths.sort();
    let expected = [
        "request",
        "request > deliver orders",
        "request > handle",
        "request > handle > deliver shipped",
        "request > handle > handle",
        "request > handle > settle shipped",
        "request > handle > store shipped",
        "request > settle orders",
        "request > store orders",
    ];
    assert_eq!(paths, expected);
    assert!(spans.iter().all(|span| span.trace_id == roots[0].trace_id));
    assert!(
        spans
            .iter()
            .all(|span| span.start_time_unix_nano <= span.end_time_unix_nano)
    );
}

/// The names of a span's ancestors and of the span itself.
fn ancestry(span: &Span, by_id: &BTreeMap<Vec<u8>, &Span>) -> String {
    match by_id.get(&span.parent_span_id) {
        Some(above) => format!("{} > {}", ancestry(above, by_id), span.name),
        None => span.name.clone(),
    }
}
