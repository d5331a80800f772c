//! Expressions: name resolution, types, implicit conversions and collations.

pub(super) mod aggregate;
pub(super) mod call;
pub(super) mod coerce;
pub(super) mod collate;
pub(super) mod comparison;
pub(super) mod division;
pub(super) mod expr;
pub(super) mod float_scale;
pub(super) mod geometry;
pub(super) mod json;
pub(super) mod latin1;
pub(super) mod literal;
pub(super) mod local;
pub(super) mod names;
pub(super) mod null_safe;
pub(super) mod placeholder;
pub(super) mod row;
pub(super) mod search;
pub(super) mod subquery;
pub(super) mod time_call;
pub(super) mod user_lock;
pub(super) mod variable;
pub mod variable_copies;
pub(super) mod window;
pub(super) mod window_frame;
