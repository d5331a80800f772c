//! MATCH, vector distances, and the conditions that multi-valued indexes serve.

use twofold_expr::{
    collation::Derivation,
    error::{SqlError, codes},
    expression::{Function, tree::Expr},
    search::Syntax,
    types::SqlType,
    value::Datum,
};
use twofold_proto::search::{Method, words::Tokenizer};
use twofold_sql_syntax::ast::{Expr as Ast, MatchMode, SetOperation};

use super::{call::wrong_count, json, names::Names};
use crate::{
    Answer, Binder, constant,
    rewrite::conditions::contains,
    tree::{BoundTable, From, Group, Item, Made, Output, Part, Rows, Select, Source, What},
};

fn wrong_arguments(function: &str) -> SqlError {
    SqlError::new(codes::WRONG_ARGUMENTS, format!("Incorrect arguments to {function}"))
}

impl Binder<'_> {
    pub(super) fn match_against(
        &self,
        columns: &[Ast],
        text: &Ast,
        mode: MatchMode,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        // Only checks, defaults and generated columns are bound without both.
        crate::refuse([(
            self.programs.is_none() && self.views.is_none(),
            "MATCH in the definition of a table",
        )])?;
        let text = names.string(self.expr(text, names)?);
        if !names.is_constant(&text) {
            return Err(wrong_arguments("AGAINST"));
        }
        let mut found = Vec::new();
        for column in columns {
            let column = self.expr(column, names)?;
            let (table, at) = names.origin(&column).ok_or_else(|| {
                SqlError::new(codes::NOT_SEARCHABLE, "The used table type doesn't support FULLTEXT indexes")
            })?;
            found.push((table, at as u16, column));
        }
        let table = found[0].0;
        if found.iter().any(|(other, ..)| !std::ptr::eq(*other, table)) {
            return Err(wrong_arguments("MATCH"));
        }
        let schema = &table.schema;
        let serves = |search: &twofold_proto::search::SearchIndex| {
            let Method::Words(parser) = search.method else { return None };
            let in_order =
                search.columns.iter().map(|at| Some(found.iter().find(|(_, own, _)| own == at)?.2.clone()));
            let is_suitable = schema.index(search.id).is_some_and(|index| schema.is_usable(index))
                && found.iter().all(|(_, at, _)| search.columns.contains(at));
            Some((search.id, parser, in_order.collect::<Option<Vec<Expr>>>().filter(|_| is_suitable)?))
        };
        let (index, parser, columns) = schema.search_indexes().iter().find_map(serves).ok_or_else(|| {
            SqlError::new(codes::NO_FULLTEXT_INDEX, "Can't find FULLTEXT index matching the column list")
        })?;
        let tokenizer = Tokenizer { parser, collation: schema.column(found[0].1).collation };
        let syntax =
            Datum::Binary(Syntax { tokenizer, is_boolean: mode == MatchMode::Boolean }.to_bytes().to_vec());
        let head = [Datum::UInt(schema.id.0.into()), Datum::UInt(index.0.into()), syntax];
        let score = |text: Expr, columns: Vec<Expr>| {
            let search = Expr::Call(Function::TextSearch, head.iter().map(constant).chain([text]).collect());
            Expr::Call(Function::Match, [search].into_iter().chain(columns).collect())
        };
        if mode != MatchMode::Expanded {
            return Ok(score(text, columns));
        }
        let has_subquery = contains(&text, &|part| matches!(part, Expr::Given(..) | Expr::Among(..)));
        crate::refuse([(has_subquery, "a subquery in a search WITH QUERY EXPANSION")])?;
        let indexed = schema.search_index(index).into_iter().flat_map(|index| &index.columns);
        let own: Vec<Expr> = indexed.map(|&at| Expr::Column(at.into(), table.sql_type(at.into()))).collect();
        let rows = self.text_of_rows(table, score(text.clone(), own.clone()), own, names)?;
        Ok(score(Expr::Call(Function::ExpandedSearch, vec![constant(&head[2]), text, rows]), columns))
    }

    /// A subquery for the text in some columns of the rows that satisfy a condition.
    fn text_of_rows(
        &self,
        table: &BoundTable,
        condition: Expr,
        columns: Vec<Expr>,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        // The words come from the whole table, also behind a view.
        if !names.sources.iter().any(|source| source.table().is_some_and(|own| own.name == table.name)) {
            self.require(twofold_sql_accounts::privilege::Privilege::Select, &table.name)?;
        }
        let text =
            Expr::Call(Function::ConcatWs, [constant(&" ".into())].into_iter().chain(columns).collect());
        let aggregate = json::joined(text, b" ");
        let expr = Expr::Column(0, aggregate.sql_type(&[]));
        let select = Select {
            filter: self.within_partitions(Some(condition), table, &[])?,
            group: Some(Group {
                aggregates: vec![aggregate],
                keys: Vec::new(),
                collations: Vec::new(),
                having: None,
                rollup: false,
                applied: Vec::new(),
            }),
            output: vec![Output { name: String::new(), expr, column: None, derivation: Derivation::LITERAL }],
            ..Select::of(From::of_table(table.clone()))
        };
        // As a derived table, it may read the table that an UPDATE or DELETE changes.
        let (output, of) = (select.output.clone(), select.output[0].expr.bound_type());
        let part = Part { select, all: true, operation: SetOperation::Union };
        let made = Made { columns: vec![(String::new(), of)], what: What::Parts(vec![part]) };
        let from = From::of_source(Source::new(String::new(), 0, Rows::Made(made)));
        self.answer(Select { output, ..Select::of(from) }, names, Answer::Value, None)
    }

    pub(super) fn array_cast(
        &self,
        document: &Ast,
        element: SqlType,
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let of_type = |name: &str| format!("CAST-ing data to array of {name}");
        crate::refuse([
            (names.clause != INDEX_CLAUSE, "CAST( .. AS .. ARRAY) outside of a functional index"),
            (
                matches!(element, SqlType::Float | SqlType::Double | SqlType::Json),
                &of_type(&element.to_string().to_uppercase()),
            ),
            (
                matches!(element, SqlType::Varchar(513..) | SqlType::Varbinary(513..)),
                &of_type("char/binary BLOBs"),
            ),
        ])?;
        Ok(Expr::elements(
            Function::Elements,
            json::document(self.expr(document, names)?, 0, "cast_as_array"),
            element,
        ))
    }

    /// MariaDB's VEC_DISTANCE has the metric of the index on one of its arguments.
    pub(super) fn indexed_distance(&self, arguments: &[&Ast], names: &Names<'_>) -> Result<Expr, SqlError> {
        let [a, b] = arguments else { return Err(wrong_count("vec_distance")) };
        let (a, b) = (self.expr(a, names)?, self.expr(b, names)?);
        let metric =
            [&a, &b].into_iter().filter_map(|vector| names.origin(vector)).find_map(|(table, at)| {
                table.schema.search_indexes().iter().find_map(|index| match index.method {
                    Method::Vector { metric, .. } if index.columns == [at as u16] => Some(metric),
                    _ => None,
                })
            });
        let text = "Cannot determine distance type for VEC_DISTANCE, index is not found";
        let metric = metric.ok_or_else(|| SqlError::new(codes::WRONG_ARGUMENTS, text))?;
        Ok(Expr::distance(metric, names.string(a), names.string(b)))
    }

    /// For each JSON predicate of a filter that a multi-valued index can serve, adds the condition on its hidden column.
    pub(crate) fn with_element_conditions(
        &self,
        filter: Expr,
        items: &[Item],
        sources: &[Source],
    ) -> Result<Expr, SqlError> {
        let mut added = Vec::new();
        // See `use_indexed_columns`.
        for item in items.iter().filter(|_| self.written_view.borrow().is_none()) {
            let Item::Source(source) = item else { continue };
            let (offset, Some(table)) = (sources[*source].offset, sources[*source].table()) else { continue };
            for index in table.schema.search_indexes().iter().filter(|index| index.method == Method::Array) {
                let at = usize::from(index.columns[0]);
                let Some(text) = table.schema.column(at).key_expression() else { continue };
                let indexed =
                    self.key_part(table, "", text)?.0.with_columns(&|at, of| Expr::Column(offset + at, of));
                let Some([document, element]) = indexed.arguments_of(Function::Elements) else { continue };
                added.extend(
                    filter.conjuncts().iter().filter_map(|condition| wanted(condition, document)).map(
                        |(values, needs_all)| {
                            let wanted =
                                Expr::Call(Function::WantedElements, vec![values.clone(), element.clone()]);
                            let column = Expr::Column(offset + at, table.sql_type(at));
                            Expr::Call(
                                Function::HasElements,
                                vec![column, wanted, constant(&needs_all.into())],
                            )
                        },
                    ),
                );
            }
        }
        Ok(if added.is_empty() { filter } else { Expr::All([filter.conjuncts(), &added].concat()) })
    }
}

/// The values that a condition looks for in a document, and whether it needs all of them.
fn wanted<'e>(condition: &'e Expr, document: &Expr) -> Option<(&'e Expr, bool)> {
    let Expr::Call(function, arguments) = condition else { return None };
    let found = match (function, &arguments[..]) {
        (Function::JsonContains, [own, values]) if own == document => (values, true),
        (Function::JsonOverlaps, [own, values]) if own == document => (values, false),
        (Function::JsonOverlaps | Function::MemberOf, [values, own]) if own == document => (values, false),
        _ => return None,
    };
    found.0.is_constant().then_some(found)
}

/// The order of a query that states none: the rows that its full-text search ranks highest come first, and then the lowest keys.
pub(crate) fn by_relevance(filter: &Expr, sources: &[Source]) -> Vec<crate::tree::Order> {
    let Some((score, arguments)) =
        filter.conjuncts().iter().find_map(crate::rewrite::conditions::required_match)
    else {
        return Vec::new();
    };
    let searched =
        |source: &Source| matches!(arguments[1], Expr::Column(at, _) if source.range().contains(&at));
    let is_unordered = |source: &Source| !source.derived().is_some_and(Select::has_explicit_order);
    let (Some(source), Expr::Column(at, _)) =
        (sources.iter().find(|source| searched(source) && is_unordered(source)), &arguments[1])
    else {
        return Vec::new();
    };
    let Some((table, _)) = source.origin(at - source.offset) else { return Vec::new() };
    // A view need not have the whole key.
    let key = table.schema.primary_key.iter().map(|&at| usize::from(at)).map_while(|at| {
        let is_part = |(of, column): (&BoundTable, usize)| std::ptr::eq(of, table) && column == at;
        let column = (0..source.range().len()).find(|column| source.origin(*column).is_some_and(is_part))?;
        let value = Expr::Column(source.offset + column, source.sql_type(column));
        Some(crate::tree::Order {
            expr: value.sort_key_by(table.schema.column(at).collation),
            descending: false,
        })
    });
    [crate::tree::Order { expr: score.clone(), descending: true }].into_iter().chain(key).collect()
}

/// The clause in which the expression of an index is bound.
pub(crate) const INDEX_CLAUSE: &str = "functional index";
