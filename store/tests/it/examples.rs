//! Runs each example in a child process, and keeps the short ones short.

#[path = "../../examples/compacted_table.rs"]
mod compacted_table;
#[path = "../../examples/event_store.rs"]
mod event_store;
#[path = "../../examples/projection.rs"]
mod projection;
#[path = "../../examples/quickstart.rs"]
mod quickstart;
#[path = "../../examples/read_kafka.rs"]
mod read_kafka;
#[cfg(feature = "tokio")]
#[path = "../../examples/tokio_tail.rs"]
mod tokio_tail;
#[path = "../../examples/work_queue.rs"]
mod work_queue;

use crate::support::{child_argument, run_child};

#[test]
fn examples_run() {
    if let Some(argument) = child_argument() {
        return match argument.as_str() {
            "quickstart" => quickstart::main().unwrap(),
            "event_store" => event_store::main().unwrap(),
            "projection" => projection::main().unwrap(),
            "work_queue" => work_queue::main().unwrap(),
            "compacted_table" => compacted_table::main().unwrap(),
            #[cfg(feature = "tokio")]
            "tokio_tail" => tokio_tail::main().unwrap(),
            _partition_dir => read_kafka::main().unwrap(),
        };
    }
    let dir = tempfile::tempdir().unwrap();
    let run = |argument| run_child("examples::examples_run", dir.path(), argument);
    for round in 1..=2 {
        assert!(run("quickstart").contains("read offset 2: order-1 shipped"));
        assert_eq!(run("event_store").matches("cart-7").count(), 3 * round);
        assert_eq!(run("target/example-data/events-0").matches("cart-7").count(), 3 * round);
        assert!(run("projection").contains(&format!("balance: {}\n", 70 * round)));
        assert_eq!(run("work_queue").matches("resize").count(), 100);
        run("compacted_table"); // Asserts its own result.
        #[cfg(feature = "tokio")]
        assert_eq!(run("tokio_tail").matches("resize").count(), 1);
    }
}

#[test]
fn examples_need_at_most_15_lines_and_3_imports() {
    for source in [
        include_str!("../../examples/event_store.rs"),
        include_str!("../../examples/compacted_table.rs"),
        include_str!("../../examples/tokio_tail.rs"),
    ] {
        assert!(source.lines().count() <= 15, "{source}");
        let imports: String = source.lines().filter(|line| line.starts_with("use ")).collect();
        assert!(imports.matches([',', ';']).count() <= 3 && !imports.contains('*'), "{imports}");
    }
}

#[test]
fn applications_need_at_most_40_lines_and_no_raw_log() {
    for source in
        [include_str!("../../examples/work_queue.rs"), include_str!("../../examples/projection.rs")]
    {
        assert!(source.lines().count() <= 40 && !source.contains("raw()"), "{source}");
    }
}
