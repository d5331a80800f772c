//! Analysis and rewriting of bound expressions, which the binder and the planner share.

pub mod conditions;
pub mod json_text;
pub mod local_time;
