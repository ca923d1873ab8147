//! A metrics recorder. Reading a value asserts that it is a whole number.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};

/// The latest value of each metric as `name{label=value}`. For a histogram, its sample count.
#[derive(Clone, Debug, Default)]
pub struct Values(Arc<Mutex<BTreeMap<String, f64>>>);

impl Values {
    /// Returns a metric's value, summed over any labels that `name` omits,
    /// or -1 if it was never recorded.
    pub fn of(&self, name: &str) -> i64 {
        let values = self.0.lock().unwrap();
        let series =
            values.iter().filter(|(key, _)| *key == name || key.split('{').next() == Some(name));
        series.map(|(_, value)| whole(*value)).reduce(|sum, value| sum + value).unwrap_or(-1)
    }

    /// Returns the value of one series, which need not be a whole number.
    pub fn exact(&self, series: &str) -> f64 {
        self.0.lock().unwrap()[series]
    }

    /// Returns a counter's value, or 0 if it was never recorded.
    pub fn count(&self, name: &str) -> u64 {
        self.of(name).try_into().unwrap_or(0)
    }

    /// Returns the values of several metrics.
    pub fn all<const N: usize>(&self, names: [&str; N]) -> [i64; N] {
        names.map(|name| self.of(name))
    }

    /// Returns every recorded metric, sorted by name.
    pub fn recorded(&self) -> Vec<(String, i64)> {
        self.0.lock().unwrap().iter().map(|(key, value)| (key.clone(), whole(*value))).collect()
    }

    fn change(&self, name: &str, change: impl FnOnce(f64) -> f64) {
        let mut values = self.0.lock().unwrap();
        let value = values.entry(name.to_owned()).or_default();
        *value = change(*value);
    }
}

struct One(Values, String);

impl One {
    fn of(values: &Values, key: &Key) -> Arc<Self> {
        let labels = key.labels().map(|label| format!("{{{}={}}}", label.key(), label.value()));
        Arc::new(Self(values.clone(), key.name().to_owned() + &labels.collect::<Vec<_>>().concat()))
    }
}

impl CounterFn for One {
    fn increment(&self, value: u64) {
        self.0.change(&self.1, |sum| sum + f64::from(u32::try_from(value).unwrap()));
    }

    fn absolute(&self, value: u64) {
        self.0.change(&self.1, |_| f64::from(u32::try_from(value).unwrap()));
    }
}

impl GaugeFn for One {
    fn increment(&self, value: f64) {
        self.0.change(&self.1, |sum| sum + value);
    }

    fn decrement(&self, value: f64) {
        self.0.change(&self.1, |sum| sum - value);
    }

    fn set(&self, value: f64) {
        self.0.change(&self.1, |_| value);
    }
}

impl HistogramFn for One {
    fn record(&self, value: f64) {
        assert!(value >= 0.0);
        self.0.change(&self.1, |count| count + 1.0);
    }
}

impl Recorder for Values {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(One::of(self, key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(One::of(self, key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(One::of(self, key))
    }
}

#[expect(clippy::cast_possible_truncation, reason = "far below 2^53")]
fn whole(value: f64) -> i64 {
    assert_eq!(value.fract().abs().to_bits(), 0);
    value as i64
}
