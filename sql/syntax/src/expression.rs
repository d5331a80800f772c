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

use twofold_expr::{expression::Binary, sql_mode::SqlMode};

use super::{
    Parse, Parser,
    ast::{Expr, Interval, Prefix},
    lexer::Kind,
    parser::{DEPTH_MAX, overrun},
    type_name::TypeName,
};

/// Operators on a path from the root of an expression to a leaf. Binding and evaluation recurse this deep.
const HEIGHT_MAX: usize = 1100;
/// AND or OR operators in one chain.
const CHAIN_MAX: usize = 65_536;
/// Opening parentheses in a row. The canonical text of a chain of operators begins with one for each.
pub(super) const PARENTHESES_MAX: usize = HEIGHT_MAX + DEPTH_MAX;

/// The levels of parentheses that have nodes in the syntax tree.
const KEPT_PARENTHESES_MAX: usize = 48;

/// The state of the expressions that are in progress.
#[derive(Default)]
pub(super) struct Nesting {
    /// Rules that recurse without a bracket, such as that for NOT.
    prefixes: usize,
    parentheses: usize,
    /// The greatest height among the expressions that the innermost [`Parser::measured`] has read.
    height: usize,
    /// The first operand of the next expression, if it has been read already.
    first: Option<Node>,
    /// The expression is a column's default value, so a COLLATE after it belongs to the column.
    is_default: bool,
}

/// An expression, and the most operators on a path through it.
struct Node {
    expr: Box<Expr>,
    height: usize,
}

impl Node {
    /// An operator whose highest operand has this height.
    fn above(height: usize, expr: Expr) -> Parse<Node> {
        if height >= HEIGHT_MAX {
            return Err(overrun(format_args!("an expression chains more than {HEIGHT_MAX} operators")));
        }
        Ok(Node { expr: Box::new(expr), height: height + 1 })
    }

    fn wrap(self, operator: impl FnOnce(Box<Expr>) -> Expr) -> Parse<Node> {
        Node::above(self.height, operator(self.expr))
    }

    fn join(self, right: Node, operator: impl FnOnce(Box<Expr>, Box<Expr>) -> Expr) -> Parse<Node> {
        Node::above(self.height.max(right.height), operator(self.expr, right.expr))
    }

    fn binary(self, operator: Binary, right: Node) -> Parse<Node> {
        self.join(right, |left, right| Expr::Binary(left, operator, right))
    }
}

impl Parser<'_> {
    pub(super) fn expr(&mut self) -> Parse<Expr> {
        self.whole_expr(false)
    }

    pub(super) fn boxed_expr(&mut self) -> Parse<Box<Expr>> {
        self.expr().map(Box::new)
    }

    /// The value after DEFAULT or ON UPDATE in a column's definition.
    pub(super) fn default_expr(&mut self) -> Parse<Expr> {
        self.whole_expr(true)
    }

    /// The rest of an expression that begins with this operand.
    pub(super) fn expr_after(&mut self, first: Expr) -> Parse<Expr> {
        self.nesting.first = Some(Node { expr: Box::new(first), height: 0 });
        self.expr()
    }

    /// An expression of a stored program or a column. Unlike in MySQL, a query needs no parentheses there.
    pub(super) fn expr_or_query(&mut self) -> Parse<Expr> {
        if self.is("SELECT") || self.starts_query() { self.query().map(Expr::Subquery) } else { self.expr() }
    }

    /// The text of a search, which IN can follow.
    pub(super) fn search_text(&mut self) -> Parse<Expr> {
        let node = self.nested(|parser| parser.bit_expr(0))?;
        self.nesting.height = self.nesting.height.max(node.height);
        Ok(*node.expr)
    }

    fn whole_expr(&mut self, is_default: bool) -> Parse<Expr> {
        let outer = std::mem::replace(&mut self.nesting.is_default, is_default);
        let node = self.nested(Self::or)?;
        (self.nesting.is_default, self.nesting.height) = (outer, self.nesting.height.max(node.height));
        Ok(*node.expr)
    }

    fn recurse(&mut self, rule: fn(&mut Self) -> Parse<Node>) -> Parse<Node> {
        if self.nesting.prefixes == DEPTH_MAX {
            return Err(overrun(format_args!("operators nested deeper than {DEPTH_MAX}")));
        }
        self.nesting.prefixes += 1;
        let node = rule(self);
        self.nesting.prefixes -= 1;
        node
    }

    /// Reads a construct that is as high as the highest expression in it.
    fn measured(&mut self, rule: impl FnOnce(&mut Self) -> Parse<Expr>) -> Parse<Node> {
        let outer = std::mem::take(&mut self.nesting.height);
        let expr = Box::new(rule(self)?);
        Ok(Node { expr, height: std::mem::replace(&mut self.nesting.height, outer) })
    }

    fn or(&mut self) -> Parse<Node> {
        let first = self.xor()?;
        self.chain(first, ["OR", "||"], Expr::Any, Self::xor)
    }

    fn xor(&mut self) -> Parse<Node> {
        let mut left = self.and()?;
        while self.take("XOR") {
            left = left.binary(Binary::Xor, self.and()?)?;
        }
        Ok(left)
    }

    fn and(&mut self) -> Parse<Node> {
        let first = self.not()?;
        self.chain(first, ["AND", "&&"], Expr::All, Self::not)
    }

    #[inline]
    fn chain(
        &mut self,
        first: Node,
        [word, sign]: [&str; 2],
        chain: fn(Vec<Expr>) -> Expr,
        part: fn(&mut Self) -> Parse<Node>,
    ) -> Parse<Node> {
        if !self.is(word) && !self.is(sign) {
            return Ok(first);
        }
        let (mut height, mut parts) = (first.height, vec![*first.expr]);
        while self.take(word) || self.take(sign) {
            if parts.len() > CHAIN_MAX {
                return Err(overrun(format_args!("an expression chains more than {CHAIN_MAX} AND or OR")));
            }
            let next = part(self)?;
            height = height.max(next.height);
            parts.push(*next.expr);
        }
        Node::above(height, chain(parts))
    }

    fn not(&mut self) -> Parse<Node> {
        if self.nesting.first.is_none() && self.take("NOT") {
            return self.recurse(Self::not)?.wrap(|expr| Expr::Unary(Prefix::Not, expr));
        }
        let tested = self.bool_pri()?;
        if !self.take("IS") {
            return Ok(tested);
        }
        let negated = self.take("NOT");
        match self.choose(&[("TRUE", Some(true)), ("FALSE", Some(false)), ("UNKNOWN", None)]) {
            Some(truth) => tested.wrap(|of| Expr::Is { of, truth, negated }),
            None => Err(self.wanted("NULL, TRUE, FALSE or UNKNOWN")),
        }
    }

    fn bool_pri(&mut self) -> Parse<Node> {
        let mut left = self.predicate()?;
        loop {
            left = if self.take("IS NULL") {
                left.wrap(|of| Expr::Is { of, truth: None, negated: false })?
            } else if self.take("IS NOT NULL") {
                left.wrap(|of| Expr::Is { of, truth: None, negated: true })?
            } else if let Some(op) = self.comparison() {
                self.advance();
                self.compared(left, op)?
            } else {
                return Ok(left);
            };
        }
    }

    fn comparison(&self) -> Option<Binary> {
        Some(match self.token() {
            _ if self.kind != Kind::Sign => return None,
            b"=" | b"==" => Binary::Equal,
            b"<=>" => Binary::NullSafeEqual,
            b"<>" | b"!=" => Binary::NotEqual,
            b"<" => Binary::Less,
            b"<=" => Binary::LessOrEqual,
            b">" => Binary::Greater,
            b">=" => Binary::GreaterOrEqual,
            _ => return None,
        })
    }

    fn compared(&mut self, left: Node, operator: Binary) -> Parse<Node> {
        if !self.is_any(&["ALL (", "ANY (", "SOME ("]) {
            return left.binary(operator, self.predicate()?);
        }
        if operator == Binary::NullSafeEqual {
            return Err(self.wanted("a value after <=>"));
        }
        let (is_all, height) = (self.expect_one(&["ALL", "ANY", "SOME"])? == "ALL", left.height);
        let node = self.measured(|parser| {
            Ok(Expr::Quantified { of: left.expr, operator, is_all, query: parser.subquery()? })
        })?;
        Node::above(height.max(node.height), *node.expr)
    }

    fn predicate(&mut self) -> Parse<Node> {
        let left = self.bit_expr(0)?;
        if self.kind == Kind::Word { self.test(left) } else { Ok(left) }
    }

    /// The rest of a `predicate`.
    #[inline(never)]
    fn test(&mut self, left: Node) -> Parse<Node> {
        let negated = self.is("NOT") && self.advanced().is_any(&["IN", "BETWEEN", "LIKE", "REGEXP", "RLIKE"]);
        if negated {
            self.advance();
        }
        if self.take("IN") {
            let (of, height) = (left.expr, left.height);
            let node = self.measured(|parser| match parser.at_subquery() {
                true => Ok(Expr::InQuery { of, query: parser.subquery()?, negated }),
                false => Ok(Expr::InList { of, list: parser.in_list()?, negated }),
            })?;
            Node::above(height.max(node.height), *node.expr)
        } else if self.take("BETWEEN") {
            let low = self.bit_expr(0)?;
            self.expect("AND")?;
            let high = self.recurse(Self::predicate)?;
            let height = left.height.max(low.height).max(high.height);
            Node::above(height, Expr::Between { of: left.expr, bounds: [low.expr, high.expr], negated })
        } else if self.take("LIKE") {
            let mut pattern = self.concatenation()?;
            let escape = self.after("ESCAPE", Self::concatenation)?;
            pattern.height = pattern.height.max(escape.as_ref().map_or(0, |escape| escape.height));
            let escape = escape.map(|escape| escape.expr);
            left.join(pattern, |of, pattern| Expr::Like { of, pattern, escape, negated })
        } else if self.take_any(&["REGEXP", "RLIKE"]) {
            left.join(self.bit_expr(0)?, |of, pattern| Expr::Regexp { of, pattern, negated })
        } else if self.take("MEMBER OF") || self.is("MEMBER (") && self.take("MEMBER") {
            left.join(self.simple_expr()?, Expr::MemberOf)
        } else if self.take("SOUNDS LIKE") {
            let sound = |node: Node| node.wrap(|expr| Expr::call("SOUNDEX", vec![*expr]));
            sound(left)?.binary(Binary::Equal, sound(self.bit_expr(0)?)?)
        } else {
            Ok(left)
        }
    }

    /// Reads the operators that bind tighter than `above`.
    fn bit_expr(&mut self, above: u8) -> Parse<Node> {
        let mut left = self.concatenation()?;
        while let Some((level, op)) = self.arithmetic().filter(|(level, _)| *level > above) {
            self.advance();
            let adds = matches!(op, Binary::Add | Binary::Subtract);
            let right = if adds && self.at_interval() {
                self.measured(Self::interval)?
            } else {
                self.bit_expr(level)?
            };
            left = left.binary(op, right)?;
        }
        Ok(left)
    }

    /// The current operator of `bit_expr` with its level; a higher one binds tighter.
    fn arithmetic(&self) -> Option<(u8, Binary)> {
        Some(match self.token() {
            b"|" => (1, Binary::BitOr),
            b"&" => (2, Binary::BitAnd),
            b"<<" => (3, Binary::ShiftLeft),
            b">>" => (3, Binary::ShiftRight),
            b"+" => (4, Binary::Add),
            b"-" => (4, Binary::Subtract),
            b"*" => (5, Binary::Multiply),
            b"/" => (5, Binary::Divide),
            b"%" => (5, Binary::Remainder),
            b"^" => (6, Binary::BitXor),
            _ if self.is("MOD") => (5, Binary::Remainder),
            _ if self.is("DIV") => (5, Binary::IntegerDivide),
            _ => return None,
        })
    }

    fn concatenation(&mut self) -> Parse<Node> {
        let mut left = self.simple_expr()?;
        while self.mode.has(SqlMode::PIPES_AS_CONCAT) && self.take("||") {
            self.counts.concatenations += 1;
            left = left.join(self.simple_expr()?, |left, right| Expr::call("CONCAT", vec![*left, *right]))?;
        }
        Ok(left)
    }

    fn simple_expr(&mut self) -> Parse<Node> {
        let op = match self.token() {
            _ if self.nesting.first.is_some() => return self.collated(),
            b"+" => Prefix::Plus,
            b"-" => Prefix::Minus,
            b"~" => Prefix::BitNot,
            // MySQL reads `!!a` as `!a`; a double negation needs a space.
            b"!" | b"!!" => Prefix::Not,
            // Alone, as in `SET character_set_results = binary`, it is a name.
            _ if self.is("BINARY") && !self.is("BINARY ,") && !self.advanced().is_at_end() => {
                self.advance();
                let cast = |expr| Expr::Cast(expr, Box::new(TypeName::new("binary")), None);
                return self.recurse(Self::simple_expr)?.wrap(cast);
            }
            _ => return self.collated(),
        };
        self.advance();
        self.recurse(Self::simple_expr)?.wrap(|expr| Expr::Unary(op, expr))
    }

    fn collated(&mut self) -> Parse<Node> {
        let mut node = self.primary()?;
        while !self.nesting.is_default && self.take("COLLATE") {
            let collation = self.charset_name()?;
            node = node.wrap(|expr| Expr::Collate(expr, collation))?;
        }
        Ok(node)
    }

    fn primary(&mut self) -> Parse<Node> {
        if let Some(first) = self.nesting.first.take() {
            Ok(first)
        } else if self.is("(") {
            self.parentheses()
        } else if self.kind == Kind::UserVariable && self.advanced().is(":=") {
            self.variable_assignment()
        } else if self.at_interval() {
            // Without a plus sign it is an argument of DATE_ADD or the like; the binder refuses it anywhere else.
            let span = self.measured(Self::interval)?;
            if self.take("+") { span.binary(Binary::Add, self.recurse(Self::not)?) } else { Ok(span) }
        } else if self.take("POSITION (") {
            let needle = self.recurse(|parser| parser.bit_expr(0))?;
            self.expect("IN")?;
            let text = self.measured(Self::expr)?;
            self.expect(")")?;
            needle.join(text, |needle, text| Expr::call("LOCATE", vec![*needle, *text]))
        } else {
            self.measured(Self::operand)
        }
    }

    /// `@name := value`
    fn variable_assignment(&mut self) -> Parse<Node> {
        let name = self.user_variable()?;
        self.parsed.assigned.insert(name.to_lowercase());
        self.expect(":=")?;
        self.recurse(Self::or)?.wrap(|value| Expr::Assign(name, value))
    }

    /// A subquery, a row, or one expression. Parentheses that open together, as in `((a + b) + c)`, need no recursion.
    fn parentheses(&mut self) -> Parse<Node> {
        let (count, of_query) = self.leading_parentheses();
        if count > PARENTHESES_MAX {
            return Err(overrun(format_args!("parentheses nested deeper than {PARENTHESES_MAX}")));
        }
        let outer = self.nesting.parentheses;
        for _ in of_query..count {
            self.advance();
        }
        for depth in (outer..outer + count - of_query).rev() {
            self.nesting.parentheses = depth + 1;
            let inner = self.measured(|parser| {
                let first = parser.expr()?;
                Ok(match parser.list_after(",", Self::expr)? {
                    rest if !rest.is_empty() => Expr::Row([first].into_iter().chain(rest).collect()),
                    _ if depth < KEPT_PARENTHESES_MAX => Expr::Nested(Box::new(first)),
                    // The shape of the tree has the grouping, and a node would add to the recursion of its readers.
                    _ => first,
                })
            })?;
            self.expect(")")?;
            self.nesting.first = Some(inner);
        }
        self.nesting.parentheses = outer;
        match self.nesting.first.take() {
            Some(node) => Ok(node),
            None => self.measured(|parser| parser.subquery().map(Expr::Subquery)),
        }
    }

    /// Whether `INTERVAL n unit` comes next, as opposed to the function `INTERVAL(n, a, b)`.
    fn at_interval(&self) -> bool {
        if !self.is("INTERVAL") {
            return false;
        }
        let mut ahead = self.advanced();
        if !ahead.take("(") || ahead.starts_query() {
            return true;
        }
        while !ahead.ends_statement() && !ahead.is_any(&[",", ")"]) {
            if ahead.take("(") {
                ahead.skip_past_closing();
            } else {
                ahead.advance();
            }
        }
        !ahead.is(",")
    }

    fn interval(&mut self) -> Parse<Expr> {
        self.expect("INTERVAL")?;
        Ok(Expr::Interval(Interval { count: self.boxed_expr()?, unit: self.time_unit()? }))
    }

    /// A unit of INTERVAL or EXTRACT, in lower case. The binder checks it.
    pub(super) fn time_unit(&mut self) -> Parse<String> {
        let name = self.name()?.to_lowercase();
        Ok(name.strip_prefix("sql_tsi_").filter(|simple| !simple.contains('_')).unwrap_or(&name).to_owned())
    }
}
