//! A tracing subscriber that turns spans and events into lines.

use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

/// Records spans and events on the threads that opt in. It is installed globally, because `tracing`
/// may cache a callsite as disabled while scoped subscribers come and go.
#[derive(Default)]
struct Spans {
    next: AtomicU64,
}

#[derive(Default)]
struct Seen {
    open: Vec<(u64, String)>,
    lines: Vec<String>,
}

thread_local! {
    static SEEN: RefCell<Option<Seen>> = const { RefCell::new(None) };
}

/// Runs `work` if this thread is recording.
fn note(work: impl FnOnce(&mut Seen)) {
    SEEN.with_borrow_mut(|seen| seen.as_mut().map(work));
}

struct Text<'a>(&'a mut String);

impl Visit for Text<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, " {}={value:?}", field.name()).unwrap();
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        write!(self.0, " {}={value}", field.name()).unwrap();
    }
}

impl Subscriber for Spans {
    fn enabled(&self, _metadata: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        let mut text = attributes.metadata().name().to_owned();
        attributes.record(&mut Text(&mut text));
        let id = self.next.fetch_add(1, Ordering::Relaxed) + 1;
        note(|seen| seen.open.push((id, text)));
        Id::from_u64(id)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        note(|seen| {
            let found = seen.open.iter_mut().find(|(id, _)| *id == span.into_u64()).unwrap();
            values.record(&mut Text(&mut found.1));
        });
    }

    fn record_follows_from(&self, _span: &Id, _follows: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut text = String::new();
        event.record(&mut Text(&mut text));
        note(|seen| seen.lines.push(text));
    }

    fn enter(&self, _span: &Id) {}

    fn exit(&self, _span: &Id) {}

    fn try_close(&self, span: Id) -> bool {
        note(|seen| {
            let index = seen.open.iter().position(|(id, _)| *id == span.into_u64()).unwrap();
            let (_, line) = seen.open.remove(index);
            seen.lines.push(line);
        });
        true
    }
}

/// Returns one line for each span and event that `work` emits.
pub fn traced(work: impl FnOnce()) -> Vec<String> {
    static SUBSCRIBER: Once = Once::new();
    SUBSCRIBER.call_once(|| tracing::subscriber::set_global_default(Spans::default()).unwrap());
    SEEN.set(Some(Seen::default()));
    work();
    let seen = SEEN.take().unwrap();
    assert_eq!(seen.open.len(), 0, "a span stays open");
    seen.lines
}
