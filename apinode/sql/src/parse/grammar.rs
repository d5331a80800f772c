//! MySQL's expression grammar: the only place that knows the precedence and associativity of operators.
//!
//! | Rule, loosest first | Operators |
//! |---|---|
//! | `expr` | `OR` `\|\|`, then `XOR`, then `AND` `&&`, then `NOT`, then one `IS TRUE`, `IS FALSE` or `IS UNKNOWN` |
//! | `bool_pri` | `=` `<=>` `<>` `<` `<=` `>` `>=` `IS NULL`, from the left |
//! | `predicate` | one `IN`, `BETWEEN`, `LIKE` or `REGEXP` |
//! | `bit_expr` | `\|`, then `&`, then `<<` `>>`, then `+` `-`, then `*` `/` `%` `DIV` `MOD`, then `^`, each from the left |
//! | concatenation | `\|\|` under `PIPES_AS_CONCAT`, from the left |
//! | `simple_expr` | unary `+` `-` `~` `!` `BINARY`, then `COLLATE` |

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use sqlparser::{
    ast::{self, BinaryOperator, Expr, UnaryOperator},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

use super::{
    DEPTH_MAX, QUERIES_MAX,
    lexer::{is_word, keyword},
    operand::{call, operand},
    rewrite::user_variable,
};

/// Replaces `||` under `PIPES_AS_CONCAT`. The lexer never produces this token.
pub(super) const CONCATENATE: Token = Token::VerticalBarRightAngleBracket;

/// Operators on a path from the root of an expression to a leaf. Binding and evaluation recurse this deep.
pub(super) const HEIGHT_MAX: usize = 256;
/// AND or OR operators in one chain.
pub(super) const CHAIN_MAX: usize = 1024;
/// How often one expression may be parsed again. `sqlparser` tries alternatives by backtracking, which can double the
/// work at each level of nesting.
const RETRIES_MAX: usize = 1 << QUERIES_MAX;

/// Counters that outlive a call into `sqlparser`, which calls back for arguments, lists and subqueries.
#[derive(Debug, Default)]
pub(super) struct Nesting {
    /// Rules that are in progress and may recurse without a parenthesis.
    depth: Cell<usize>,
    /// The greatest height among the expressions read during the innermost such call.
    height: Cell<usize>,
    /// The index of the furthest token at which an expression has started.
    furthest: Cell<usize>,
    /// How often backtracking has started an expression again, by token index.
    retries: RefCell<BTreeMap<usize, usize>>,
}

impl Nesting {
    /// Counts an attempt to parse the expression that starts at token `index`.
    fn attempt(&self, index: usize) -> Parse<()> {
        if index > self.furthest.get() {
            self.furthest.set(index);
            return Ok(());
        }
        let mut retries = self.retries.borrow_mut();
        let count = retries.entry(index).or_default();
        *count += 1;
        // The only error that stops `sqlparser` from trying further alternatives.
        if *count > RETRIES_MAX { Err(ParserError::RecursionLimitExceeded) } else { Ok(()) }
    }
}

/// An expression, and the most operators on a path through it.
struct Node {
    expr: Box<Expr>,
    height: usize,
}

type Parse<T = Node> = Result<T, ParserError>;

impl Node {
    /// An operator whose highest operand has this height.
    fn above(height: usize, expr: Expr) -> Parse {
        if height >= HEIGHT_MAX {
            return Err(ParserError::RecursionLimitExceeded);
        }
        Ok(Node { expr: Box::new(expr), height: height + 1 })
    }

    fn wrap(self, operator: impl FnOnce(Box<Expr>) -> Expr) -> Parse {
        Node::above(self.height, operator(self.expr))
    }

    fn join(self, right: Node, operator: impl FnOnce(Box<Expr>, Box<Expr>) -> Expr) -> Parse {
        Node::above(self.height.max(right.height), operator(self.expr, right.expr))
    }

    fn binary(self, op: BinaryOperator, right: Node) -> Parse {
        self.join(right, |left, right| Expr::BinaryOp { left, op, right })
    }
}

/// Reads one `expr`.
pub(super) fn expression(parser: &mut Parser<'_>, nesting: &Nesting) -> Parse<Expr> {
    nesting.attempt(parser.index())?;
    let is_default = keyword(&parser.get_current_token().token) == Keyword::DEFAULT;
    let node = Grammar { parser, nesting, is_default }.or()?;
    nesting.height.set(nesting.height.get().max(node.height));
    Ok(*node.expr)
}

struct Grammar<'g, 'p> {
    parser: &'g mut Parser<'p>,
    nesting: &'g Nesting,
    /// The expression is a column's default value, so a COLLATE after it belongs to the column.
    is_default: bool,
}

impl<'p> Grammar<'_, 'p> {
    fn peek(&self, ahead: usize) -> &Token {
        &self.parser.peek_nth_token_ref(ahead).token
    }

    fn skip(&mut self, count: usize) {
        (0..count).for_each(|_| self.parser.advance_token());
    }

    fn recurse(&mut self, rule: fn(&mut Self) -> Parse) -> Parse {
        let depth = self.nesting.depth.get();
        if depth >= DEPTH_MAX {
            return Err(ParserError::RecursionLimitExceeded);
        }
        self.nesting.depth.set(depth + 1);
        let node = rule(self);
        self.nesting.depth.set(depth);
        node
    }

    /// Reads a construct whose subexpressions are read through `sqlparser`.
    fn enclosed(&mut self, read: impl FnOnce(&mut Parser<'p>) -> Parse<Expr>) -> Parse {
        let outer = self.nesting.height.replace(0);
        let expr = read(self.parser);
        let height = self.nesting.height.replace(outer);
        Ok(Node { expr: Box::new(expr?), height })
    }

    fn or(&mut self) -> Parse {
        self.chain(Keyword::OR, &Token::StringConcat, &BinaryOperator::Or, Self::xor)
    }

    fn xor(&mut self) -> Parse {
        let mut left = self.and()?;
        while self.parser.parse_keyword(Keyword::XOR) {
            left = left.binary(BinaryOperator::Xor, self.and()?)?;
        }
        Ok(left)
    }

    fn and(&mut self) -> Parse {
        self.chain(Keyword::AND, &Token::Overlap, &BinaryOperator::And, Self::not)
    }

    fn chain(
        &mut self,
        word: Keyword,
        sign: &Token,
        op: &BinaryOperator,
        part: fn(&mut Self) -> Parse,
    ) -> Parse {
        let (first, mut rest) = (part(self)?, Vec::new());
        while self.parser.parse_keyword(word) || self.parser.consume_token(sign) {
            if rest.len() == CHAIN_MAX {
                return Err(ParserError::RecursionLimitExceeded);
            }
            rest.push(part(self)?);
        }
        balance(first, rest, op)
    }

    fn not(&mut self) -> Parse {
        if self.parser.parse_keyword(Keyword::NOT) {
            return self.recurse(Self::not)?.wrap(|expr| Expr::UnaryOp { op: UnaryOperator::Not, expr });
        }
        let tested = self.bool_pri()?;
        if !self.parser.parse_keyword(Keyword::IS) {
            return Ok(tested);
        }
        let negated = self.parser.parse_keyword(Keyword::NOT);
        let test = match (keyword(self.peek(0)), negated) {
            (Keyword::TRUE, false) => Expr::IsTrue,
            (Keyword::TRUE, true) => Expr::IsNotTrue,
            (Keyword::FALSE, false) => Expr::IsFalse,
            (Keyword::FALSE, true) => Expr::IsNotFalse,
            (Keyword::UNKNOWN, false) => Expr::IsUnknown,
            (Keyword::UNKNOWN, true) => Expr::IsNotUnknown,
            _ => return self.parser.expected("NULL, TRUE, FALSE or UNKNOWN", self.parser.peek_token()),
        };
        self.skip(1);
        tested.wrap(test)
    }

    fn bool_pri(&mut self) -> Parse {
        let mut left = self.predicate()?;
        loop {
            left = if self.parser.parse_keywords(&[Keyword::IS, Keyword::NULL]) {
                left.wrap(Expr::IsNull)?
            } else if self.parser.parse_keywords(&[Keyword::IS, Keyword::NOT, Keyword::NULL]) {
                left.wrap(Expr::IsNotNull)?
            } else if let Some(op) = comparison(self.peek(0)) {
                self.skip(1);
                self.compared(left, op)?
            } else {
                return Ok(left);
            };
        }
    }

    fn compared(&mut self, left: Node, compare_op: BinaryOperator) -> Parse {
        let quantifier = keyword(self.peek(0));
        if !matches!(quantifier, Keyword::ALL | Keyword::ANY | Keyword::SOME)
            || *self.peek(1) != Token::LParen
        {
            return left.binary(compare_op, self.predicate()?);
        }
        if compare_op == BinaryOperator::Spaceship {
            return self.parser.expected("a value after <=>", self.parser.peek_token());
        }
        self.skip(2);
        let query = self.enclosed(|parser| parser.parse_query().map(Expr::Subquery))?;
        self.parser.expect_token(&Token::RParen)?;
        left.join(query, |left, right| match quantifier {
            Keyword::ALL => Expr::AllOp { left, compare_op, right },
            _ => Expr::AnyOp { left, compare_op, right, is_some: quantifier == Keyword::SOME },
        })
    }

    fn predicate(&mut self) -> Parse {
        let left = self.bit_expr(0)?;
        let negated = keyword(self.peek(0)) == Keyword::NOT;
        let length = 1 + usize::from(negated);
        match keyword(self.peek(length - 1)) {
            Keyword::IN => {
                self.skip(length);
                let node = self.enclosed(|parser| in_predicate(parser, left.expr, negated))?;
                Node::above(left.height.max(node.height), *node.expr)
            }
            Keyword::BETWEEN => {
                self.skip(length);
                let low = self.bit_expr(0)?;
                self.parser.expect_keyword_is(Keyword::AND)?;
                let high = self.recurse(Self::predicate)?;
                let height = left.height.max(low.height).max(high.height);
                Node::above(
                    height,
                    Expr::Between { expr: left.expr, negated, low: low.expr, high: high.expr },
                )
            }
            Keyword::LIKE => {
                self.skip(length);
                let (mut pattern, mut escape_char) = (self.concatenation()?, None);
                if self.parser.parse_keyword(Keyword::ESCAPE) {
                    let escape = self.simple_expr()?;
                    pattern.height = pattern.height.max(escape.height);
                    escape_char = Some(escape.expr);
                }
                left.join(pattern, |expr, pattern| Expr::Like {
                    negated,
                    any: false,
                    expr,
                    pattern,
                    escape_char,
                })
            }
            word @ (Keyword::REGEXP | Keyword::RLIKE) => {
                self.skip(length);
                let regexp = word == Keyword::REGEXP;
                left.join(self.bit_expr(0)?, |expr, pattern| Expr::RLike { negated, expr, pattern, regexp })
            }
            Keyword::MEMBER if keyword(self.peek(1)) == Keyword::OF => {
                self.skip(2);
                left.join(self.simple_expr()?, |value, array| Expr::MemberOf(ast::MemberOf { value, array }))
            }
            _ if is_word(self.peek(0), "sounds") && keyword(self.peek(1)) == Keyword::LIKE => {
                self.skip(2);
                let sound = |node: Node| node.wrap(|expr| call("SOUNDEX", vec![*expr]));
                sound(left)?.binary(BinaryOperator::Eq, sound(self.bit_expr(0)?)?)
            }
            _ => Ok(left),
        }
    }

    /// Reads the operators that bind tighter than `above`.
    fn bit_expr(&mut self, above: u8) -> Parse {
        let mut left = self.concatenation()?;
        while let Some((level, op)) = arithmetic(self.peek(0)).filter(|(level, _)| *level > above) {
            self.skip(1);
            let adds = matches!(op, BinaryOperator::Plus | BinaryOperator::Minus);
            let right =
                if adds && self.at_interval() { self.enclosed(interval)? } else { self.bit_expr(level)? };
            left = left.binary(op, right)?;
        }
        Ok(left)
    }

    fn concatenation(&mut self) -> Parse {
        let mut left = self.simple_expr()?;
        while self.parser.consume_token(&CONCATENATE) {
            left = left.join(self.simple_expr()?, |left, right| call("CONCAT", vec![*left, *right]))?;
        }
        Ok(left)
    }

    fn simple_expr(&mut self) -> Parse {
        let op = match self.peek(0) {
            Token::Plus => UnaryOperator::Plus,
            Token::Minus => UnaryOperator::Minus,
            Token::Tilde => UnaryOperator::BitwiseNot,
            Token::ExclamationMark => UnaryOperator::Not,
            // Alone, as in `SET character_set_results = binary`, it is a name.
            word if keyword(word) == Keyword::BINARY
                && !matches!(self.peek(1), Token::Comma | Token::EOF) =>
            {
                self.skip(1);
                let (kind, data_type) = (ast::CastKind::Cast, ast::DataType::Binary(None));
                return self.recurse(Self::simple_expr)?.wrap(|expr| Expr::Cast {
                    kind,
                    expr,
                    data_type,
                    format: None,
                });
            }
            _ => return self.collated(),
        };
        self.skip(1);
        self.recurse(Self::simple_expr)?.wrap(|expr| Expr::UnaryOp { op, expr })
    }

    fn collated(&mut self) -> Parse {
        let mut node = self.primary()?;
        while !self.is_default && self.parser.parse_keyword(Keyword::COLLATE) {
            let collation = ast::Ident::new(self.parser.parse_identifier()?.value).into();
            node = node.wrap(|expr| Expr::Collate { expr, collation })?;
        }
        Ok(node)
    }

    fn primary(&mut self) -> Parse {
        if *self.peek(1) == Token::Assignment && user_variable(self.peek(0)).is_some() {
            let left = Box::new(Expr::Identifier(self.parser.parse_identifier()?));
            self.skip(1);
            return self.recurse(Self::or)?.wrap(|right| Expr::BinaryOp {
                left,
                op: BinaryOperator::Assignment,
                right,
            });
        }
        if self.at_interval() {
            // Without a plus sign it is an argument of DATE_ADD or the like; the binder refuses it anywhere else.
            let span = self.enclosed(interval)?;
            return match self.parser.consume_token(&Token::Plus) {
                true => span.binary(BinaryOperator::Plus, self.recurse(Self::not)?),
                false => Ok(span),
            };
        }
        if keyword(self.peek(0)) == Keyword::POSITION && *self.peek(1) == Token::LParen {
            self.skip(2);
            let needle = self.recurse(|grammar| grammar.bit_expr(0))?;
            self.parser.expect_keyword_is(Keyword::IN)?;
            let text = self.enclosed(Parser::parse_expr)?;
            self.parser.expect_token(&Token::RParen)?;
            return needle.join(text, |expr, r#in| Expr::Position { expr, r#in });
        }
        self.enclosed(operand)
    }

    /// Whether `INTERVAL n unit` comes next, as opposed to the function `INTERVAL(n, a, b)`.
    fn at_interval(&self) -> bool {
        if keyword(self.peek(0)) != Keyword::INTERVAL {
            return false;
        }
        let (mut index, mut open) = (self.parser.index(), 0);
        loop {
            index += 1;
            match self.parser.token_at(index).token {
                Token::LParen => open += 1,
                Token::RParen => open -= 1,
                Token::Comma if open == 1 => return false,
                Token::EOF => return true,
                _ => {}
            }
            if open <= 0 {
                return true;
            }
        }
    }
}

/// Joins the parts of an associative operator in their order, as a tree of logarithmic height.
fn balance(first: Node, mut rest: Vec<Node>, op: &BinaryOperator) -> Parse {
    let right = rest.split_off((rest.len() / 2 + 1).min(rest.len()));
    match rest.pop() {
        None => Ok(first),
        Some(middle) => balance(first, rest, op)?.binary(op.clone(), balance(middle, right, op)?),
    }
}

/// Reads what follows IN. `sqlparser` alone mistakes the list `((SELECT 1), 2)` for a subquery.
fn in_predicate(parser: &mut Parser<'_>, expr: Box<Expr>, negated: bool) -> Parse<Expr> {
    if !at_list_with_parenthesized_item(parser) {
        return parser.parse_in(*expr, negated);
    }
    parser.expect_token(&Token::LParen)?;
    let list = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::InList { expr, list, negated })
}

/// Whether `((…)` comes next, followed by something that cannot continue a query.
fn at_list_with_parenthesized_item(parser: &Parser<'_>) -> bool {
    use Keyword::{EXCEPT, FOR, INTERSECT, LIMIT, LOCK, ORDER, UNION};
    let tokens = (parser.index()..).map(|index| &parser.token_at(index).token);
    let mut tokens = tokens.filter(|token| !matches!(token, Token::Whitespace(_)));
    if !tokens.by_ref().take(2).all(|token| *token == Token::LParen) {
        return false;
    }
    let mut open = 1;
    while open > 0 {
        match tokens.next() {
            Some(Token::LParen) => open += 1,
            Some(Token::RParen) => open -= 1,
            Some(Token::EOF) | None => return false,
            Some(_) => {}
        }
    }
    tokens.next().is_some_and(|next| {
        *next != Token::RParen
            && !matches!(keyword(next), UNION | EXCEPT | INTERSECT | ORDER | LIMIT | FOR | LOCK)
    })
}

fn interval(parser: &mut Parser<'_>) -> Parse<Expr> {
    parser.expect_keyword_is(Keyword::INTERVAL)?;
    Ok(Expr::Interval(ast::Interval {
        value: Box::new(parser.parse_expr()?),
        leading_field: Some(parser.parse_date_time_field()?),
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    }))
}

fn comparison(token: &Token) -> Option<BinaryOperator> {
    Some(match token {
        Token::Eq | Token::DoubleEq => BinaryOperator::Eq,
        Token::Spaceship => BinaryOperator::Spaceship,
        Token::Neq => BinaryOperator::NotEq,
        Token::Lt => BinaryOperator::Lt,
        Token::LtEq => BinaryOperator::LtEq,
        Token::Gt => BinaryOperator::Gt,
        Token::GtEq => BinaryOperator::GtEq,
        _ => return None,
    })
}

/// An operator of `bit_expr` with its level; a higher one binds tighter.
fn arithmetic(token: &Token) -> Option<(u8, BinaryOperator)> {
    Some(match (token, keyword(token)) {
        (Token::Pipe, _) => (1, BinaryOperator::BitwiseOr),
        (Token::Ampersand, _) => (2, BinaryOperator::BitwiseAnd),
        (Token::ShiftLeft, _) => (3, BinaryOperator::PGBitwiseShiftLeft),
        (Token::ShiftRight, _) => (3, BinaryOperator::PGBitwiseShiftRight),
        (Token::Plus, _) => (4, BinaryOperator::Plus),
        (Token::Minus, _) => (4, BinaryOperator::Minus),
        (Token::Mul, _) => (5, BinaryOperator::Multiply),
        (Token::Div, _) => (5, BinaryOperator::Divide),
        (Token::Mod, _) | (_, Keyword::MOD) => (5, BinaryOperator::Modulo),
        (_, Keyword::DIV) => (5, BinaryOperator::MyIntegerDivide),
        (Token::Caret, _) => (6, BinaryOperator::BitwiseXor),
        _ => return None,
    })
}
