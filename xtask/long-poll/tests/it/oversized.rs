//! An append above `max.message.bytes` is refused before its records are copied.

use alluvium_log::{Copies, Log, SimpleRecord};
use testkit::heap::peak_of;

#[test]
fn a_refused_append_allocates_less_than_its_records() {
    let disk = tempfile::tempdir().unwrap();
    let log = Log::options().copies(Copies::Sole).open(disk.path().join("events-0")).unwrap();
    let value = vec![0; 16 << 20];
    let one_large = vec![SimpleRecord::new().value(&value)];
    let many_small = vec![SimpleRecord::new().value(&value[..4096]); 4096];
    for records in [one_large, many_small] {
        let (peak, refusals) = peak_of(|| {
            [log.append_records(&records), testkit::block_on(log.append_records_async(&records))]
        });
        assert!(peak < 1 << 20, "{peak}");
        for refused in refusals.map(Result::unwrap_err) {
            assert!(refused.to_string().contains("max.message.bytes"), "{refused}");
        }
    }

    // The header of the batch takes 61 bytes, and the fields of the record 11.
    let fits = log.config().max_message_bytes() as usize - 61 - 11;
    log.append_records(&[SimpleRecord::new().value(&value[..=fits])]).unwrap_err();
    log.append_records(&[SimpleRecord::new().value(&value[..fits])]).unwrap();
    assert_eq!(log.log_end_offset().get(), 1);
}
