//! A global allocator that counts each thread's allocations, including those of libzstd.
#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Returns the peak number of additional bytes allocated during `run`.
pub fn peak_of<T>(run: impl FnOnce() -> T) -> (usize, T) {
    let before = LIVE.get();
    PEAK.set(before);
    let result = run();
    (usize::try_from(PEAK.get() - before).unwrap(), result)
}

/// The bytes that `run` allocated and did not free.
pub fn retained_by<T>(run: impl FnOnce() -> T) -> (isize, T) {
    let before = LIVE.get();
    let result = run();
    (LIVE.get() - before, result)
}

/// Returns the number and the bytes of the allocations that any thread makes during `run`.
pub fn allocated_by_all(run: impl FnOnce()) -> [usize; 2] {
    let totals = || TOTALS.each_ref().map(|it| it.load(Ordering::Relaxed));
    let before = totals();
    run();
    let after = totals();
    [after[0] - before[0], after[1] - before[1]]
}

static TOTALS: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];

thread_local! {
    static LIVE: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

/// The allocator. A test executable must install it with `#[global_allocator]`.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "a unit struct")]
pub struct Counting;

impl Counting {
    fn add(bytes: isize) {
        if bytes > 0 {
            TOTALS[0].fetch_add(1, Ordering::Relaxed);
            TOTALS[1].fetch_add(bytes.cast_unsigned(), Ordering::Relaxed);
        }
        // Thread-locals are unavailable while a thread exits.
        let _ended = LIVE.try_with(|live| {
            live.set(live.get() + bytes);
            PEAK.with(|peak| peak.set(peak.get().max(live.get())));
        });
    }
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        Self::add(layout.size().cast_signed());
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        Self::add(layout.size().cast_signed());
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        Self::add(-layout.size().cast_signed());
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        Self::add(size.cast_signed() - layout.size().cast_signed());
        // SAFETY: the caller upholds the `GlobalAlloc` contract.
        unsafe { System.realloc(block, layout, size) }
    }
}
