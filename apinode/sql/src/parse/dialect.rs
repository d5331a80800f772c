//! The `sqlparser` dialect: its MySQL statements, with expressions from [`super::grammar`].

use std::any::TypeId;

use sqlparser::{
    ast,
    dialect::{Dialect, MySqlDialect},
    keywords::Keyword,
    parser::{Parser, ParserError},
};

use super::grammar::{self, Nesting};

/// The dialect for one statement.
#[derive(Debug, Default)]
pub(super) struct MySql {
    nesting: Nesting,
}

/// Answers as `MySqlDialect` does. The list holds its overrides that concern statements; check it when upgrading `sqlparser`.
macro_rules! inherit {
    ($($method:ident)*) => {
        $(fn $method(&self) -> bool {
            MySqlDialect {}.$method()
        })*
    };
}

impl Dialect for MySql {
    fn dialect(&self) -> TypeId {
        TypeId::of::<MySqlDialect>()
    }

    /// Reads a whole expression, so that `sqlparser` never applies its own precedence.
    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<ast::Expr, ParserError>> {
        Some(grammar::expression(parser, &self.nesting))
    }

    fn get_next_precedence(&self, _: &Parser) -> Option<Result<u8, ParserError>> {
        Some(Ok(self.prec_unknown()))
    }

    fn parse_statement(&self, parser: &mut Parser) -> Option<Result<ast::Statement, ParserError>> {
        MySqlDialect {}.parse_statement(parser)
    }

    fn parse_column_option(
        &self,
        parser: &mut Parser,
    ) -> Result<Option<Result<Option<ast::ColumnOption>, ParserError>>, ParserError> {
        let option = super::column::type_suffix(parser).or_else(|| super::storage::column_attribute(parser));
        Ok(option.map(|option| Ok(Some(option))))
    }

    /// Compound units such as `DAY_HOUR`.
    fn allow_extract_custom(&self) -> bool {
        true
    }

    fn supports_parens_around_table_factor(&self) -> bool {
        true
    }

    fn is_identifier_start(&self, character: char) -> bool {
        MySqlDialect {}.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        MySqlDialect {}.is_identifier_part(character)
    }

    fn is_table_factor_alias(&self, explicit: bool, keyword: &Keyword, parser: &mut Parser) -> bool {
        MySqlDialect {}.is_table_factor_alias(explicit, keyword, parser)
    }

    /// An operator that the grammar left over is an error, not an alias.
    fn is_select_item_alias(&self, explicit: bool, keyword: &Keyword, parser: &mut Parser) -> bool {
        use Keyword::*;
        let is_operator =
            matches!(keyword, NOT | IS | IN | BETWEEN | LIKE | REGEXP | RLIKE | DIV | MOD | BINARY);
        let is_literal = matches!(keyword, NULL | TRUE | FALSE);
        explicit
            || !is_operator
                && !is_literal
                && !matches!(keyword, FOR | ON)
                && MySqlDialect {}.is_column_alias(keyword, parser)
    }

    inherit! {
        supports_comma_separated_set_assignments
        supports_constraint_keyword_without_name
        supports_create_table_select
        supports_cross_join_constraint
        supports_data_type_signed_suffix
        supports_group_by_with_modifier
        supports_insert_set
        supports_key_column_option
        supports_left_associative_joins_without_parens
        supports_limit_comma
        supports_select_modifiers
        supports_table_hints
        supports_update_order_by
    }
}
