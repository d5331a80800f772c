//! The remaining statements: transactions, SET, SHOW, CALL and SIGNAL.

pub(super) mod command;
pub(super) mod implicit_commit;
pub(super) mod program_call;
pub(super) mod show;
