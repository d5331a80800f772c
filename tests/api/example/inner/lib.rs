pub mod types {
    #[cfg(not(feature = "after"))]
    pub fn removed() {}

    #[cfg(feature = "after")]
    pub fn added() {}

    pub struct Retyped {
        #[cfg(not(feature = "after"))]
        pub field: u32,
        #[cfg(feature = "after")]
        pub field: u64,
    }

    pub struct Extended {
        pub first: u8,
        #[cfg(feature = "after")]
        pub second: u8,
    }

    pub enum Closed {
        First,
        #[cfg(feature = "after")]
        Second,
    }

    #[non_exhaustive]
    pub enum Open {
        First,
        #[cfg(feature = "after")]
        Second,
    }

    pub trait Implemented {
        #[cfg(feature = "after")]
        fn required(&self);
    }

    pub struct Shared(#[cfg(feature = "after")] std::marker::PhantomData<std::cell::Cell<u8>>, ());
}

#[cfg(feature = "after")]
pub mod new_home {
    pub struct Renamed;
}
