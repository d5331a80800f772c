//! Search indexes: inverted indexes from terms to rows. See `docs/internals/search-indexes.md`.
//!
//! An index is a search index if its [method](Index::method) is a [`Method`]. [`SearchIndex`] derives a row's
//! terms from its values. Workers and API nodes share this code, so both find the same terms.

pub mod centroids;
mod request;
pub mod vector;
mod word_chars;
pub mod words;

use std::{fmt, sync::Arc};

pub use self::request::{Search, SearchTerm, TERMS_MAX};
use minicbor::{Decode, Encode};

use self::{
    centroids::Centroids,
    vector::Metric,
    words::{Parser, Tokenizer},
};
use crate::{
    catalog::{DeclaredType, Index, LongSize, Table, schema::ColumnType},
    ids::IndexId,
    row::{RowRef, value::ValueRef},
    wire::Reader,
};

/// The term of rows whose values cannot be indexed. They are candidates in every search.
pub const UNINDEXED: &[u8] = b"";
/// Bytes of a row's indexed text beyond which it is [`UNINDEXED`]. A worker cannot interrupt the indexing of a row.
pub const TEXT_BYTES_MAX: usize = 256 << 10;

/// The kinds of search index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Method {
    /// FULLTEXT.
    #[n(0)]
    Words(#[n(0)] Parser),
    /// A multi-valued index. One of its columns is hidden, and holds the [elements] of an array.
    #[n(1)]
    Array,
    /// VECTOR INDEX.
    #[n(2)]
    Vector {
        /// The distance that it serves.
        #[n(0)]
        metric: Metric,
        /// Names its centroids among the [table's](Table::centroids); 0 if it has none yet.
        #[n(1)]
        generation: u32,
    },
    /// SPATIAL. It has no entries.
    #[n(3)]
    Spatial,
}

impl Method {
    /// Reads what [`Method`] displays.
    pub fn parse(text: &str) -> Option<Method> {
        let mut words = text.split(' ');
        Some(match words.next()? {
            "FULLTEXT" => Method::Words(Parser::Default),
            "NGRAM" => Method::Words(Parser::Ngram),
            "ARRAY" => Method::Array,
            "SPATIAL" => Method::Spatial,
            "VECTOR" => Method::Vector {
                metric: Metric::from_name(words.next()?)?,
                generation: words.next()?.parse().ok()?,
            },
            _ => return None,
        })
    }
}

/// Its text in an index of cluster version 24.
impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Method::Words(Parser::Default) => f.write_str("FULLTEXT"),
            Method::Words(Parser::Ngram) => f.write_str("NGRAM"),
            Method::Array => f.write_str("ARRAY"),
            Method::Spatial => f.write_str("SPATIAL"),
            Method::Vector { metric, generation } => write!(f, "VECTOR {} {generation}", metric.name()),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Terms {
    Words(Tokenizer),
    Elements,
    Nearest(Arc<Centroids>),
    None,
}

/// A search index, ready to derive the terms of rows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SearchIndex {
    /// Its ID.
    pub id: IndexId,
    /// Its kind.
    pub method: Method,
    /// The columns from which its terms come.
    pub columns: Vec<u16>,
    terms: Terms,
}

impl SearchIndex {
    /// Whether this definition of an index gives each row the terms that an earlier one did. Its columns may have been renumbered.
    pub fn continues(&self, earlier: &SearchIndex) -> bool {
        (self.id, self.method, &self.terms) == (earlier.id, earlier.method, &earlier.terms)
    }

    /// Returns `None` for an ordered index. The index's columns must exist.
    ///
    /// # Errors
    /// What is wrong with its definition.
    pub fn of(table: &Table, index: &Index) -> Result<Option<SearchIndex>, &'static str> {
        let Some(method) = index.search_method() else { return Ok(None) };
        let column = |at: &u16| table.column(*at);
        let (mut columns, first) = (index.columns.clone(), column(&index.columns[0]));
        if index.is_unique() && method != Method::Array {
            return Err("this kind of index cannot be unique");
        }
        let terms = match method {
            Method::Words(parser) => {
                let is_alike = |at: &u16| {
                    matches!(column(at).column_type, ColumnType::Text { .. })
                        && column(at).collation == first.collation
                };
                if !columns.iter().all(is_alike) {
                    return Err("a full-text index needs text columns with one collation");
                }
                Terms::Words(Tokenizer { parser, collation: first.collation })
            }
            Method::Array => {
                columns.retain(|at| column(at).declared_type == ELEMENTS_TYPE);
                if columns.len() != 1 {
                    return Err("a multi-valued index needs exactly one array");
                }
                Terms::Elements
            }
            Method::Vector { metric, generation } => {
                let dimensions = first.vector_dimensions().filter(|_| columns.len() == 1);
                let dimensions = dimensions.ok_or("a vector index needs one VECTOR column")?;
                // Without centroids there is one list. That also covers an index that is copied to a table without them.
                let stored = table.centroids.get(&generation).cloned();
                let centroids = stored.unwrap_or_else(|| Arc::new(Centroids::new(dimensions, metric)));
                if !centroids.suit(dimensions, metric) || table.has_invalid_centroids(generation) {
                    return Err("invalid centroids");
                }
                Terms::Nearest(centroids)
            }
            Method::Spatial => Terms::None,
        };
        Ok(Some(SearchIndex { id: index.id, method, columns, terms }))
    }

    /// The centroids of a vector index.
    pub fn centroids(&self) -> Option<&Centroids> {
        if let Terms::Nearest(centroids) = &self.terms { Some(centroids) } else { None }
    }

    /// Calls `visit` for each occurrence of a term in a row. The terms depend only on the values of [`SearchIndex::columns`].
    pub fn each_term(&self, row: &RowRef<'_>, visit: &mut dyn FnMut(&[u8])) {
        if self.terms == Terms::None {
            return;
        }
        let values = self.columns.iter().map(|&column| row.get(column)).collect::<Result<Vec<_>, _>>();
        // A large value is stored in parts, which are not available here.
        let Ok(values) = values else { return visit(UNINDEXED) };
        let strings = values.iter().filter_map(ValueRef::as_bytes);
        match &self.terms {
            Terms::Words(_) if strings.clone().map(<[u8]>::len).sum::<usize>() > TEXT_BYTES_MAX => {
                visit(UNINDEXED);
            }
            Terms::Words(tokenizer) => {
                for value in &values {
                    if let ValueRef::Text(text) = value {
                        tokenizer.each_token(text, |token| {
                            if tokenizer.is_indexed(&token) {
                                visit(token.key);
                            }
                        });
                    }
                }
            }
            Terms::Elements => strings.flat_map(elements).for_each(visit),
            Terms::Nearest(centroids) => match strings.filter_map(|bytes| centroids.nearest(bytes)).next() {
                Some(list) => visit(&centroids::term(list)),
                None => visit(UNINDEXED),
            },
            Terms::None => {}
        }
    }

    /// The metric of a vector index that has been trained. Only such an index keeps sketches.
    pub fn sketched_by(&self) -> Option<Metric> {
        match self.method {
            Method::Vector { metric, .. } if self.centroids()?.lists() > 1 => Some(metric),
            _ => None,
        }
    }

    /// Estimates the work of indexing a row with a body of this length, in units of about 10 ns.
    pub fn work(&self, body_bytes: usize) -> u64 {
        self.work_for(self.terms_estimate(body_bytes))
    }

    /// Likewise, for a row with this many distinct terms.
    pub fn work_for(&self, terms: usize) -> u64 {
        match &self.terms {
            Terms::Nearest(centroids) => centroids.work(),
            _ => 60 * terms as u64,
        }
    }

    /// Estimates the distinct terms of such a row, generously.
    pub fn terms_estimate(&self, body_bytes: usize) -> usize {
        let bytes = body_bytes.min(TEXT_BYTES_MAX);
        match &self.terms {
            Terms::Words(Tokenizer { parser: Parser::Ngram, .. }) => 1 + bytes / 2,
            Terms::Words(_) | Terms::Elements => 1 + bytes / 6,
            // Its sketch takes the memory of this many.
            Terms::Nearest(_) => 3 + bytes / 32,
            Terms::None => 0,
        }
    }
}

/// The declared type of the hidden column of a multi-valued index. No other key part can have it without a prefix.
pub const ELEMENTS_TYPE: DeclaredType = DeclaredType::Blob(LongSize::Medium);

/// Appends an element to a value of that column.
pub fn put_element(element: &[u8], out: &mut Vec<u8>) {
    use crate::wire::Writer;
    // The first byte keeps an empty string apart from `UNINDEXED`.
    out.put_varint(element.len() as u32 + 1);
    out.put_u8(b'=');
    out.put(element);
}

/// The terms in a value of that column.
pub fn elements(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(value, "elements");
    std::iter::from_fn(move || {
        let length = reader.varint().ok()?;
        reader.bytes(length as usize).ok()
    })
}

#[cfg(test)]
mod tests;
