//! The definitions of full-text, multi-valued, vector and spatial indexes.

use twofold_expr::{
    declared::{Computed, Declared},
    error::{SqlError, codes},
    types::SqlType,
};
use twofold_proto::{
    catalog::{Column, Index, PartOptions, Table},
    search::{ELEMENTS_TYPE, Method},
};

use super::key::checked_prefix;
use crate::refuse;

/// Checks the columns of a search index, and returns their prefix lengths.
pub(super) fn checked_prefixes(
    method: Method,
    parts: &[(&Column, &PartOptions)],
) -> Result<Vec<Option<u32>>, SqlError> {
    let is_array =
        |column: &Column| column.key_expression().is_some() && column.declared_type == ELEMENTS_TYPE;
    if parts.iter().any(|(column, part)| part.descending && (method != Method::Array || is_array(column))) {
        let kind = if method == Method::Array { "multi-valued" } else { "spatial/fulltext/hash" };
        return Err(SqlError::new(
            codes::WRONG_USAGE,
            format!("Incorrect usage of {kind} index and explicit index order"),
        ));
    }
    let first = parts[0].0;
    let (kind, is_suitable, code) = match method {
        Method::Array => {
            let arrays = parts.iter().filter(|(column, _)| is_array(column)).count();
            refuse([(arrays > 1, "more than one multi-valued key part per index")])?;
            let prefix = |(column, part): &(&Column, &PartOptions)| {
                if is_array(column) { Ok(None) } else { checked_prefix(column, part.prefix) }
            };
            return parts.iter().map(prefix).collect();
        }
        Method::Words(_) => {
            return parts.iter().map(|(column, _)| check_text(column, first).map(|()| None)).collect();
        }
        Method::Vector { .. } => ("VECTOR", first.vector_dimensions().is_some(), codes::WRONG_ARGUMENTS),
        Method::Spatial => ("SPATIAL", first.geometry_type().is_some(), codes::WRONG_SPATIAL_COLUMN),
    };
    if !is_suitable || parts.len() > 1 || parts[0].1.prefix.is_some() {
        let column = if method == Method::Spatial { "geometrical type" } else { "whole VECTOR" };
        return Err(SqlError::new(code, format!("A {kind} index may only contain one {column} column")));
    }
    if first.nullable {
        return Err(SqlError::new(
            codes::NULLABLE_INDEXED,
            format!("All parts of a {kind} index must be NOT NULL"),
        ));
    }
    Ok(vec![None])
}

fn check_text(column: &Column, first: &Column) -> Result<(), SqlError> {
    let declared = Declared::of(column);
    let (code, text) = match declared.sql_type {
        SqlType::Json => return checked_prefix(column, None).map(drop),
        _ if declared.computed == Some(Computed::Virtual) => (
            codes::GENERATED_UNSUPPORTED,
            "'Fulltext index on virtual generated column' is not supported for generated columns.".to_owned(),
        ),
        SqlType::Char(_) | SqlType::Varchar(_) | SqlType::Text(_) if column.collation == first.collation => {
            return Ok(());
        }
        _ => (
            codes::WRONG_FULLTEXT_COLUMN,
            format!("Column '{}' cannot be part of FULLTEXT index", column.name),
        ),
    };
    Err(SqlError::new(code, text))
}

/// Gives the vector indexes of a new definition the centroids that they had in the old one, if those still suit their columns.
pub(super) fn inherit_centroids(new: &mut Table, old: &Table) {
    let dimensions = |table: &Table, index: &Index| match index.search_method()? {
        Method::Vector { generation, .. } => {
            Some((generation, table.columns[usize::from(index.columns[0])].vector_dimensions()))
        }
        _ => None,
    };
    let wanted: Vec<_> = new.indexes.iter().filter_map(|index| dimensions(new, index)).collect();
    for (generation, _) in
        old.indexes.iter().filter_map(|index| dimensions(old, index)).filter(|it| wanted.contains(it))
    {
        new.centroids.extend(old.centroids.get(&generation).map(|centroids| (generation, centroids.clone())));
    }
}
