//! An index, whose options are annotations of its columns.

use minicbor::{Decode, Encode};

use super::{annotations::Annotations, table::OldTable};
use crate::{
    catalog::{
        Column, Index, IndexMethod, IndexRole, PRIMARY, PartOptions,
        index::{KEY_PREFIXES, REPLACEMENT_SUFFIX},
        schema::IndexState,
        type_text::when,
    },
    format::definition::Definition,
    ids::{IndexId, TableId},
    search::Method,
};

const INVISIBLE: &str = " INVISIBLE";

/// The annotation of each column of an index, if this release would write them differently.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct IndexRemainder(#[n(0)] Option<Vec<Option<String>>>);

/// The name of the annotation that holds the options of this index.
pub(super) fn annotation_name(index: &str) -> String {
    format!("key {index}")
}

/// The options, the method and the comment in such an annotation.
fn decode_part(text: &str) -> Option<(PartOptions, &str, &str)> {
    let mut fields = text.splitn(4, ',');
    let options = PartOptions { prefix: fields.next()?.parse().ok(), descending: fields.next()? == "desc" };
    Some((options, fields.next()?, fields.next()?))
}

/// The reverse of [`decode_part`]. A column without options has no annotation.
fn encode_part(options: PartOptions, method: &str, comment: &str) -> Option<String> {
    let prefix = options.prefix.map(|length| length.to_string()).unwrap_or_default();
    (options != PartOptions::default() || !method.is_empty() || !comment.is_empty())
        .then(|| format!("{prefix},{},{method},{comment}", when(options.descending, "desc")))
}

fn key_columns<'i>(index: &'i Index, primary_key: &'i [u16]) -> impl Iterator<Item = usize> {
    if index.columns.is_empty() { primary_key } else { &index.columns }.iter().map(|&at| usize::from(at))
}

/// An index without its options.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub struct OldIndex {
    #[n(0)]
    pub(super) id: IndexId,
    #[n(1)]
    pub(super) name: String,
    #[n(2)]
    pub(super) columns: Vec<u16>,
    #[n(3)]
    pub(super) state: IndexState,
    #[n(4)]
    pub(super) entries: Option<TableId>,
}

crate::v3_structs! { OldIndex { id, name, columns, state, entries }; }

impl Definition for Index {
    type Old = OldIndex;

    fn from_old(OldIndex { id, name, columns, state, entries }: OldIndex) -> Index {
        Index { id, state, entries, ..Index::new(name, columns) }
    }

    fn to_old(&self) -> OldIndex {
        let Index { id, state, entries, .. } = *self;
        OldIndex { id, name: self.name.clone(), columns: self.columns.clone(), state, entries }
    }

    fn feature_of_version_25(&self) -> Option<&'static str> {
        (*self != Index::from_old(self.to_old()))
            .then_some("an index with options outside its table's definition")
    }
}

impl Index {
    /// The options that these annotations of an index's columns hold. The first column has those of the whole index.
    fn with_options(index: Index, annotations: &[Option<String>]) -> Index {
        let parts = annotations.iter().map(|text| text.as_deref().and_then(decode_part).unwrap_or_default());
        let (_, method, comment) = parts.clone().next().unwrap_or_default();
        let plain = method.strip_suffix(INVISIBLE).unwrap_or(method);
        let named = [IndexMethod::Unspecified, IndexMethod::BTree, IndexMethod::Hash, IndexMethod::Global]
            .into_iter()
            .find(|known| known.name().unwrap_or_default() == plain);
        // The index that orders the primary key is always an ordinary one.
        let is_possible = |method: &IndexMethod| {
            !index.columns.is_empty() || !matches!(method, IndexMethod::Global | IndexMethod::Search(_))
        };
        let known = named.or_else(|| Method::parse(plain).map(IndexMethod::Search)).filter(is_possible);
        Index {
            method: known.unwrap_or_else(|| IndexMethod::Unknown(plain.to_owned())),
            parts: parts.map(|(options, ..)| options).collect(),
            is_invisible: plain != method,
            comment: comment.to_owned(),
            ..index
        }
    }

    /// The reverse of [`Index::with_options`], for this many columns.
    fn annotations(&self, count: usize) -> Vec<Option<String>> {
        let mut method = match &self.method {
            IndexMethod::Search(method) => method.to_string(),
            ordered => ordered.name().unwrap_or_default().to_owned(),
        };
        method += when(self.is_invisible, INVISIBLE);
        (0..count).map(|position| encode_part(self.part(position), &method, &self.comment)).collect()
    }

    /// Decodes the indexes of a table, and takes their annotations out of its columns.
    pub(super) fn all_of(table: &OldTable, columns: &mut [Column]) -> Vec<Index> {
        let decode = |index: &OldIndex| {
            let index = &Index::from_old(index.clone());
            let read = |name: &str| -> Vec<Option<String>> {
                let (name, positions) = (annotation_name(name), key_columns(index, &table.primary_key));
                positions.map(|at| columns.get(at)?.remainder.annotations.get(&name).cloned()).collect()
            };
            let stored = read(&index.name);
            let mut new = Index::with_options(index.clone(), &stored);
            if index.name.ends_with(REPLACEMENT_SUFFIX) {
                new.role = IndexRole::Replacement;
            } else if index.name == KEY_PREFIXES && new.has_prefix() && read(PRIMARY) == stored {
                new.role = IndexRole::KeyPrefixes;
            }
            new.remainder.0 = (new.annotations(stored.len()) != stored).then_some(stored);
            new
        };
        let indexes: Vec<Index> = table.indexes.iter().map(decode).collect();
        for (name, at) in indexes.iter().flat_map(|index| index.places(&table.primary_key)) {
            columns.get_mut(at).and_then(|column| column.remainder.annotations.remove(&name));
        }
        indexes
    }

    /// The name and the column of each of its annotations. Those of key prefixes are repeated under the name of the primary key, which
    /// tells them from those of a user's index with the same name.
    fn places(&self, primary_key: &[u16]) -> Vec<(String, usize)> {
        let names = [&*self.name].into_iter().chain((self.role == IndexRole::KeyPrefixes).then_some(PRIMARY));
        names.flat_map(|name| key_columns(self, primary_key).map(|at| (annotation_name(name), at))).collect()
    }

    /// Encodes it, and puts its options among the annotations of a table's columns.
    pub(super) fn to_old_in(&self, primary_key: &[u16], columns: &mut [Annotations]) -> OldIndex {
        let own = self.annotations(key_columns(self, primary_key).count());
        let means_the_same = |stored: &&Vec<Option<String>>| {
            Index::with_options(self.clone(), stored).annotations(stored.len()) == own
        };
        let values = self.remainder.0.as_ref().filter(means_the_same).unwrap_or(&own);
        for ((name, at), value) in self.places(primary_key).into_iter().zip(values.iter().cycle()) {
            match (columns.get_mut(at), value) {
                (Some(all), Some(value)) => _ = all.insert(name, value.clone()),
                (Some(all), None) => _ = all.remove(&name),
                (None, _) => {}
            }
        }
        self.to_old()
    }
}
