//! A worker's row memory: pages of equal cells, and bigger rows as objects of their own. No allocation per row.
//!
//! ```text
//! row: u32 bytes in all (21 bits) and flags (11 bits)
//!      u64 epoch, u32 low bits of the number: its version
//!      u16 bytes of the key, u16 version of the schema
//!      u64 expiry, if flagged
//!      address on disk, if flagged
//!      key, body
//! ```
//!
//! A cell is free where its first word is 0. Then the u16 after that is the next free cell of the page.

use std::cmp::Ordering;

use twofold_proto::{
    ids::{Epoch, Version},
    limits::{KEY_BYTES_MAX, ROW_BYTES_MAX},
    prefetch,
    time::ClusterTime,
};

pub use crate::pages::PAGE_BYTES;
use crate::{cold::ADDRESS_BYTES, pages::Pages};

mod cold;

pub use cold::ColdUsage;
pub(crate) use cold::{Residence, footprint};

/// Bytes of a row's header, without expiry.
pub(crate) const ROW_HEADER: usize = 20;
/// Longer rows are objects of their own.
const CELL_MAX: usize = 8 << 10;
/// Objects are multiples of this.
const OBJECT_UNIT: usize = 4 << 10;
/// Cells in multiples of 8 up to this, then 8 sizes for each doubling.
const FINE_CELL_MAX: usize = 256;
const CLASSES: usize = FINE_CELL_MAX / 8 + 8 * (CELL_MAX / FINE_CELL_MAX).ilog2() as usize;
/// Row ids in a page.
const PAGE_UNITS: u32 = (PAGE_BYTES / 8) as u32;
/// Pages and objects that row ids can name.
const PAGES_MAX: usize = (1 << 32) / PAGE_UNITS as usize;
/// Ordinary writes get this share of the memory, in percent; the rest is for indexes, recovery and replication.
const ORDINARY_PERCENT: u64 = 95;

/// Bytes of a cache line, as far as that matters; and how much of a row is brought into the cache ahead.
const TOUCHED_BYTES: usize = 256;

const LENGTH_MASK: u32 = (1 << 21) - 1;
/// Stands for a length beyond the mask, which is then in the last word of the row's object. Tables have no such rows.
const OVERSIZED: u32 = 1;
/// The longest row that an arena takes, with its header.
const LENGTH_MAX: usize = (1 << 24) - 1;
const CACHED: u32 = 1 << 21;
const STUB: u32 = 1 << 22;
/// Shifted right by this, each of the next two flags is the size of its field.
const FIELD_SHIFT: u32 = 21;
const HAS_EXPIRY: u32 = 8 << FIELD_SHIFT;
const HAS_ADDRESS: u32 = (ADDRESS_BYTES as u32) << FIELD_SHIFT;
/// For the store's own use.
const MARKED: u32 = 1 << 26;
/// The remaining bits of a cache table's row hold the generation of its last use.
const GENERATION_SHIFT: u32 = 27;
/// Generations are counted modulo this.
pub(crate) const GENERATIONS: u8 = 1 << (u32::BITS - GENERATION_SHIFT);

const NO_PAGE: u32 = u32::MAX;
const NO_CELL: u16 = u16::MAX;
const FREE_PAGE: u8 = u8::MAX;
const OBJECT: u8 = u8::MAX - 1;

const _: () = assert!(ROW_BYTES_MAX + KEY_BYTES_MAX + ROW_HEADER + 8 + ADDRESS_BYTES <= LENGTH_MASK as usize);
const _: () = assert!(KEY_BYTES_MAX <= u16::MAX as usize);
const _: () = assert!(CLASSES < OBJECT as usize);

/// Names a row in its worker's arena: its address in units of 8 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RowId(pub u32);

impl RowId {
    /// No row has this id.
    pub(crate) const NONE: RowId = RowId(u32::MAX);

    fn page(self) -> usize {
        (self.0 / PAGE_UNITS) as usize
    }

    fn offset(self) -> usize {
        (self.0 % PAGE_UNITS) as usize * 8
    }
}

/// A row to store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NewRow<'a> {
    /// Its version.
    pub version: Version,
    /// The version of the schema that the body is laid out by.
    pub schema_version: u32,
    /// When it expires; 0: never.
    pub expiry: ClusterTime,
    /// The encoded key.
    pub key: &'a [u8],
    /// The encoded body.
    pub body: &'a [u8],
}

impl NewRow<'_> {
    fn length(&self) -> usize {
        ROW_HEADER + if self.expiry.0 != 0 { 8 } else { 0 } + self.key.len() + self.body.len()
    }
}

/// A stored row, read in place.
#[derive(Clone, Copy, Debug)]
pub struct StoredRow<'a> {
    /// Exactly the row's bytes.
    bytes: &'a [u8],
    word: u32,
}

impl<'a> StoredRow<'a> {
    /// Reads a copy of [`StoredRow::cell`].
    pub(crate) fn of_cell(bytes: &'a [u8]) -> StoredRow<'a> {
        StoredRow { bytes, word: read_u32(bytes, 0) }
    }

    /// All bytes of the row, with its header.
    pub(crate) fn cell(&self) -> &'a [u8] {
        self.bytes
    }

    /// Its version: of the number only the low 32 bits; compare with [`compare_versions`](twofold_proto::operation::evaluate::compare_versions).
    #[inline]
    pub fn version(&self) -> Version {
        Version { epoch: Epoch(read_u64(self.bytes, 4)), number: u64::from(read_u32(self.bytes, 12)) }
    }

    /// The version of the schema that its body is laid out by.
    #[inline]
    pub fn schema_version(&self) -> u32 {
        u32::from(read_u16(self.bytes, 18))
    }

    /// When it expires; 0: never.
    #[inline]
    pub fn expiry(&self) -> ClusterTime {
        ClusterTime(if self.word & HAS_EXPIRY != 0 { read_u64(self.bytes, ROW_HEADER) } else { 0 })
    }

    /// The encoded key.
    #[inline]
    pub fn key(&self) -> &'a [u8] {
        let start = self.key_start();
        &self.bytes[start..start + self.key_length()]
    }

    /// The encoded body.
    ///
    /// # Panics
    /// Panics if the row [is a stub](Self::is_stub).
    #[inline]
    pub fn body(&self) -> &'a [u8] {
        assert!(!self.is_stub(), "the row is on disk");
        self.tail()
    }

    /// The body, or the packed skeleton of a stub.
    #[inline]
    pub(crate) fn tail(&self) -> &'a [u8] {
        &self.bytes[self.key_start() + self.key_length()..]
    }

    /// The store's own mark.
    #[inline]
    pub(crate) fn is_marked(&self) -> bool {
        self.word & MARKED != 0
    }

    pub(crate) fn generation(&self) -> u8 {
        (self.word >> GENERATION_SHIFT) as u8
    }

    /// The row, as [`Arena::store`] takes it.
    #[cfg(test)]
    pub(crate) fn to_new(self) -> NewRow<'a> {
        NewRow {
            version: self.version(),
            schema_version: self.schema_version(),
            expiry: self.expiry(),
            key: self.key(),
            body: self.body(),
        }
    }

    fn key_start(&self) -> usize {
        ROW_HEADER + ((self.word & (HAS_EXPIRY | HAS_ADDRESS)) >> FIELD_SHIFT) as usize
    }

    fn key_length(&self) -> usize {
        usize::from(read_u16(self.bytes, 16))
    }
}

/// The row of an object whose length is in its last word.
#[cold]
#[inline(never)]
fn oversized_row(id: RowId, bytes: &[u8]) -> StoredRow<'_> {
    let word = read_u32(bytes, 0);
    assert!(word & LENGTH_MASK == OVERSIZED, "{id:?} is free");
    StoredRow { bytes: &bytes[..read_u32(bytes, bytes.len() - 4) as usize], word }
}

fn read_u16(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(bytes[at..at + 2].try_into().expect("2 bytes"))
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("4 bytes"))
}

fn read_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("8 bytes"))
}

/// The size class of a row of this many bytes, at most [`CELL_MAX`].
fn class_of(length: usize) -> usize {
    if length <= FINE_CELL_MAX {
        return length.div_ceil(8) - 1;
    }
    let last = length - 1;
    let doubling = last.ilog2() as usize;
    let eighth = (last >> (doubling - 3)) - 8;
    FINE_CELL_MAX / 8 + (doubling - FINE_CELL_MAX.ilog2() as usize) * 8 + eighth
}

/// Bytes of the class's cells.
fn class_bytes(class: usize) -> usize {
    if class < FINE_CELL_MAX / 8 {
        return (class + 1) * 8;
    }
    let (doubling, eighth) = ((class - FINE_CELL_MAX / 8) / 8, (class - FINE_CELL_MAX / 8) % 8);
    (FINE_CELL_MAX << doubling) / 8 * (eighth + 9)
}

/// What is known of a page, beside it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PageInfo {
    /// The size class of its cells; or [`OBJECT`], or [`FREE_PAGE`].
    class: u8,
    /// Whether a compaction is emptying it. Its free cells are then neither listed nor counted.
    is_retired: bool,
    /// Cells in use.
    used: u16,
    /// The first free cell that was in use before.
    free: u16,
    /// Cells that were in use ever; those behind them are free too.
    touched: u16,
    /// Neighbours in the list of the class's pages with room.
    previous: u32,
    next: u32,
}

impl PageInfo {
    const FREE: PageInfo = PageInfo {
        class: FREE_PAGE,
        is_retired: false,
        used: 0,
        free: NO_CELL,
        touched: 0,
        previous: NO_PAGE,
        next: NO_PAGE,
    };

    fn cells(&self) -> usize {
        PAGE_BYTES / class_bytes(usize::from(self.class))
    }

    fn is_full(&self) -> bool {
        usize::from(self.used) == self.cells()
    }
}

/// The memory of one worker's rows.
///
/// `data_memory` bounds pages, big rows, and what fragments say that their indexes take. A page that empties can
/// serve rows of another size. Row ids reach over 32 GiB of pages; a row above 8 KiB takes as much of that as a page.
#[derive(Debug)]
pub struct Arena {
    pages: Pages,
    infos: Vec<PageInfo>,
    /// By class, the first page with room.
    with_room: [u32; CLASSES],
    /// By class, the free cells of its pages.
    free_cells: [usize; CLASSES],
    /// The same for retired pages.
    retired_cells: [usize; CLASSES],
    /// By class, the pages that were retired. Some may have been released since.
    retired: [Vec<u32>; CLASSES],
    data_memory: u64,
    /// [`PAGES_MAX`], but in tests.
    pages_max: usize,
    page_bytes: u64,
    index_bytes: u64,
    rows: u64,
    cold: ColdUsage,
}

impl Arena {
    /// An empty arena of at most this many bytes.
    pub fn new(data_memory: u64) -> Arena {
        Arena {
            pages: Pages::default(),
            infos: vec![],
            with_room: [NO_PAGE; CLASSES],
            free_cells: [0; CLASSES],
            retired_cells: [0; CLASSES],
            retired: [const { Vec::new() }; CLASSES],
            data_memory,
            pages_max: PAGES_MAX,
            page_bytes: 0,
            index_bytes: 0,
            rows: 0,
            cold: ColdUsage::default(),
        }
    }

    /// Bytes in use: pages, big rows and indexes.
    pub fn used_bytes(&self) -> u64 {
        self.page_bytes + self.index_bytes
    }

    /// Its bound.
    pub fn data_memory(&self) -> u64 {
        self.data_memory
    }

    /// Changes its bound.
    pub fn set_data_memory(&mut self, bytes: u64) {
        self.data_memory = bytes;
    }

    /// Rows stored.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Takes note of an index's growth.
    pub(crate) fn index_grew(&mut self, bytes: usize) {
        self.index_bytes += bytes as u64;
    }

    /// Takes note of an index's shrinking.
    pub(crate) fn index_shrank(&mut self, bytes: usize) {
        self.index_bytes =
            self.index_bytes.checked_sub(bytes as u64).expect("an index gives back what it took");
    }

    /// Whether an ordinary write may take so many bytes more, by the bound that [`Arena::store`] keeps.
    #[inline]
    pub fn has_room(&self, bytes: usize) -> bool {
        self.pages.taken() < self.pages_max / 100 * ORDINARY_PERCENT as usize
            && self.used_bytes() + bytes as u64 <= self.data_memory / 100 * ORDINARY_PERCENT
    }

    /// Whether row ids run out, whatever the memory: there are as many as reach over 32 GiB.
    pub fn is_out_of_ids(&self) -> bool {
        self.pages.taken() >= self.pages_max / 100 * ORDINARY_PERCENT as usize
    }

    /// Whether a row takes the cell of a former one, or free cells have room for so many bytes of rows of its size: then it may
    /// be stored though there is no more memory. What is under way takes some, too, so these bytes have a bound of their own.
    pub(crate) fn reuses(&self, row: &NewRow<'_>, former: Option<StoredRow<'_>>, bytes: usize) -> bool {
        let length = row.length();
        let rest = self.data_memory / 100 * (100 - ORDINARY_PERCENT);
        if length > CELL_MAX || bytes as u64 > rest || self.used_bytes() > self.data_memory {
            return false;
        }
        let class = class_of(length);
        if former.is_some_and(|row| row.bytes.len() <= CELL_MAX && class_of(row.bytes.len()) == class) {
            return true;
        }
        self.spare_cells(class) * class_bytes(class) >= bytes
    }

    /// The cells of a class that can be allocated without taking a page.
    fn spare_cells(&self, class: usize) -> usize {
        self.free_cells[class] + self.retired_cells[class]
    }

    /// Whether `row` may replace `former` when ordinary writes have no memory left. It always may if it needs no more
    /// memory. If it grows only by gaining an expiry time, it may use the reserve, of which writes in flight claim
    /// `reserved` bytes: expiry is a way to free memory.
    pub fn can_replace(&self, former: RowId, row: &NewRow<'_>, reserved: usize) -> bool {
        if row.length() <= self.units(former) as usize * 8 {
            return true;
        }
        let needed = if self.infos[former.page()].class == OBJECT { OBJECT_UNIT } else { reserved };
        row.body.len() <= self.row(former).body_length() && self.has_reserve(needed)
    }

    /// Whether this many more bytes fit in `data_memory`, including the share that ordinary writes may not use.
    fn has_reserve(&self, bytes: usize) -> bool {
        !self.is_out_of_ids() && self.used_bytes() + bytes as u64 <= self.data_memory
    }

    /// Stores a row for an ordinary write. `None` where that needs more memory and 95 % of it are in use: the
    /// table is full. Room that rows of this size left behind can be had beyond that.
    #[must_use]
    pub fn store(&mut self, row: &NewRow<'_>) -> Option<RowId> {
        self.store_below(row, self.data_memory / 100 * ORDINARY_PERCENT)
    }

    /// Stores a row for recovery or replication, past the bound if need be: a backup never refuses.
    ///
    /// # Panics
    /// Panics where row ids are exhausted, at 32 GiB.
    pub(crate) fn store_always(&mut self, row: &NewRow<'_>) -> RowId {
        self.store_below(row, u64::MAX).unwrap_or_else(|| self.panic_without_ids())
    }

    fn panic_without_ids(&self) -> ! {
        panic!(
            "the worker's {} pages are in use ({} bytes); run more workers",
            self.pages_max,
            self.used_bytes()
        )
    }

    fn store_below(&mut self, row: &NewRow<'_>, bound: u64) -> Option<RowId> {
        let length = row.length();
        let id = self.allocate(length, bound)?;
        self.rows += 1;
        self.write(id, row);
        Some(id)
    }

    /// Puts a row in the place of another, without its flags, if it takes a cell of the same size, or a smaller one for
    /// which there is no memory. Returns whether it does; if not, nothing has changed.
    #[must_use]
    pub fn overwrite(&mut self, id: RowId, row: &NewRow<'_>) -> bool {
        let length = row.length();
        let class = self.infos[id.page()].class;
        if length > CELL_MAX {
            return false;
        }
        let needed = class_of(length);
        let freed = if class == OBJECT { self.pages.get(id.page()).len() } else { 0 };
        let fits = match needed.cmp(&class.into()) {
            Ordering::Equal => true,
            Ordering::Less => {
                freed < PAGE_BYTES && self.spare_cells(needed) == 0 && !self.has_reserve(PAGE_BYTES - freed)
            }
            Ordering::Greater => false,
        };
        if fits {
            self.uncount(id);
            self.write(id, row);
        }
        fits
    }

    /// Lays a row out where there is room for it.
    fn write(&mut self, id: RowId, row: &NewRow<'_>) {
        let length = row.length();
        let length_field = if length > LENGTH_MASK as usize { OVERSIZED } else { length as u32 };
        let flags = if row.expiry.0 != 0 { HAS_EXPIRY } else { 0 };
        let schema_version = u16::try_from(row.schema_version).expect("schema versions fit 16 bits");
        let start = id.offset();
        let bytes = &mut self.pages.get_mut(id.page())[start..start + length];
        bytes[0..4].copy_from_slice(&(length_field | flags).to_le_bytes());
        bytes[4..12].copy_from_slice(&row.version.epoch.0.to_le_bytes());
        bytes[12..16].copy_from_slice(&(row.version.number as u32).to_le_bytes());
        bytes[16..18].copy_from_slice(&(row.key.len() as u16).to_le_bytes());
        bytes[18..20].copy_from_slice(&schema_version.to_le_bytes());
        let mut rest = &mut bytes[ROW_HEADER..];
        if row.expiry.0 != 0 {
            let (expiry, behind) = rest.split_at_mut(8);
            expiry.copy_from_slice(&row.expiry.0.to_le_bytes());
            rest = behind;
        }
        let (key, body) = rest.split_at_mut(row.key.len());
        key.copy_from_slice(row.key);
        body.copy_from_slice(row.body);
    }

    /// The first [`TOUCHED_BYTES`] of where the row stands. How long it is stands in the row itself; how long its cell is,
    /// beside the page.
    #[inline(always)]
    pub(crate) fn cell(&self, id: RowId) -> &[u8] {
        let Some(PageInfo { class, .. }) = self.infos.get(id.page()) else { return &[] };
        let cell = if *class < OBJECT { class_bytes(usize::from(*class)) } else { TOUCHED_BYTES };
        let rest = self.pages.get(id.page()).get(id.offset()..).unwrap_or_default();
        &rest[..cell.min(TOUCHED_BYTES).min(rest.len())]
    }

    /// Prefetches [`Arena::cell`] in fewer instructions, for scans. The row must exist.
    #[inline]
    pub(crate) fn prefetch(&self, id: RowId) {
        let (page, start) = (self.pages.get(id.page()), id.offset());
        let class = usize::from(self.infos[id.page()].class);
        // Classes are 8 bytes apart up to this size.
        const { assert!(TOUCHED_BYTES == FINE_CELL_MAX && TOUCHED_BYTES == 4 * prefetch::LINE) };
        let last = (class * 8).min(TOUCHED_BYTES - 8);
        let touch = |offset| prefetch::element(page, start + offset);
        [0, last / 2, last].into_iter().for_each(touch);
        if last > 2 * prefetch::LINE {
            [last / 4, last - last / 4].into_iter().for_each(touch);
        }
    }

    /// The memory that the row takes, in units of 8 bytes.
    pub(crate) fn units(&self, id: RowId) -> u32 {
        let class = self.infos[id.page()].class;
        let bytes =
            if class < OBJECT { class_bytes(usize::from(class)) } else { self.pages.get(id.page()).len() };
        (bytes / 8) as u32
    }

    /// The row.
    ///
    /// # Panics
    /// Panics if there is none.
    #[inline(always)]
    pub fn row(&self, id: RowId) -> StoredRow<'_> {
        let bytes = &self.pages.get(id.page())[id.offset()..];
        let word = bytes.first_chunk().map_or(0, |word| u32::from_le_bytes(*word));
        let length = (word & LENGTH_MASK) as usize;
        match bytes.get(..length) {
            Some(bytes) if length >= ROW_HEADER => StoredRow { bytes, word },
            _ => oversized_row(id, bytes),
        }
    }

    /// Stamps the row with a version: it was prepared, or is committed now.
    pub fn set_version(&mut self, id: RowId, version: Version) {
        let bytes = self.row_bytes(id);
        bytes[4..12].copy_from_slice(&version.epoch.0.to_le_bytes());
        bytes[12..16].copy_from_slice(&(version.number as u32).to_le_bytes());
    }

    /// Sets the store's own mark.
    pub(crate) fn set_marked(&mut self, id: RowId, marked: bool) {
        self.set_flag(id, MARKED, marked);
    }

    pub(crate) fn set_generation(&mut self, id: RowId, generation: u8) {
        let bytes = self.row_bytes(id);
        let rest = read_u32(bytes, 0) & ((1 << GENERATION_SHIFT) - 1);
        bytes[0..4].copy_from_slice(&(rest | u32::from(generation) << GENERATION_SHIFT).to_le_bytes());
    }

    fn set_flag(&mut self, id: RowId, flag: u32, set: bool) {
        let bytes = self.row_bytes(id);
        let word = read_u32(bytes, 0);
        let word = if set { word | flag } else { word & !flag };
        bytes[0..4].copy_from_slice(&word.to_le_bytes());
    }

    #[inline(always)]
    fn row_bytes(&mut self, id: RowId) -> &mut [u8] {
        let bytes = &mut self.pages.get_mut(id.page())[id.offset()..];
        assert!(read_u32(bytes, 0) != 0, "{id:?} is free");
        bytes
    }

    /// Frees the row.
    ///
    /// # Panics
    /// Panics if there is none.
    pub fn free(&mut self, id: RowId) {
        self.uncount(id);
        self.rows -= 1;
        let page = id.page();
        let info = self.infos[page];
        if info.class == OBJECT {
            assert!(id.offset() == 0, "{id:?} is inside an object");
            self.release(page);
            return;
        }
        let size = class_bytes(usize::from(info.class));
        assert!(id.offset().is_multiple_of(size), "{id:?} is no cell of {size} bytes");
        let cell = &mut self.pages.get_mut(page)[id.offset()..];
        cell[0..4].fill(0);
        cell[4..6].copy_from_slice(&info.free.to_le_bytes());
        let was_full = info.is_full();
        let info = &mut self.infos[page];
        info.free = (id.offset() / size) as u16;
        info.used -= 1;
        if info.is_retired {
            self.retired_cells[usize::from(info.class)] += 1;
            if info.used == 0 {
                self.retired_cells[usize::from(info.class)] -= info.cells();
                self.release(page);
            }
            return;
        }
        self.free_cells[usize::from(info.class)] += 1;
        if was_full {
            self.list(page);
        }
        if self.infos[page].used == 0 {
            self.free_cells[usize::from(self.infos[page].class)] -= self.infos[page].cells();
            self.unlist(page);
            self.release(page);
        }
    }

    /// By size class, the pages that its free cells add up to.
    fn surplus_pages(&self) -> [usize; CLASSES] {
        std::array::from_fn(|class| self.free_cells[class] / (PAGE_BYTES / class_bytes(class)))
    }

    pub(crate) fn reclaimable_bytes(&self) -> u64 {
        (self.surplus_pages().iter().sum::<usize>() * PAGE_BYTES) as u64
    }

    /// What [`Arena::used_bytes`] would be after a compaction.
    pub(crate) fn live_bytes(&self) -> u64 {
        let pages = |class: usize| self.spare_cells(class) / (PAGE_BYTES / class_bytes(class));
        self.used_bytes() - ((0..CLASSES).map(pages).sum::<usize>() * PAGE_BYTES) as u64
    }

    /// The least size of the rows that take row IDs beyond this share of all.
    pub(crate) fn bytes_beyond_ids(&self, percent: u64) -> u64 {
        (self.pages.taken() as u64).saturating_sub(self.pages_max as u64 / 100 * percent) * CELL_MAX as u64
    }

    /// Stops allocating in as many pages as the others can absorb. Choosing the last ones lets whole blocks return to the system.
    pub(crate) fn retire_surplus_pages(&mut self) {
        // An earlier compaction can leave rows behind, such as those of a table that was being dropped.
        for class in 0..CLASSES {
            while self.reinstate_page(class) {}
        }
        let mut surplus = self.surplus_pages();
        for page in (0..self.infos.len()).rev() {
            let (info, class) = (self.infos[page], usize::from(self.infos[page].class));
            let Some(left) = surplus.get_mut(class).filter(|left| **left > 0 && !info.is_retired) else {
                continue;
            };
            *left -= 1;
            if !info.is_full() {
                self.unlist(page);
                self.free_cells[class] -= info.cells() - usize::from(info.used);
                self.retired_cells[class] += info.cells() - usize::from(info.used);
            }
            self.infos[page].is_retired = true;
            self.retired[class].push(page as u32);
        }
    }

    /// Allocates in one more retired page again. Returns `false` if the class has none left.
    #[cold]
    fn reinstate_page(&mut self, class: usize) -> bool {
        let Some(page) = self.retired[class].pop() else { return false };
        let info = &mut self.infos[page as usize];
        if usize::from(info.class) == class && std::mem::take(&mut info.is_retired) && !info.is_full() {
            let free = info.cells() - usize::from(info.used);
            self.retired_cells[class] -= free;
            self.free_cells[class] += free;
            self.list(page as usize);
        }
        true
    }

    /// The memory of free pages that the process may still hold.
    pub(crate) fn idle_bytes(&self) -> u64 {
        (self.pages.idle() * PAGE_BYTES) as u64
    }

    /// Returns the free pages of one block to the system. Returns `false` if no block has enough of them.
    pub(crate) fn release_idle_pages(&mut self) -> bool {
        self.pages.trim()
    }

    pub(crate) fn is_retired(&self, id: RowId) -> bool {
        self.infos[id.page()].is_retired
    }

    /// Finds room; takes more memory only below `bound`.
    fn allocate(&mut self, length: usize, bound: u64) -> Option<RowId> {
        assert!((ROW_HEADER..=LENGTH_MAX).contains(&length), "a row of {length} bytes");
        if length > CELL_MAX {
            let trailer =
                if length > LENGTH_MASK as usize { &(length as u32).to_le_bytes()[..] } else { &[] };
            let bytes = (length + trailer.len()).next_multiple_of(OBJECT_UNIT);
            let page = self.take(bytes, OBJECT, bound)?;
            self.pages.get_mut(page)[bytes - trailer.len()..].copy_from_slice(trailer);
            return Some(RowId(page as u32 * PAGE_UNITS));
        }
        let class = class_of(length);
        // New rows can take the cells that a compaction has counted on. It then frees less, and never needs more memory.
        while self.with_room[class] == NO_PAGE && self.retired_cells[class] > 0 && self.reinstate_page(class)
        {
        }
        if self.with_room[class] == NO_PAGE {
            let page = self.take(PAGE_BYTES, class as u8, bound)?;
            self.free_cells[class] += self.infos[page].cells();
            self.list(page);
        }
        let page = self.with_room[class] as usize;
        let size = class_bytes(class);
        let info = &mut self.infos[page];
        let cell = if info.free == NO_CELL {
            info.touched += 1;
            info.touched - 1
        } else {
            let cell = info.free;
            let bytes = self.pages.get(page);
            info.free = read_u16(bytes, usize::from(cell) * size + 4);
            // Free cells lie anywhere: the next one is read before it is written.
            if info.free != NO_CELL {
                prefetch::lines(&bytes[usize::from(info.free) * size..][..size.min(TOUCHED_BYTES)]);
            }
            cell
        };
        info.used += 1;
        self.free_cells[class] -= 1;
        if info.is_full() {
            self.unlist(page);
        }
        Some(RowId(page as u32 * PAGE_UNITS + u32::from(cell) * (size / 8) as u32))
    }

    /// A page, or an object, of this class. Bytes of former rows may stand in it: a cell's first word means something
    /// only once the cell was in use under this class.
    fn take(&mut self, bytes: usize, class: u8, bound: u64) -> Option<usize> {
        if self.used_bytes() + bytes as u64 > bound {
            return None;
        }
        let page = self.pages.take((class == OBJECT).then_some(bytes), self.pages_max)?;
        if page >= self.infos.len() {
            self.infos.resize(page + 1, PageInfo::FREE);
        }
        self.page_bytes += bytes as u64;
        self.infos[page] = PageInfo { class, used: u16::from(class == OBJECT), ..PageInfo::FREE };
        Some(page)
    }

    /// Takes a page or an object back.
    fn release(&mut self, page: usize) {
        self.page_bytes -= self.pages.get(page).len() as u64;
        self.infos[page] = PageInfo::FREE;
        self.pages.give_back(page);
    }

    /// Puts the page among those of its class with room: behind the first, which goes on being filled. Others are left the
    /// time to become empty, and are filled from end to end then.
    fn list(&mut self, page: usize) {
        let first = &mut self.with_room[usize::from(self.infos[page].class)];
        let (previous, next) = match *first {
            NO_PAGE => (NO_PAGE, NO_PAGE),
            other => (other, self.infos[other as usize].next),
        };
        if previous == NO_PAGE {
            *first = page as u32;
        } else {
            self.infos[previous as usize].next = page as u32;
        }
        if next != NO_PAGE {
            self.infos[next as usize].previous = page as u32;
        }
        (self.infos[page].previous, self.infos[page].next) = (previous, next);
    }

    fn unlist(&mut self, page: usize) {
        let PageInfo { class, previous, next, .. } = self.infos[page];
        if previous == NO_PAGE {
            self.with_room[usize::from(class)] = next;
        } else {
            self.infos[previous as usize].next = next;
        }
        if next != NO_PAGE {
            self.infos[next as usize].previous = previous;
        }
    }

    /// Panics where an invariant is broken. Walks all pages: for tests and samples.
    pub fn check(&self) {
        let mut page_bytes = 0;
        let mut rows = 0;
        for (page, info) in self.infos.iter().enumerate() {
            rows += u64::from(info.used);
            if info.class == FREE_PAGE {
                continue;
            }
            page_bytes += self.pages.get(page).len() as u64;
            if info.class != OBJECT {
                self.check_page(page, info);
            }
        }
        assert_eq!((self.page_bytes, self.rows), (page_bytes, rows), "bytes of pages, and rows");
        let mut listed = 0;
        for (class, &first) in self.with_room.iter().enumerate() {
            let (mut page, mut previous, mut free) = (first, NO_PAGE, 0);
            while page != NO_PAGE {
                let info = &self.infos[page as usize];
                assert_eq!(
                    (usize::from(info.class), info.previous),
                    (class, previous),
                    "page {page} in its list"
                );
                assert!(!info.is_full(), "page {page} has no room");
                free += info.cells() - usize::from(info.used);
                (previous, page) = (page, info.next);
                listed += 1;
            }
            assert_eq!(free, self.free_cells[class], "free cells of class {class}");
        }
        let in_cells = |info: &&PageInfo| usize::from(info.class) < CLASSES;
        let expected =
            self.infos.iter().filter(in_cells).filter(|info| !info.is_full() && !info.is_retired).count();
        assert_eq!(listed, expected, "pages with room");
    }

    fn check_page(&self, page: usize, info: &PageInfo) {
        let size = class_bytes(usize::from(info.class));
        let touched = usize::from(info.touched);
        let in_use = (0..touched).filter(|cell| read_u32(self.pages.get(page), cell * size) != 0).count();
        let (mut free, mut cell) = (0, info.free);
        while cell != NO_CELL && free <= touched {
            free += 1;
            cell = read_u16(self.pages.get(page), usize::from(cell) * size + 4);
        }
        assert!(in_use > 0, "page {page} is empty");
        assert_eq!((usize::from(info.used), touched - in_use), (in_use, free), "page {page}: {info:?}");
    }
}

#[cfg(test)]
#[path = "arena_tests.rs"]
mod tests;
