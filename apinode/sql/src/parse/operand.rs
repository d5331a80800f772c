//! The operands of expressions: literals, names, calls and parentheses.

use sqlparser::{
    ast::{self, BinaryOperator, DataType, Expr, Ident, TimezoneInfo, Value},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

use super::{
    lexer::{is_word, keyword},
    special,
};
use crate::charset;

/// Functions that need no parentheses.
const NILADIC: [&str; 9] = [
    "current_date",
    "current_time",
    "current_timestamp",
    "current_user",
    "localtime",
    "localtimestamp",
    "utc_date",
    "utc_time",
    "utc_timestamp",
];

/// Whether the word names the character set of the literal after it, as `_utf8mb4` does.
pub(super) fn is_introducer(word: &[u8]) -> bool {
    word.strip_prefix(b"_").is_some_and(charset::exists)
}

/// Whether the token is a function call by itself, as `CURRENT_DATE` is.
fn is_niladic(token: &Token) -> bool {
    NILADIC.iter().any(|name| is_word(token, name))
}

/// Whether the token is a string in single or double quotes.
fn is_string(token: &Token) -> bool {
    matches!(token, Token::SingleQuotedString(_) | Token::DoubleQuotedString(_))
}

/// Reads one operand.
pub(super) fn operand(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let [first, second] = parser.peek_tokens_ref().map(|token| &token.token);
    let word = match first {
        Token::Word(word) => word,
        Token::LParen => return parenthesized(parser),
        Token::LBrace => return odbc_escape(parser),
        _ => return literal(parser),
    };
    match word.keyword {
        Keyword::NULL | Keyword::TRUE | Keyword::FALSE => parser.parse_value().map(Expr::Value),
        Keyword::NOT
        | Keyword::AND
        | Keyword::OR
        | Keyword::XOR
        | Keyword::SELECT
        | Keyword::FROM
        | Keyword::WHERE => parser.expected("an expression", parser.peek_token()),
        Keyword::CASE => {
            parser.advance_token();
            parser.parse_case_expr()
        }
        Keyword::DATE | Keyword::TIME | Keyword::TIMESTAMP if is_string(second) => {
            let data_type = parser.parse_data_type()?;
            temporal_literal(parser, data_type)
        }
        _ if *second == Token::LParen => function(parser),
        _ if is_niladic(first) => {
            let name = parser.parse_identifier()?;
            parser.parse_time_functions(name.into())
        }
        _ if word.quote_style.is_none()
            && is_introducer(word.value.as_bytes())
            && (is_string(second)
                || matches!(
                    second,
                    Token::HexStringLiteral(_) | Token::SingleQuotedByteStringLiteral(_)
                )) =>
        {
            Ok(Expr::Prefixed { prefix: parser.parse_identifier()?, value: Box::new(literal(parser)?) })
        }
        _ => name(parser),
    }
}

/// A number, placeholder or string. Adjacent strings are one.
fn literal(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let token = parser.next_token();
    let mut joined = |mut text: String| {
        while let Token::SingleQuotedString(more) | Token::DoubleQuotedString(more) =
            &parser.peek_token_ref().token
        {
            text.push_str(more);
            parser.advance_token();
        }
        text
    };
    let value = match token.token {
        Token::Number(text, long) => Value::Number(text, long),
        Token::Placeholder(text) => Value::Placeholder(text),
        Token::SingleQuotedByteStringLiteral(digits) => Value::SingleQuotedByteStringLiteral(digits),
        Token::HexStringLiteral(digits) => Value::HexStringLiteral(digits),
        Token::SingleQuotedString(text) => Value::SingleQuotedString(joined(text)),
        Token::DoubleQuotedString(text) => Value::DoubleQuotedString(joined(text)),
        Token::NationalStringLiteral(text) => Value::NationalStringLiteral(joined(text)),
        _ => return parser.expected("an expression", token),
    };
    Ok(Expr::Value(value.with_span(token.span)))
}

fn temporal_literal(parser: &mut Parser<'_>, data_type: DataType) -> Result<Expr, ParserError> {
    Ok(Expr::TypedString(ast::TypedString {
        data_type,
        value: parser.parse_value()?,
        uses_odbc_syntax: false,
    }))
}

/// A column or variable, and a JSON path after it.
fn name(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let mut parts = vec![parser.parse_identifier()?];
    while parser.consume_token(&Token::Period) {
        parts.push(parser.parse_identifier()?);
    }
    if let [scope, name] = &parts[..]
        && scope.quote_style.is_none()
        && scope.value.starts_with("@@")
    {
        return Ok(Expr::Identifier(Ident::new(format!("{}.{}", scope.value, name.value))));
    }
    if parser.peek_token_ref().token == Token::LParen {
        return parser.parse_function(parts.into());
    }
    let name =
        if parts.len() == 1 { Expr::Identifier(parts.remove(0)) } else { Expr::CompoundIdentifier(parts) };
    let op = match parser.peek_token_ref().token {
        Token::Arrow => BinaryOperator::Arrow,
        Token::LongArrow => BinaryOperator::LongArrow,
        _ => return Ok(name),
    };
    parser.advance_token();
    Ok(Expr::BinaryOp { left: Box::new(name), op, right: Box::new(literal(parser)?) })
}

/// A word with a parenthesis after it.
fn function(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let word = keyword(&parser.peek_token_ref().token);
    if matches!(word, Keyword::SUBSTR | Keyword::SUBSTRING) {
        return parser.parse_substring();
    }
    let name = parser.parse_identifier()?;
    match word {
        Keyword::CAST => special::cast(parser),
        Keyword::CHAR => special::char(parser),
        _ if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("json_value") => {
            special::json_value(parser)
        }
        Keyword::CONVERT => parser.parse_convert_expr(false),
        Keyword::EXISTS => parser.parse_exists_expr(false),
        Keyword::EXTRACT => parser.parse_extract_expr(),
        Keyword::CEIL | Keyword::FLOOR => parser.parse_ceil_floor_expr(word == Keyword::CEIL),
        Keyword::MATCH => parser.parse_match_against(),
        Keyword::TRIM => trim(parser),
        Keyword::ROW => match parenthesized(parser)? {
            row @ Expr::Tuple(_) => Ok(row),
            _ => parser.expected_ref("two or more values in ROW()", parser.get_current_token()),
        },
        _ => parser.parse_function(name.into()),
    }
}

/// `sqlparser` lacks the form `TRIM(LEADING FROM text)`.
fn trim(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    let [_, side, from] = parser.peek_tokens_ref().map(|token| keyword(&token.token));
    if !matches!((side, from), (Keyword::BOTH | Keyword::LEADING | Keyword::TRAILING, Keyword::FROM)) {
        return parser.parse_trim_expr();
    }
    parser.expect_token(&Token::LParen)?;
    let trim_where = Some(parser.parse_trim_where()?);
    parser.expect_keyword_is(Keyword::FROM)?;
    let expr = Box::new(parser.parse_expr()?);
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Trim { expr, trim_where, trim_what: None, trim_characters: None })
}

/// A subquery, a row, or one expression.
fn parenthesized(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let expr = if at_query(parser) {
        Expr::Subquery(parser.parse_query()?)
    } else {
        let mut list = parser.parse_comma_separated(Parser::parse_expr)?;
        if list.len() == 1 { Expr::Nested(Box::new(list.remove(0))) } else { Expr::Tuple(list) }
    };
    parser.expect_token(&Token::RParen)?;
    Ok(expr)
}

/// Whether a query comes next. One that starts with a parenthesis is recognized by the word after the matching one.
fn at_query(parser: &Parser<'_>) -> bool {
    use Keyword::{EXCEPT, INTERSECT, LIMIT, ORDER, SELECT, UNION, WITH};
    let mut tokens = (parser.index()..).map(|index| &parser.token_at(index).token);
    let mut open = 0;
    for token in tokens.by_ref() {
        match token {
            Token::LParen => open += 1,
            _ if open == 0 => return matches!(keyword(token), SELECT | WITH),
            Token::RParen if open == 1 => break,
            Token::RParen => open -= 1,
            Token::EOF => return false,
            _ => {}
        }
    }
    tokens.next().is_some_and(|next| matches!(keyword(next), UNION | EXCEPT | INTERSECT | ORDER | LIMIT))
}

/// `{d '2024-01-01'}` is a date literal; `{fn f(x)}` is the expression inside.
fn odbc_escape(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LBrace)?;
    let kind = parser.parse_identifier()?;
    let expr = match (kind.value.as_str(), is_string(&parser.peek_token_ref().token)) {
        ("d", true) => temporal_literal(parser, DataType::Date),
        ("t", true) => temporal_literal(parser, DataType::Time(None, TimezoneInfo::None)),
        ("ts", true) => temporal_literal(parser, DataType::Timestamp(None, TimezoneInfo::None)),
        _ => parser.parse_expr(),
    }?;
    parser.expect_token(&Token::RBrace)?;
    Ok(expr)
}

/// A call of the named function.
pub(super) fn call(name: &str, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|argument| ast::FunctionArg::Unnamed(argument.into())).collect();
    let list = ast::FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() };
    Expr::Function(ast::Function {
        name: Ident::new(name).into(),
        uses_odbc_syntax: false,
        parameters: ast::FunctionArguments::None,
        args: ast::FunctionArguments::List(list),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
