//! How much a statement keeps at the API node, and all statements of its user together.

use std::{cell::Cell, fmt, rc::Rc};

use twofold_proto::error::Error;

use super::{
    error::{SqlError, codes},
    value::Datum,
};

/// The default of `query_memory`: the bytes of rows, keys and groups that one statement may hold.
pub const STATEMENT_MAX: usize = 64 << 20;
/// The lowest value of `query_memory`, in bytes.
pub const STATEMENT_MIN: usize = 256 << 10;
/// Bytes that every statement may keep, and by which it is granted more.
const STEP: usize = 64 << 10;

/// A statement has room for so many copies of its largest value or row, unless its limit is below the default.
const LARGE_COPIES: usize = 4;

/// What the statements of a user may keep together, whichever threads run them. Statements ask for it in steps, and small ones not at
/// all.
pub trait Allowance: fmt::Debug {
    /// Grants so many bytes more.
    ///
    /// # Errors
    /// [`twofold_proto::error::ErrorCode::Overloaded`] if they are more than the user may have.
    fn grant(&self, bytes: usize) -> Result<(), Error>;
    /// Takes back what was granted.
    fn give_back(&self, bytes: usize);
    /// How many bytes all of them may have together.
    fn most(&self) -> usize;
    /// How many bytes it would grant now.
    fn free(&self) -> usize;
}

/// What a statement keeps, all of its parts together.
#[derive(Debug)]
struct Budget {
    kept: Cell<usize>,
    /// As much may be kept without asking.
    granted: Cell<usize>,
    /// The statement's `query_memory`, in bytes.
    limit: usize,
    /// What it may take beyond that, for values that cannot go to disk; see [`Kept::allow_for`].
    excess: Cell<usize>,
    allowance: Option<Rc<dyn Allowance>>,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::new(None, STATEMENT_MAX)
    }
}

impl Budget {
    fn new(allowance: Option<Rc<dyn Allowance>>, limit: usize) -> Budget {
        Budget { kept: Cell::new(0), granted: Cell::new(STEP), limit, excess: Cell::new(0), allowance }
    }

    fn take(&self, bytes: usize) -> Result<(), SqlError> {
        let kept = self.kept.get().saturating_add(bytes);
        if kept > self.granted.get().min(self.limit) {
            self.ask(kept)?;
        }
        self.kept.set(kept);
        Ok(())
    }

    #[cold]
    fn ask(&self, kept: usize) -> Result<(), SqlError> {
        if kept > self.limit.saturating_add(self.excess.get()) {
            let limit = self.limit;
            let text =
                format!("Out of sort memory: a statement can use at most {limit} bytes (query_memory)");
            return Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text));
        }
        let granted = kept.next_multiple_of(STEP);
        if let Some(allowance) = &self.allowance {
            let most = allowance.most();
            if granted - STEP > most {
                let text = format!(
                    "Out of sort memory: this user's statements can use at most {most} bytes (MAX_MEMORY)"
                );
                return Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text));
            }
            allowance.grant(granted - self.granted.get())?;
        }
        self.granted.set(granted);
        Ok(())
    }

    fn give_back(&self, bytes: usize) {
        let kept = self.kept.get() - bytes;
        self.kept.set(kept);
        // Not at every step, or who takes and gives back by turns would ask each time.
        if self.granted.get() > kept + 3 * STEP {
            self.return_all_above(kept.next_multiple_of(STEP).max(STEP));
        }
    }

    #[cold]
    fn return_all_above(&self, needed: usize) {
        let granted = self.granted.replace(needed);
        if let Some(allowance) = &self.allowance {
            allowance.give_back(granted - needed);
        }
    }

    fn free(&self) -> usize {
        let granted = self.granted.get() - self.kept.get();
        // Grants come in whole steps.
        let more = self.allowance.as_ref().map_or(usize::MAX, |allowance| allowance.free() / STEP * STEP);
        granted.saturating_add(more).min(self.limit.saturating_sub(self.kept.get()))
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        if self.granted.get() > STEP {
            self.return_all_above(STEP);
        }
    }
}

/// A part of what a statement keeps, for as long as this is there.
#[derive(Debug, Default)]
pub struct Kept {
    budget: Rc<Budget>,
    bytes: usize,
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.budget.give_back(self.bytes);
    }
}

impl Kept {
    /// Nothing yet, of a new statement of a user who has this allowance.
    pub fn new(allowance: Rc<dyn Allowance>) -> Kept {
        Kept::with_limit(allowance, STATEMENT_MAX)
    }

    /// Like [`Kept::new`], for a statement that may hold at most `bytes`.
    pub fn with_limit(allowance: Rc<dyn Allowance>, bytes: usize) -> Kept {
        Kept { budget: Rc::new(Budget::new(Some(allowance), bytes)), bytes: 0 }
    }

    /// The bytes that this part holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes that the statement could still take. Other statements that share its allowance may take them first.
    pub fn free(&self) -> usize {
        self.budget.free()
    }

    /// The smaller of the statement's limit and its user's quota, in bytes.
    pub fn limit(&self) -> usize {
        let quota = self.budget.allowance.as_ref().map_or(usize::MAX, |allowance| allowance.most());
        self.budget.limit.min(quota)
    }

    /// Another part for the same statement, nothing yet.
    pub fn another(&self) -> Kept {
        Kept { budget: self.budget.clone(), bytes: 0 }
    }

    /// A part that counts towards the allowance, but not towards the statement's limit.
    pub fn beyond_limit(&self) -> Kept {
        Kept { budget: Rc::new(Budget::new(self.budget.allowance.clone(), usize::MAX)), bytes: 0 }
    }

    /// So many bytes more are kept.
    ///
    /// # Errors
    /// 1038 if that is too much for a statement, or for all of its user; 1297 if it is too much beside the user's others.
    pub fn more(&mut self, bytes: usize) -> Result<(), SqlError> {
        self.budget.take(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// Lets the statement exceed its limit for a value or row of this size, if the default limit is too small for that.
    /// Operators still spill at the limit, and the user's quota still applies.
    pub fn allow_for(&self, bytes: usize) {
        // Whole MiB, so that a value's overhead does not count.
        let excess = (LARGE_COPIES * (bytes >> 20 << 20)).saturating_sub(STATEMENT_MAX);
        self.budget.excess.set(self.budget.excess.get().max(excess));
    }

    /// Like [`Kept::more`], for one value.
    ///
    /// # Errors
    /// As [`Kept::more`].
    pub fn more_for(&mut self, value: &Datum) -> Result<(), SqlError> {
        self.allow_for(value.bytes());
        self.more(value.bytes())
    }

    /// Keeps so many bytes more of what the statement can do without, if as many as this part has then are left for the rest. Whether it
    /// does.
    pub fn more_to_spare(&mut self, bytes: usize) -> bool {
        self.budget.free() >= self.bytes + 2 * bytes && self.more(bytes).is_ok()
    }

    /// So many bytes are not kept any longer.
    pub fn less(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.budget.give_back(bytes);
    }
}

/// Bytes that a row takes, about.
pub fn size(row: &[Datum]) -> usize {
    size_of::<Vec<Datum>>() + row.iter().map(Datum::bytes).sum::<usize>()
}

/// Rows that a statement keeps.
#[derive(Debug)]
pub struct KeptRows {
    /// Them.
    pub rows: Vec<Vec<Datum>>,
    /// What they take.
    pub kept: Kept,
}

impl KeptRows {
    /// None yet.
    pub fn new(kept: Kept) -> KeptRows {
        KeptRows { rows: Vec::new(), kept }
    }

    /// Another one.
    ///
    /// # Errors
    /// As [`Kept::more`].
    pub fn push(&mut self, row: Vec<Datum>) -> Result<(), SqlError> {
        self.kept.more(size(&row))?;
        self.rows.push(row);
        Ok(())
    }

    /// Those of the same statement, too.
    pub fn append(&mut self, mut other: KeptRows) {
        self.rows.append(&mut other.rows);
        self.kept.bytes += std::mem::take(&mut other.kept.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of 1 MiB.
    #[derive(Debug, Default)]
    struct Small {
        granted: Cell<usize>,
        asked: Cell<usize>,
    }

    impl Allowance for Small {
        fn grant(&self, bytes: usize) -> Result<(), Error> {
            self.asked.set(self.asked.get() + 1);
            if bytes > self.free() {
                return Err(Error::new(twofold_proto::error::ErrorCode::Overloaded, "too much"));
            }
            self.granted.set(self.granted.get() + bytes);
            Ok(())
        }

        fn give_back(&self, bytes: usize) {
            self.granted.set(self.granted.get() - bytes);
        }

        fn most(&self) -> usize {
            1 << 20
        }

        fn free(&self) -> usize {
            self.most() - self.granted.get()
        }
    }

    #[test]
    fn all_that_a_statement_keeps_counts_together() {
        let mut rows = Kept::default();
        let mut sorted = rows.another();
        rows.more(STATEMENT_MAX / 2).unwrap();
        sorted.more(STATEMENT_MAX / 2).unwrap();
        assert_eq!(sorted.more(1).unwrap_err().number(), 1038);
        drop(rows);
        sorted.more(STATEMENT_MAX / 2).unwrap();
        sorted.less(10);
        assert!(sorted.another().more(11).is_err() && sorted.another().more(10).is_ok());
    }

    #[test]
    fn the_smaller_of_limit_and_quota_applies() {
        let user = Rc::new(Small::default());
        let limit = STATEMENT_MIN + 10;
        let mut small = Kept::with_limit(user.clone(), limit);
        small.more(limit - 1).unwrap();
        assert_eq!((small.bytes(), small.another().bytes(), small.free()), (limit - 1, 0, 1));
        assert!(small.more(2).unwrap_err().text.contains("query_memory"));
        let mut large = Kept::with_limit(user, 1 << 30);
        assert_eq!((small.limit(), large.limit()), (limit, 1 << 20));
        large.more(large.free()).unwrap();
        assert!(large.bytes() < 1 << 20 && large.more(1).is_err());
    }

    #[test]
    fn statements_of_a_user_share_what_it_may_have() {
        let user = Rc::new(Small::default());
        let (mut one, mut other) = (Kept::new(user.clone()), Kept::new(user.clone()));
        one.more(STEP).unwrap();
        assert_eq!(user.asked.get(), 0, "what is small is free");
        for _ in 0..STEP {
            one.more(10).unwrap();
        }
        assert_eq!((user.asked.get(), user.granted.get()), (10, 10 * STEP));
        assert_eq!(other.more(8 * STEP).unwrap_err().number(), 1297);
        other.more(7 * STEP).unwrap();
        assert!(one.more(STEP).is_err());
        assert_eq!(one.more(8 * STEP).unwrap_err().number(), 1038, "it is too much even alone");
        // What was refused is not kept.
        drop(other);
        assert_eq!(user.granted.get(), 10 * STEP);
        one.less(5 * STEP);
        assert_eq!(user.granted.get(), 5 * STEP);
        drop(one);
        assert_eq!(user.granted.get(), 0);
    }

    #[test]
    fn what_can_be_done_without_leaves_as_much_as_it_takes() {
        let mut spare = Kept::new(Rc::new(Small::default()));
        let mut needed = spare.another();
        let all = (1 << 20) + STEP;
        assert!(!spare.more_to_spare(all / 2 + 1) && spare.more_to_spare(all / 2));
        assert!(!spare.more_to_spare(1));
        needed.more(all / 2).unwrap();
    }
}
