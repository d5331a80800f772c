//! MATCH … AGAINST, and the clauses of search indexes.

use twofold_expr::error::{SqlError, codes};
use twofold_proto::search::{Method, vector::Metric, words};

use super::{
    Parse, Parser,
    ast::{Expr, KeyKind, MatchMode},
};

const FULLTEXT: Method = Method::Words(words::Parser::Default);
const VECTOR: Method = Method::Vector { metric: Metric::Euclidean, generation: 0 };

impl Parser<'_> {
    /// `columns AGAINST (text [mode])` after MATCH.
    pub(super) fn match_against(&mut self) -> Parse<Expr> {
        let column = |parser: &mut Self| parser.object_name().map(Expr::Name);
        let columns = if self.is("(") { self.parenthesized_list(column)? } else { self.list(column)? };
        self.expect("AGAINST")?;
        self.parenthesized(|parser| {
            let text = Box::new(parser.search_text()?);
            let mode = if parser.take("IN BOOLEAN MODE") {
                MatchMode::Boolean
            } else {
                parser.take("IN NATURAL LANGUAGE MODE");
                if parser.take("WITH QUERY EXPANSION") { MatchMode::Expanded } else { MatchMode::Natural }
            };
            Ok(Expr::Match { columns, text, mode })
        })
    }

    pub(super) fn search_kind(&mut self) -> Option<Method> {
        self.choose(&[("FULLTEXT", FULLTEXT), ("SPATIAL", Method::Spatial), ("VECTOR", VECTOR)])
    }

    /// `WITH PARSER ngram` or `DISTANCE = metric`. False if no option for this kind of key comes next.
    pub(super) fn search_option(&mut self, kind: &mut KeyKind) -> Parse<bool> {
        match kind {
            KeyKind::Search(Method::Words(parser)) if self.take("WITH PARSER") => {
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
            KeyKind::Search(Method::Vector { metric, .. })
                if self.is_name() && self.advanced().is("=") && !self.is_any(&["ALGORITHM", "LOCK"]) =>
            {
                let (name, _, value) = (self.name_or_string()?, self.take("="), self.take_value());
                if !name.eq_ignore_ascii_case("DISTANCE") {
                    return Err(SqlError::not_supported(format_args!(
                        "the option {name} of a vector index, which is not a graph"
                    )));
                }
                *metric =
                    Metric::from_name(&value).filter(|metric| *metric != Metric::Dot).ok_or_else(|| {
                        SqlError::not_supported(format_args!("DISTANCE={value}: use euclidean or cosine"))
                    })?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
