#[cfg(feature = "after")]
pub use twofold_inner::new_home::Renamed as Moved;
pub use twofold_inner::types;
#[cfg(not(feature = "after"))]
pub use twofold_inner::types::Open;

#[cfg(not(feature = "after"))]
pub struct Moved;

pub fn takes_moved(_: &Moved) {}
