//! The global allocator: the system's, with a cache of freed blocks for the threads that ask for one. hyper allocates four
//! buffers of 8 to 16 kB for each request, and glibc's own cache ends at 1 kB. mimalloc needs more memory on an idle node.
//!
//! Each block comes from [`System`], and is reused only for the same layout. Any thread can thus free or resize it.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::{Cell, RefCell},
    ptr::NonNull,
};

/// Enough for the buffers of a hundred requests that end at once.
const MAX_CACHED: usize = 2 << 20;
/// A single request leaves less in the cache.
const BUSY: usize = 96 << 10;
/// Larger blocks carry bulk data, whose copies cost more than their allocation.
const MAX_BLOCK: usize = 16 << 10;
/// The dozen sizes of a request rarely share a bin.
const BINS: u32 = 512;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

thread_local! {
    /// The bins, and the number of bytes that they may still take.
    static CACHE: RefCell<(Vec<Bin>, usize)> = const { RefCell::new((Vec::new(), MAX_CACHED)) };
    static WAS_BUSY: Cell<bool> = const { Cell::new(false) };
}

struct Allocator;

/// A list of free blocks with one layout. Each block begins with the address of the next.
struct Bin {
    layout: Layout,
    first: Option<NonNull<u8>>,
}

/// Gives this thread an empty cache. The blocks of its previous one return to the system, as they do when it ends.
pub fn renew_cache() {
    let (layout, first) = (Layout::new::<()>(), None);
    let held = CACHE.with_borrow_mut(|(bins, room)| {
        // A new vector could end up at the top of the heap, and keep it from shrinking.
        bins.clear();
        bins.resize_with(BINS as usize, || Bin { layout, first });
        MAX_CACHED - std::mem::replace(room, MAX_CACHED)
    });
    // Only when a load has ended, because this locks the heaps of all threads.
    if WAS_BUSY.replace(held >= BUSY) && held < BUSY {
        #[cfg(target_env = "gnu")]
        // SAFETY: The call has no preconditions.
        unsafe {
            libc::malloc_trim(0)
        };
    }
}

/// `None` if the thread has no cache, or the cache takes no such blocks.
#[inline]
fn with_bin<T>(layout: Layout, apply: impl FnOnce(&mut Bin, &mut usize) -> Option<T>) -> Option<T> {
    let applied = CACHE.try_with(|cache| {
        let (bins, room) = &mut *cache.try_borrow_mut().ok()?;
        let is_cached = (size_of::<usize>()..=MAX_BLOCK).contains(&layout.size());
        // Fibonacci hashing, because many sizes are powers of two.
        let hash = ((layout.size() + layout.align()) as u32).wrapping_mul(0x9e37_79b9);
        let bin = bins.get_mut((hash / (u32::MAX / BINS + 1)) as usize);
        apply(bin.filter(|_| is_cached)?, room)
    });
    applied.ok()?
}

impl Bin {
    fn pop(&mut self, room: &mut usize) -> Option<*mut u8> {
        let block = self.first?;
        // SAFETY: The bin owns the block, and `dealloc` has written the address.
        self.first = unsafe { block.cast().read_unaligned() };
        *room += self.layout.size();
        Some(block.as_ptr())
    }

    fn evict(&mut self, room: &mut usize) -> Option<()> {
        let block = self.pop(room)?;
        // SAFETY: The block is from `System`, has the bin's layout, and has left the list.
        unsafe { System.dealloc(block, self.layout) };
        Some(())
    }
}

impl Drop for Bin {
    fn drop(&mut self) {
        while self.evict(&mut 0).is_some() {}
    }
}

// SAFETY: A block is in at most one list, which it leaves before it is handed out. Calls of `System` have the caller's arguments.
#[expect(clippy::undocumented_unsafe_blocks, reason = "see above")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let pop = |bin: &mut Bin, room: &mut _| (bin.layout == layout).then(|| bin.pop(room))?;
        with_bin(layout, pop).unwrap_or_else(|| unsafe { System.alloc(layout) })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let cached = with_bin(layout, |bin, room| {
            // A size that is no longer used loses its bin, one block at a time.
            (bin.layout == layout || bin.evict(room).is_none()).then_some(())?;
            *room = room.checked_sub(layout.size())?;
            // SAFETY: The caller gives up the block, and `with_bin` has checked that an address fits.
            unsafe {
                block
                    .cast::<Option<NonNull<u8>>>()
                    .write_unaligned(bin.first)
            };
            (bin.layout, bin.first) = (layout, NonNull::new(block));
            Some(())
        });
        cached.unwrap_or_else(|| unsafe { System.dealloc(block, layout) });
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { System.realloc(block, layout, size) }
    }
}

#[test]
fn blocks_are_reused_without_overlap() {
    let filled = |size: usize| std::hint::black_box([size as u8].repeat(size));
    renew_cache();
    drop([filled(8192), filled(8192), filled(MAX_BLOCK + 1)]);
    let _reused = filled(8192);
    assert_eq!(CACHE.with_borrow(|cache| MAX_CACHED - cache.1), 8192);
    for step in [7, 1024, 13, 7] {
        let blocks = Vec::from_iter((1..2000).map(|number| filled(number * step % 20_000)));
        assert!(blocks.iter().all(|block| *block == filled(block.len())));
    }
}
