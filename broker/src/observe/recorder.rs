//! The process-wide recorder, which feeds the exporter of every running broker.
//!
//! A process can install only one recorder, but each exporter has its own. Counters and histograms
//! are forwarded. Gauges are stored here and copied periodically, because an exporter drops idle
//! gauges to forget deleted partitions.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, Once};

use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Level, Metadata, Recorder, SharedString, Unit,
};
use metrics_exporter_prometheus::PrometheusRecorder;
use metrics_util::layers::FanoutBuilder;
use metrics_util::registry::{AtomicStorage, Registry};
use parking_lot::RwLock;

static EXPORTERS: RwLock<Vec<Arc<PrometheusRecorder>>> = RwLock::new(Vec::new());
static GAUGES: LazyLock<Registry<Key, AtomicStorage>> = LazyLock::new(Registry::atomic);

/// An exporter that receives the process's metrics until it is dropped.
#[derive(Debug)]
pub(super) struct Attached(Arc<PrometheusRecorder>);

impl Attached {
    /// Attaches `exporter`, installing the process-wide recorder on first use.
    pub(super) fn new(exporter: PrometheusRecorder) -> Self {
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| {
            if metrics::set_global_recorder(Forwarder).is_err() {
                tracing::warn!("another metrics recorder is installed; the endpoint is incomplete");
            }
        });
        let exporter = Arc::new(exporter);
        EXPORTERS.write().push(Arc::clone(&exporter));
        Self(exporter)
    }

    /// Copies the process-wide gauges to the exporter.
    pub(super) fn copy_gauges(&self) {
        let metadata = Metadata::new(module_path!(), Level::INFO, None);
        GAUGES.visit_gauges(|key, bits| {
            self.0.register_gauge(key, &metadata).set(f64::from_bits(bits.load(Ordering::Acquire)));
        });
    }

    /// Sends the metrics that `record` emits to this exporter only. Such gauges expire when idle.
    pub(super) fn record(&self, record: impl FnOnce()) {
        metrics::with_local_recorder(&*self.0, record);
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        EXPORTERS.write().retain(|exporter| !Arc::ptr_eq(exporter, &self.0));
    }
}

struct Forwarder;

impl Recorder for Forwarder {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, text: SharedString) {
        forward(|to| to.describe_counter(key, unit, text));
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, text: SharedString) {
        forward(|to| to.describe_gauge(key, unit, text));
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, text: SharedString) {
        forward(|to| to.describe_histogram(key, unit, text));
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        forward(|to| to.register_counter(key, metadata))
    }

    fn register_gauge(&self, key: &Key, _metadata: &Metadata<'_>) -> Gauge {
        GAUGES.get_or_create_gauge(key, |value| Gauge::from_arc(Arc::clone(value)))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        forward(|to| to.register_histogram(key, metadata))
    }
}

fn forward<T>(call: impl FnOnce(&dyn Recorder) -> T) -> T {
    match EXPORTERS.read().as_slice() {
        [only] => call(&**only),
        all => call(
            &all.iter()
                .cloned()
                .fold(FanoutBuilder::default(), FanoutBuilder::add_recorder)
                .build(),
        ),
    }
}
