//! A row operation that borrows its names and values, either from an encoded request or from prost's structs.

use std::borrow::Cow;

use smallvec::SmallVec;
use twofold_grpc::v1 as pb;
use twofold_proto::{operation::OperationKind, row::value::ValueRef};

/// The list or map of an operation's message that a [`Field`] belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Part {
    Key,
    Row,
    Set,
    Add,
    Append,
    Prepend,
    /// The columns of a read, or `return_old`.
    Old,
    New,
}

impl Part {
    pub fn is_assignment(self) -> bool {
        (Part::Set..=Part::Prepend).contains(&self)
    }

    pub fn is_map(self) -> bool {
        (Part::Row..=Part::Prepend).contains(&self)
    }
}

/// A key value, a column with its value, or a column to return.
#[derive(Debug)]
pub(crate) struct Field<'a> {
    pub part: Part,
    pub name: &'a str,
    /// As the client sent it: possibly unset, or not finite.
    pub value: Option<ValueRef<'a>>,
}

/// In milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Expiry {
    At(u64),
    In(u64),
}

/// A [`pb::Operation`] that has not been checked against its table.
#[derive(Debug, Default)]
pub(crate) struct Operation<'a> {
    pub(crate) table: &'a str,
    pub(crate) kind: Option<OperationKind>,
    /// Ordered by part, and in a map by name. The order decides which of several mistakes is reported.
    pub(crate) fields: SmallVec<[Field<'a>; 2]>,
    pub(crate) conditions: Cow<'a, [pb::Condition]>,
    pub(crate) expiry: Option<Expiry>,
    pub(crate) lock: i32,
    pub(crate) version: bool,
    pub(crate) returns_old: bool,
    pub(crate) returns_new: bool,
}

pub(crate) fn unchecked_value(value: &pb::Value) -> Option<ValueRef<'_>> {
    use pb::value::Kind;
    Some(match value.kind.as_ref()? {
        Kind::NullValue(_) => ValueRef::Null,
        Kind::BoolValue(value) => ValueRef::Bool(*value),
        Kind::IntValue(value) => ValueRef::Int(*value),
        Kind::UintValue(value) => ValueRef::UInt(*value),
        Kind::FloatValue(value) => ValueRef::Float(*value),
        Kind::TextValue(text) => ValueRef::from(text.as_str()),
        Kind::BytesValue(bytes) => ValueRef::Binary(Cow::Borrowed(bytes)),
    })
}

macro_rules! expiry {
    ($message:ident) => {
        $message.expiry.map(|given| match given {
            pb::$message::Expiry::ExpireAtMs(at) => Expiry::At(at),
            pb::$message::Expiry::ExpireInMs(millis) => Expiry::In(millis),
        })
    };
}

impl<'a> Operation<'a> {
    pub(crate) fn new(table: &'a str, kind: Option<&'a pb::operation::Kind>) -> Operation<'a> {
        use pb::operation::Kind;
        let mut new = Operation { table, ..Operation::default() };
        let Some(kind) = kind else { return new };
        let (kind, conditions, old, returned) = match kind {
            Kind::Read(read) => {
                new.push_key(&read.key);
                (new.lock, new.version) = (read.lock, read.version);
                (OperationKind::Read, &read.conditions[..], &read.columns, &None)
            }
            Kind::Insert(insert) => {
                new.push_map(Part::Row, &insert.row);
                new.expiry = expiry!(insert);
                (OperationKind::Insert, &[][..], &None, &insert.return_new)
            }
            Kind::Update(update) => {
                new.push_key(&update.key);
                new.push_assignments(update.assignments.as_ref());
                (new.expiry, new.version) = (expiry!(update), update.version);
                (OperationKind::Update, &update.conditions[..], &update.return_old, &update.return_new)
            }
            Kind::Write(write) => {
                new.push_map(Part::Row, &write.row);
                new.push_assignments(write.if_exists.as_ref());
                (new.expiry, new.version) = (expiry!(write), write.version);
                (OperationKind::Write, &write.conditions[..], &write.return_old, &write.return_new)
            }
            Kind::Delete(delete) => {
                new.push_key(&delete.key);
                new.version = delete.version;
                (OperationKind::Delete, &delete.conditions[..], &delete.return_old, &None)
            }
        };
        (new.kind, new.conditions) = (Some(kind), conditions.into());
        (new.returns_old, new.returns_new) = (old.is_some(), returned.is_some());
        for (part, columns) in [(Part::Old, old), (Part::New, returned)] {
            let names = columns.iter().flat_map(|columns| &columns.names);
            new.fields.extend(names.map(|name| Field { part, name, value: None }));
        }
        new
    }

    fn push_key(&mut self, key: &'a [pb::Value]) {
        self.fields.extend(key.iter().map(|value| Field {
            part: Part::Key,
            name: "",
            value: unchecked_value(value),
        }));
    }

    fn push_map(&mut self, part: Part, map: impl IntoIterator<Item = (&'a String, &'a pb::Value)>) {
        self.fields.extend(map.into_iter().map(|(name, value)| Field {
            part,
            name,
            value: unchecked_value(value),
        }));
    }

    fn push_assignments(&mut self, assignments: Option<&'a pb::Assignments>) {
        let Some(pb::Assignments { set, add, append, prepend }) = assignments else { return };
        for (part, map) in
            [(Part::Set, set), (Part::Add, add), (Part::Append, append), (Part::Prepend, prepend)]
        {
            self.push_map(part, map);
        }
    }

    /// Whether it reads a whole row, and asks for nothing else.
    #[inline]
    pub(crate) fn is_plain_read(&self) -> bool {
        self.kind == Some(OperationKind::Read)
            && self.lock == pb::Lock::None as i32
            && !self.version
            && self.conditions.is_empty()
            && self.fields.iter().all(|field| field.part == Part::Key)
    }

    pub(crate) fn part(&self, part: Part) -> impl Iterator<Item = &Field<'a>> {
        self.fields.iter().filter(move |field| field.part == part)
    }

    pub(crate) fn assignments(&self) -> impl Iterator<Item = &Field<'a>> {
        self.fields.iter().filter(|field| field.part.is_assignment())
    }
}

impl<'a> From<&'a pb::Operation> for Operation<'a> {
    fn from(given: &'a pb::Operation) -> Operation<'a> {
        Operation::new(&given.table, given.kind.as_ref())
    }
}
