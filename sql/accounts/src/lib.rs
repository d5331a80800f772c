//! Accounts with their privileges and roles, and the names of the objects that those apply to. All frontends share them.

pub mod account;
pub mod name;
pub mod privilege;
pub mod role;
