//! The STORAGE option of tables and columns. `sqlparser` reads it only after TABLESPACE.

use sqlparser::{
    ast::{self, ColumnOption, StorageType},
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan},
};
use twofold_proto::disk_table::Storage;

use super::{create_as::creates_table, lexer::is_word};

/// Column attributes, each with its values. COLUMN_FORMAT only selects NDB's row layout.
const ATTRIBUTES: [(&str, [&str; 3]); 2] =
    [("storage", ["disk", "memory", "default"]), ("column_format", ["fixed", "dynamic", "default"])];

fn medium(token: &Token) -> Option<Storage> {
    let all = [("disk", Storage::Disk), ("memory", Storage::Memory)];
    all.into_iter().find(|(name, _)| is_word(token, name)).map(|(_, storage)| storage)
}

/// Puts `TABLESPACE ''` before the table option STORAGE of a CREATE TABLE.
pub(super) fn add_tablespace(tokens: &mut Vec<TokenWithSpan>) {
    if !(creates_table(tokens) && is_word(&tokens[0].token, "create")) {
        return;
    }
    let (mut rest, mut depth) = (std::mem::take(tokens).into_iter().peekable(), 0usize);
    while let Some(token) = rest.next() {
        match &token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            // Without a value, the word is the name of a table or tablespace.
            word if depth == 0
                && is_word(word, "storage")
                && rest
                    .peek()
                    .is_some_and(|next| next.token == Token::Eq || medium(&next.token).is_some()) =>
            {
                let added = [Token::make_keyword("TABLESPACE"), Token::SingleQuotedString(String::new())];
                tokens.extend(added.map(|added| TokenWithSpan::new(added, token.span)));
            }
            _ => {}
        }
        tokens.push(token);
    }
}

/// Reads the table options of ALTER TABLE.
pub(super) fn table_options(parser: &mut Parser<'_>) -> Result<Vec<ast::SqlOption>, ParserError> {
    let mut options = parser.parse_plain_options()?;
    while is_word(&parser.peek_token_ref().token, "storage") {
        parser.advance_token();
        _ = parser.consume_token(&Token::Eq);
        let value = parser.next_token();
        let storage = Some(match medium(&value.token) {
            Some(Storage::Disk) => StorageType::Disk,
            Some(Storage::Memory) => StorageType::Memory,
            None => return parser.expected("DISK or MEMORY", value),
        });
        options.push(ast::SqlOption::TableSpace(ast::TablespaceOption { name: String::new(), storage }));
        options.extend(parser.parse_plain_options()?);
    }
    Ok(options)
}

/// The storage that a table option specifies. There are no tablespaces, so the name is ignored.
pub(crate) fn table_storage(option: &ast::TablespaceOption) -> Option<Storage> {
    option.storage.as_ref().map(|storage| match storage {
        StorageType::Disk => Storage::Disk,
        StorageType::Memory => Storage::Memory,
    })
}

/// Reads STORAGE or COLUMN_FORMAT in a column's definition.
pub(super) fn column_attribute(parser: &mut Parser<'_>) -> Option<ColumnOption> {
    let [name, value] = parser.peek_tokens_ref().map(|token| &token.token);
    is_attribute(name, value)
        .then(|| ColumnOption::DialectSpecific(vec![parser.next_token().token, parser.next_token().token]))
}

fn is_attribute(name: &Token, value: &Token) -> bool {
    ATTRIBUTES
        .iter()
        .any(|(known, values)| is_word(name, known) && values.iter().any(|known| is_word(value, known)))
}

/// The value of an option that [`column_attribute`] has read.
pub(crate) fn attribute_value(option: &ColumnOption) -> Option<&Token> {
    match option {
        ColumnOption::DialectSpecific(tokens) if let [name, value] = &tokens[..] => {
            is_attribute(name, value).then_some(value)
        }
        _ => None,
    }
}

/// The storage that a column's definition specifies.
pub(crate) fn column_storage(definition: &ast::ColumnDef) -> Option<Storage> {
    definition.options.iter().rev().find_map(|option| medium(attribute_value(&option.option)?))
}
