//! An allocator that counts memory by role. Each block records the role of the thread that
//! allocated it, because another thread may free it.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::role::Role;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Allocated bytes by role.
static ALLOCATED: [AtomicUsize; 5] = [const { AtomicUsize::new(0) }; 5];

thread_local! {
    static ROLE: Cell<Role> = const { Cell::new(Role::Bench) };
}

/// Attributes further allocations of this thread to a role.
pub(crate) fn set_thread_role(role: Role) {
    ROLE.set(role);
}

/// Returns the bytes that a role has allocated and that are not freed.
pub(crate) fn allocated(role: Role) -> usize {
    ALLOCATED[role as usize].load(Relaxed)
}

/// The system's allocator, with a header before each block that has the role.
struct CountingAllocator;

/// Returns the layout of a block with its header, and the size of the header, which keeps the
/// alignment.
fn with_header(layout: Layout) -> Option<(Layout, usize)> {
    let header = layout.align().max(align_of::<usize>());
    let size = layout.size().checked_add(header)?;
    Some((Layout::from_size_align(size, header).ok()?, header))
}

// SAFETY: every block is a part of one from the system's allocator, and has the requested size and
// at least the requested alignment. `dealloc` gets the same layout as `alloc`, so that it computes
// the same header.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some((block_layout, header)) = with_header(layout) else {
            return std::ptr::null_mut();
        };
        // SAFETY: the layout is not empty, because the header is not
        let start = unsafe { System.alloc(block_layout) };
        if start.is_null() {
            return start;
        }
        // the thread-local value is gone when a thread ends
        let role = ROLE.try_with(Cell::get).unwrap_or(Role::Bench) as usize;
        ALLOCATED[role].fetch_add(layout.size(), Relaxed);
        // SAFETY: the header has room for an aligned usize
        unsafe {
            start.cast::<usize>().write(role);
            start.add(header)
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some((block_layout, header)) = with_header(layout) else {
            return;
        };
        // SAFETY: `alloc` wrote the role at `start`, which is the address from the system's
        // allocator
        unsafe {
            let start = block.sub(header);
            let role = start.cast::<usize>().read();
            ALLOCATED[role].fetch_sub(layout.size(), Relaxed);
            System.dealloc(start, block_layout);
        }
    }
}
