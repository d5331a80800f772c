//! Encodes a definition in the form of the cluster version. Fields that hold one name this module: `#[cbor(with = "definition")]`.
//!
//! A definition that uses a feature of version 25 always has the current form, so that it is refused and not changed. Decoding accepts
//! both forms at any version, because the current form of a table, column or index is a map and the old one is an array.

use minicbor::{
    Decode, Decoder, Encode, Encoder,
    data::Type,
    decode::Error,
    encode::{Error as EncodeError, Write},
};

use super::ClusterVersion;
use crate::catalog::stored_program::StoredProgram;

/// The context of the derived encodings. Only this module has one, so a field that bypasses it does not compile.
pub trait Current {}

/// See [`Current`].
#[derive(Debug)]
pub struct Key(());

impl Current for Key {}

/// A definition that had another form up to cluster version 24.
pub trait Definition: Encode<Key> + for<'b> Decode<'b, Key> {
    /// That form.
    type Old: Encode<Key> + for<'b> Decode<'b, Key>;

    /// Decodes the old form. The result need not be valid.
    fn from_old(old: Self::Old) -> Self;

    /// Equal definitions have equal old forms.
    fn to_old(&self) -> Self::Old;

    /// Names a feature that the old form cannot hold.
    fn feature_of_version_25(&self) -> Option<&'static str> {
        None
    }
}

/// A definition, or a container of definitions.
pub trait Field: Sized {
    /// Appends it.
    fn put<W: Write>(
        &self,
        version: ClusterVersion,
        out: &mut Encoder<W>,
    ) -> Result<(), EncodeError<W::Error>>;

    /// Reads it.
    fn take(decoder: &mut Decoder<'_>) -> Result<Self, Error>;
}

impl<T: Definition> Field for T {
    fn put<W: Write>(
        &self,
        version: ClusterVersion,
        out: &mut Encoder<W>,
    ) -> Result<(), EncodeError<W::Error>> {
        match version < ClusterVersion::V25 && self.feature_of_version_25().is_none() {
            true => self.to_old().encode(out, &mut Key(())),
            false => self.encode(out, &mut Key(())),
        }
    }

    fn take(decoder: &mut Decoder<'_>) -> Result<T, Error> {
        match decoder.datatype()? {
            Type::Map => decoder.decode_with(&mut Key(())),
            _ => decoder.decode_with(&mut Key(())).map(T::from_old),
        }
    }
}

impl<T: Field> Field for Vec<T> {
    fn put<W: Write>(
        &self,
        version: ClusterVersion,
        out: &mut Encoder<W>,
    ) -> Result<(), EncodeError<W::Error>> {
        out.array(self.len() as u64)?;
        self.iter().try_for_each(|item| item.put(version, out))
    }

    fn take(decoder: &mut Decoder<'_>) -> Result<Vec<T>, Error> {
        let length = decoder.array()?.ok_or_else(|| Error::message("a list without a length"))?;
        (0..length).map(|_| T::take(decoder)).collect()
    }
}

impl Field for Box<StoredProgram> {
    fn put<W: Write>(
        &self,
        version: ClusterVersion,
        out: &mut Encoder<W>,
    ) -> Result<(), EncodeError<W::Error>> {
        (**self).put(version, out)
    }

    fn take(decoder: &mut Decoder<'_>) -> Result<Self, Error> {
        Field::take(decoder).map(Box::new)
    }
}

pub(crate) fn encode<C: AsRef<ClusterVersion>, W: Write>(
    field: &impl Field,
    out: &mut Encoder<W>,
    version: &mut C,
) -> Result<(), EncodeError<W::Error>> {
    field.put(*version.as_ref(), out)
}

pub(crate) fn decode<C, T: Field>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<T, Error> {
    T::take(decoder)
}

/// The larger of a definition's sizes at the two cluster versions.
pub(crate) fn encoded_len_max(field: &impl Field) -> usize {
    let len = |version| {
        let mut out = Encoder::new(Vec::new());
        field.put(version, &mut out).expect("writing to a vector cannot fail");
        out.writer().len()
    };
    len(ClusterVersion::OLDEST).max(len(ClusterVersion::NEWEST))
}

/// The current form omits such a field.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
