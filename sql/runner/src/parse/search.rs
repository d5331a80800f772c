//! MATCH … AGAINST, and the clauses of search indexes.

use sqlparser::ast::{self, Expr, Ident, IndexOption, TableConstraint};
use twofold_expr::error::{SqlError, codes};
use twofold_proto::search::{Method, vector::Metric, words};

use super::{MysqlClauses, Parse, Parser, call::call, key::KeyOption};

/// How MATCH reads its text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MatchMode {
    Natural,
    Boolean,
    /// WITH QUERY EXPANSION.
    Expanded,
}

impl MysqlClauses {
    /// The mode, if this is a call of MATCH. Its arguments are the text and then the columns.
    pub(crate) fn match_mode(&self, call: &ast::Function) -> Option<MatchMode> {
        let start = call.name.0.first()?.as_ident()?.span.start;
        self.match_modes.iter().find(|(at, _)| *at == start).map(|(_, mode)| *mode)
    }
}

/// The value and the type, if it is `CAST(value AS type ARRAY)`.
pub(crate) fn array_cast(expr: &Expr) -> Option<(&Expr, &ast::DataType)> {
    match expr {
        Expr::Cast {
            expr,
            data_type: ast::DataType::Array(ast::ArrayElemTypeDef::Qualified(element, _)),
            ..
        } => Some((expr, element)),
        _ => None,
    }
}

const FULLTEXT: Method = Method::Words(words::Parser::Default);
const VECTOR: Method = Method::Vector { metric: Metric::Euclidean, generation: 0 };

impl Parser<'_> {
    /// `columns AGAINST (text [mode])` after `name`, the word MATCH.
    pub(super) fn match_against(&mut self, name: Ident) -> Parse<Expr> {
        let column = |parser: &mut Self| {
            let mut parts: Vec<Ident> =
                parser.object_name()?.0.iter().filter_map(|part| part.as_ident().cloned()).collect();
            Ok(if parts.len() == 1 {
                Expr::Identifier(parts.remove(0))
            } else {
                Expr::CompoundIdentifier(parts)
            })
        };
        let columns = if self.is("(") { self.parenthesized_list(column)? } else { self.list(column)? };
        self.expect("AGAINST")?;
        self.parenthesized(|parser| {
            let text = parser.search_text()?;
            let mode = if parser.take("IN BOOLEAN MODE") {
                MatchMode::Boolean
            } else {
                parser.take("IN NATURAL LANGUAGE MODE");
                if parser.take("WITH QUERY EXPANSION") { MatchMode::Expanded } else { MatchMode::Natural }
            };
            parser.parsed.mysql.match_modes.push((name.span.start, mode));
            Ok(call(name, [text].into_iter().chain(columns).collect()))
        })
    }

    /// `{FULLTEXT | SPATIAL | VECTOR} [INDEX | KEY] [name] (column, …) [options]`, if that comes next.
    pub(super) fn search_index(&mut self) -> Parse<Option<TableConstraint>> {
        // A column can be named `vector`.
        if self.is("VECTOR") && !self.advanced().is_any(&["INDEX", "KEY", "("]) {
            return Ok(None);
        }
        let Some(method) = self.search_kind() else { return Ok(None) };
        self.take_any(&["INDEX", "KEY"]);
        let (name, columns) = (self.index_name()?, self.key_parts()?);
        let index_options = self.search_options(&columns, method)?;
        Ok(Some(
            ast::IndexConstraint { display_as_key: true, name, index_type: None, columns, index_options }
                .into(),
        ))
    }

    pub(super) fn search_kind(&mut self) -> Option<Method> {
        self.choose(&[("FULLTEXT", FULLTEXT), ("SPATIAL", Method::Spatial), ("VECTOR", VECTOR)])
    }

    /// The options of any index, with `WITH PARSER ngram` or `DISTANCE = metric`.
    pub(super) fn search_options(
        &mut self,
        parts: &[ast::IndexColumn],
        mut method: Method,
    ) -> Parse<Vec<IndexOption>> {
        let mut options = self.index_options(parts)?;
        loop {
            match &mut method {
                Method::Words(parser) if self.take("WITH PARSER") => {
                    let name = self.name_or_string()?;
                    if !name.eq_ignore_ascii_case("ngram") {
                        return Err(SqlError::new(
                            codes::UNKNOWN_PARSER,
                            format!("Function '{name}' is not defined"),
                        ));
                    }
                    *parser = words::Parser::Ngram;
                }
                // MariaDB's dumps quote the names.
                Method::Vector { metric, .. }
                    if self.is_name() && self.advanced().is("=") && !self.is_any(&["ALGORITHM", "LOCK"]) =>
                {
                    let (name, _, value) = (self.name_or_string()?, self.take("="), self.take_value());
                    if !name.eq_ignore_ascii_case("DISTANCE") {
                        return Err(SqlError::not_supported(format_args!(
                            "the option {name} of a vector index, which is not a graph"
                        )));
                    }
                    *metric = Metric::from_name(&value).filter(|metric| *metric != Metric::Dot).ok_or_else(
                        || SqlError::not_supported(format_args!("DISTANCE={value}: use euclidean or cosine")),
                    )?;
                }
                _ => break,
            }
            options.extend(self.index_options(parts)?);
        }
        self.parsed.mysql.add_key_option(parts, KeyOption::Search(method));
        Ok(options)
    }
}
