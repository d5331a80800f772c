//! An index, whose options are annotations of its columns.

use super::{annotations::Annotations, when};
use crate::{
    catalog::{
        ColumnDef, IndexDef, IndexMethod, IndexRole, PRIMARY, PartOptions,
        schema::{Index, Table},
    },
    search::Method,
};

const INVISIBLE: &str = " INVISIBLE";
const KEY_PREFIXES: &str = "PRIMARY prefixes";
/// No statement can name such an index.
const REPLACEMENT_SUFFIX: &str = "\0replacement";

/// The annotation of each column of an index, if this release would write them differently.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IndexRemainder(Option<Vec<Option<String>>>);

/// The name of the annotation that holds the options of this index.
pub(crate) fn annotation_name(index: &str) -> String {
    format!("key {index}")
}

/// The options, the method and the comment in such an annotation.
pub(crate) fn decode_part(text: &str) -> Option<(PartOptions, &str, &str)> {
    let mut fields = text.splitn(4, ',');
    let options = PartOptions { prefix: fields.next()?.parse().ok(), descending: fields.next()? == "desc" };
    Some((options, fields.next()?, fields.next()?))
}

/// The reverse of [`decode_part`]. A column without options has no annotation.
pub(crate) fn encode_part(options: PartOptions, method: &str, comment: &str) -> Option<String> {
    let prefix = options.prefix.map(|length| length.to_string()).unwrap_or_default();
    (options != PartOptions::default() || !method.is_empty() || !comment.is_empty())
        .then(|| format!("{prefix},{},{method},{comment}", when(options.descending, "desc")))
}

fn key_columns<'i>(index: &'i Index, primary_key: &'i [u16]) -> impl Iterator<Item = usize> {
    if index.columns.is_empty() { primary_key } else { &index.columns }.iter().map(|&at| usize::from(at))
}

impl IndexDef {
    /// The index that keeps the prefixes of a primary key unique. `key` has the columns and options that SQL has declared.
    pub fn key_prefixes(key: IndexDef) -> IndexDef {
        IndexDef {
            index: Index::unique(KEY_PREFIXES, key.index.columns),
            role: IndexRole::KeyPrefixes,
            ..key
        }
    }

    /// An index that is to replace this one.
    pub fn replacing(&self, method: Method) -> IndexDef {
        IndexDef {
            index: Index::new(format!("{}{REPLACEMENT_SUFFIX}", self.id.0), self.columns.clone()),
            method: IndexMethod::Search(method),
            role: IndexRole::Replacement,
            ..self.clone()
        }
    }

    /// The options that these annotations of an index's columns hold. The first column has those of the whole index.
    fn with_options(index: Index, annotations: &[Option<String>]) -> IndexDef {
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
        IndexDef {
            method: known.unwrap_or_else(|| IndexMethod::Unknown(plain.to_owned())),
            parts: parts.map(|(options, ..)| options).collect(),
            is_invisible: plain != method,
            comment: comment.to_owned(),
            ..index.into()
        }
    }

    /// The reverse of [`IndexDef::with_options`], for this many columns.
    fn annotations(&self, count: usize) -> Vec<Option<String>> {
        let mut method = match &self.method {
            IndexMethod::Search(method) => method.to_string(),
            ordered => ordered.name().unwrap_or_default().to_owned(),
        };
        method += when(self.is_invisible, INVISIBLE);
        (0..count).map(|position| encode_part(self.part(position), &method, &self.comment)).collect()
    }

    /// Decodes the indexes of a table, and takes their annotations out of its columns.
    pub(super) fn from_stored(table: &Table, columns: &mut [ColumnDef]) -> Vec<IndexDef> {
        let decode = |index: &Index| {
            let read = |name: &str| -> Vec<Option<String>> {
                let (name, positions) = (annotation_name(name), key_columns(index, &table.primary_key));
                positions.map(|at| columns.get(at)?.remainder.annotations.get(&name).cloned()).collect()
            };
            let stored = read(&index.name);
            let mut new = IndexDef::with_options(index.clone(), &stored);
            if index.name.ends_with(REPLACEMENT_SUFFIX) {
                new.role = IndexRole::Replacement;
            } else if index.name == KEY_PREFIXES && new.has_prefix() && read(PRIMARY) == stored {
                new.role = IndexRole::KeyPrefixes;
            }
            new.remainder.0 = (new.annotations(stored.len()) != stored).then_some(stored);
            new
        };
        let indexes: Vec<IndexDef> = table.indexes.iter().map(decode).collect();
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
    pub(super) fn to_stored(&self, primary_key: &[u16], columns: &mut [Annotations]) -> Index {
        let own = self.annotations(key_columns(self, primary_key).count());
        let means_the_same = |stored: &&Vec<Option<String>>| {
            IndexDef::with_options(self.index.clone(), stored).annotations(stored.len()) == own
        };
        let values = self.remainder.0.as_ref().filter(means_the_same).unwrap_or(&own);
        for ((name, at), value) in self.places(primary_key).into_iter().zip(values.iter().cycle()) {
            match (columns.get_mut(at), value) {
                (Some(all), Some(value)) => _ = all.insert(name, value.clone()),
                (Some(all), None) => _ = all.remove(&name),
                (None, _) => {}
            }
        }
        self.index.clone()
    }
}
