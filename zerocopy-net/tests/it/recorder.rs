//! The registration of the counters.

use testkit::Values;

#[test]
fn every_counter_shows_before_it_counts() {
    let counts = Values::default();
    metrics::with_local_recorder(&counts, alluvium_zerocopy_net::describe_metrics);
    let expected = [
        "net_bytes_coalesced_total",
        "net_bytes_copied_total",
        "net_bytes_inline_total",
        "net_bytes_zero_copy_total",
        "net_cold_reads_total",
        "net_fallbacks_total{reason=asked}",
        "net_fallbacks_total{reason=refused}",
        "net_fallbacks_total{reason=wrapped}",
        "net_truncated_total",
    ];
    assert_eq!(counts.recorded(), expected.map(|name| (name.to_owned(), 0)));
}
