//! Calls whose arguments have keywords that `sqlparser` lacks. Each function starts at the opening parenthesis.

use sqlparser::{
    ast::{self, DataType, Expr, Value},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

use super::{lexer::is_word, operand::call};

fn converted(expr: Expr, data_type: Option<DataType>, charset: ast::Ident) -> Expr {
    let (expr, charset) = (Box::new(expr), Some(charset.into()));
    Expr::Convert { is_try: false, expr, data_type, charset, target_before_value: false, styles: Vec::new() }
}

fn cast_of(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: ast::CastKind::Cast, expr: Box::new(expr), data_type, format: None }
}

/// Reads an optional `CHARACTER SET name` or `CHARSET name`.
fn charset(parser: &mut Parser<'_>) -> Result<Option<ast::Ident>, ParserError> {
    if is_word(&parser.peek_token_ref().token, "charset") {
        parser.advance_token();
    } else if !parser.parse_keywords(&[Keyword::CHARACTER, Keyword::SET]) {
        return Ok(None);
    }
    parser.parse_identifier().map(Some)
}

/// `CAST(value AS type [CHARACTER SET name])`
pub(super) fn cast(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let value = parser.parse_expr()?;
    parser.expect_keyword_is(Keyword::AS)?;
    let (data_type, charset) = (parser.parse_data_type()?, charset(parser)?);
    parser.expect_token(&Token::RParen)?;
    Ok(match charset {
        Some(charset) => converted(value, Some(data_type), charset),
        None => cast_of(value, data_type),
    })
}

/// `CHAR(code, … [USING charset])`
pub(super) fn char(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let bytes = call("CHAR", parser.parse_comma_separated(Parser::parse_expr)?);
    let charset = parser.parse_keyword(Keyword::USING).then(|| parser.parse_identifier()).transpose()?;
    parser.expect_token(&Token::RParen)?;
    Ok(match charset {
        Some(charset) => converted(bytes, None, charset),
        None => bytes,
    })
}

/// `JSON_VALUE(document, path [RETURNING type] [… ON EMPTY] [… ON ERROR])`. The type becomes a cast of NULL, and each other
/// clause two arguments: whether it is ERROR, and its default.
pub(super) fn json_value(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let null = || Expr::value(Value::Null);
    parser.expect_token(&Token::LParen)?;
    let document = parser.parse_expr()?;
    parser.expect_token(&Token::Comma)?;
    let path = parser.parse_expr()?;
    let returning = parser.parse_keyword(Keyword::RETURNING).then(|| parser.parse_data_type()).transpose()?;
    let mut arguments =
        vec![document, path, returning.map_or_else(null, |data_type| cast_of(null(), data_type))];
    arguments.resize_with(7, null);
    let mut events = &[Keyword::EMPTY, Keyword::ERROR][..];
    while let Some(action) = parser.parse_one_of_keywords(&[Keyword::NULL, Keyword::ERROR, Keyword::DEFAULT])
    {
        let default = if action == Keyword::DEFAULT { parser.parse_expr()? } else { null() };
        parser.expect_keyword_is(Keyword::ON)?;
        let (at, later) = match parser.expect_one_of_keywords(events)? {
            Keyword::EMPTY => (3, &events[1..]),
            _ => (5, &[][..]),
        };
        (arguments[at], arguments[at + 1]) = (Expr::value(Value::Boolean(action == Keyword::ERROR)), default);
        events = later;
    }
    parser.expect_token(&Token::RParen)?;
    Ok(call("JSON_VALUE", arguments))
}
