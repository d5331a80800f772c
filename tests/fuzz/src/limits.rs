//! Memory settings of a target's process, including checks that libFuzzer leaves to a sanitizer.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    ptr,
};

/// Above the product's own limits for a statement's memory and for a decoded message.
const ALLOCATION_BYTES_MAX: usize = 256 << 20;
const SIGNAL_STACK_BYTES: usize = 1 << 20;

/// Fails oversized allocations, including untouched ones that the RSS limit would miss.
struct Limited;

#[global_allocator]
static ALLOCATOR: Limited = Limited;

// SAFETY: every method either reports failure or passes its arguments to the system allocator unchanged.
unsafe impl GlobalAlloc for Limited {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() > ALLOCATION_BYTES_MAX { ptr::null_mut() } else { unsafe { System.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.size() > ALLOCATION_BYTES_MAX {
            ptr::null_mut()
        } else {
            unsafe { System.alloc_zeroed(layout) }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if size > ALLOCATION_BYTES_MAX {
            ptr::null_mut()
        } else {
            unsafe { System.realloc(block, layout, size) }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { System.dealloc(block, layout) }
    }
}

/// Gives libFuzzer's signal handler its own stack, so that it can save an input that overflows the main one.
pub fn catch_stack_overflows() {
    let memory = vec![0u8; SIGNAL_STACK_BYTES].leak();
    let stack = libc::stack_t { ss_sp: memory.as_mut_ptr().cast(), ss_flags: 0, ss_size: memory.len() };
    // SAFETY: the memory is never freed or used for anything else.
    assert_eq!(unsafe { libc::sigaltstack(&stack, ptr::null_mut()) }, 0);
}

/// Every input gets new workers, and zeroing huge pages for their rows would dominate the run.
pub fn disable_huge_pages() {
    // SAFETY: this request takes no pointers.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1usize, 0usize, 0usize, 0usize) };
}
