//! Conversions between a released type and its successor.

#![deprecated = "only for `compat` modules"]

/// A released type that is a view of an internal one.
pub trait Released {
    type Current;

    /// The nearest released value.
    fn of(current: &Self::Current) -> Self;

    fn current(&self) -> Self::Current;
}

/// Declares released types, each with `= Successor`, and derives their conversions.
///
/// A field is written `name: Type` if the successor has the same type, and `name => Type` if that is [`Released`] too. The fields of a
/// tuple variant are named likewise. If a successor gains a variant, add `; pattern => nearest value` after the released ones. If it gains
/// a field, write the conversions by hand. `[hide, reveal]` after a successor are two functions that edit it, before it is
/// converted and after it is converted back.
#[doc(hidden)]
#[macro_export]
macro_rules! released {
    (@of : $value:expr) => { Clone::clone($value) };
    (@of => $value:expr) => { $crate::compat::released::Released::of($value) };
    (@current : $value:expr) => { Clone::clone($value) };
    (@current => $value:expr) => { $crate::compat::released::Released::current($value) };

    ($($(#[$meta:meta])* $kind:ident $name:ident = $current:ty $([$hide:expr, $reveal:expr])? { $($body:tt)* })*) => {
        $($crate::released!(@$kind $(#[$meta])* $name $current $([$hide, $reveal])? { $($body)* });)*
    };

    (@struct $(#[$meta:meta])* $name:ident $current:ty $([$hide:expr, $reveal:expr])? { $($field:ident $how:tt $type:ty),* $(,)? }) => {
        $(#[$meta])*
        pub struct $name { $(pub $field: $type),* }

        impl $crate::compat::released::Released for $name {
            type Current = $current;

            fn of(current: &$current) -> Self {
                $(let current = &$crate::compat::released::changed(current.clone(), $hide);)?
                Self { $($field: $crate::released!(@of $how &current.$field)),* }
            }

            fn current(&self) -> $current {
                let current = Self::Current { $($field: $crate::released!(@current $how &self.$field)),* };
                $(let current = $crate::compat::released::changed(current, $reveal);)?
                std::convert::identity(current)
            }
        }
    };

    (@enum $(#[$meta:meta])* $name:ident $current:ty $([$hide:expr, $reveal:expr])? { $(
        $(#[$variant_meta:meta])* $variant:ident
        $(($($item:ident $item_how:tt $item_type:ty),*))?
        $({ $($field:ident $how:tt $type:ty),* $(,)? })?
    ),* $(,)? $(; $($newer:pat => $nearest:expr),* $(,)?)? }) => {
        $(#[$meta])*
        pub enum $name { $($(#[$variant_meta])* $variant $(($($item_type),*))? $({ $($field: $type),* })?),* }

        impl $crate::compat::released::Released for $name {
            type Current = $current;

            fn of(current: &$current) -> Self {
                type Current = $current;
                $(let current = &$crate::compat::released::changed(current.clone(), $hide);)?
                match current {
                    $($($newer => $nearest,)*)?
                    $(Current::$variant $(($($item),*))? $({ $($field),* })? => Self::$variant
                        $(($($crate::released!(@of $item_how $item)),*))?
                        $({ $($field: $crate::released!(@of $how $field)),* })?),*
                }
            }

            fn current(&self) -> $current {
                type Current = $current;
                let current = match self {
                    $(Self::$variant $(($($item),*))? $({ $($field),* })? => Current::$variant
                        $(($($crate::released!(@current $item_how $item)),*))?
                        $({ $($field: $crate::released!(@current $how $field)),* })?),*
                };
                $(let current = $crate::compat::released::changed(current, $reveal);)?
                std::convert::identity(current)
            }
        }
    };
}

/// Declares methods whose arguments and result need no conversion.
#[doc(hidden)]
#[macro_export]
macro_rules! delegated {
    ($($type:ty { $(fn $name:ident($($argument:ident: $of:ty),*) $(-> $result:ty)?;)* })*) => {$(
        impl $type {$(
            pub fn $name(&self, $($argument: $of),*) $(-> $result)? {
                $crate::compat::released::Released::current(self).$name($($argument),*)
            }
        )*}
    )*};
}

/// These occur in pairs with released types.
macro_rules! unchanged {
    ($($type:ty),*) => {$(
        impl Released for $type {
            type Current = $type;

            fn of(current: &$type) -> $type {
                *current
            }

            fn current(&self) -> $type {
                *self
            }
        }
    )*};
}

unchanged!(bool, usize, &'static str);

impl<T: Released> Released for Box<T> {
    type Current = Box<T::Current>;

    fn of(current: &Self::Current) -> Self {
        Box::new(T::of(current))
    }

    fn current(&self) -> Self::Current {
        Box::new(T::current(self))
    }
}

impl<T: Released> Released for Option<T> {
    type Current = Option<T::Current>;

    fn of(current: &Self::Current) -> Self {
        current.as_ref().map(T::of)
    }

    fn current(&self) -> Self::Current {
        self.as_ref().map(T::current)
    }
}

impl<T: Released> Released for Vec<T> {
    type Current = Vec<T::Current>;

    fn of(current: &Self::Current) -> Self {
        current.iter().map(T::of).collect()
    }

    fn current(&self) -> Self::Current {
        all_current(self)
    }
}

impl<T: Released> Released for [T; 2] {
    type Current = [T::Current; 2];

    fn of(current: &Self::Current) -> Self {
        current.each_ref().map(T::of)
    }

    fn current(&self) -> Self::Current {
        self.each_ref().map(T::current)
    }
}

impl<A: Released, B: Released> Released for (A, B) {
    type Current = (A::Current, B::Current);

    fn of(current: &Self::Current) -> Self {
        (A::of(&current.0), B::of(&current.1))
    }

    fn current(&self) -> Self::Current {
        (self.0.current(), self.1.current())
    }
}

pub fn all_current<'r, T: Released + 'r>(released: impl IntoIterator<Item = &'r T>) -> Vec<T::Current> {
    released.into_iter().map(T::current).collect()
}

pub fn changed<T>(mut value: T, change: fn(&mut T)) -> T {
    change(&mut value);
    value
}
