//! One worker's memory, and what of it stands on disk.

pub mod arena;
pub mod cold;
pub mod disk;
pub mod evaluate;
pub mod fragment;
mod inverted;
pub mod lock;
pub mod ordered;
mod pages;
pub mod place;
pub mod range_lock;
pub mod scan;
pub mod store;
pub mod table_map;
pub mod versions;
