//! Identifies a statement in the statistics that its host keeps.

use std::{cell::Cell, rc::Rc, sync::Arc};

use twofold_sql_syntax::{Parsed, digest::digest_text};

use super::{Audited, Counter};

/// A default database and a normalized text.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DigestKey {
    /// `None` if the session had none.
    pub database: Option<String>,
    /// The statement without its literals.
    pub text: String,
}

/// Identifies a statement in the table of one thread.
#[derive(Debug)]
pub struct Digest {
    /// What executions are grouped by.
    pub key: Arc<DigestKey>,
    /// A generation of the table, and the position in it.
    pub slot: Cell<Option<(u64, usize)>>,
    /// Set if the audit log records statements of its kind.
    pub audited: Option<Audited>,
    /// Counts the executions of statements of its kind.
    pub(super) kind: Option<Counter>,
}

impl Digest {
    pub(super) fn new(database: Option<String>, text: &str, parsed: &Parsed) -> Rc<Digest> {
        Rc::new(Digest {
            key: Arc::new(DigestKey { database, text: digest_text(text, parsed) }),
            slot: Cell::new(None),
            audited: Audited::of(text, parsed),
            kind: parsed.kind,
        })
    }
}
