use alluvium_tasks::{Background, Inline, Task, TaskBoard, TaskKind};

fn main() {
    let board = TaskBoard::default();
    let shared = board.clone();
    let flush = Task::new("flush", move || shared.succeeded(TaskKind::Flush, "orders-0", 0));
    Inline::default().after(0, flush);
    assert_eq!(board.status(TaskKind::Flush).successes, 1);
}
