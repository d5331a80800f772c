use proptest::prelude::*;

use super::*;

fn query(parser: Parser, is_boolean: bool, text: &str) -> Result<TextQuery, SqlError> {
    let tokenizer = Tokenizer { parser, collation: Collation::AiCi };
    parse::parse(Syntax { tokenizer, is_boolean }, text.to_owned())
}

#[test]
fn limits_are_errors() {
    let words: Vec<String> = (0..9000).map(|number| format!("w{number:04}")).collect();
    for text in ["(".repeat(40), "x ".repeat(70_000), words.join(" "), format!("\"{}\"", words.join(" "))] {
        let error = query(Parser::Default, true, &text).unwrap_err();
        assert!(error.text.contains("can have at most"), "{error:?}");
    }
}

proptest! {
    /// Workers rely on both properties when they use the index.
    #[test]
    fn matching_rows_are_candidates_and_keep_their_bounds(
        text in r#"([-+<>~]?(\(|\)|"|xxx|xxy|yyy|the|xx\*|@2)[ .]?){1,7}"#,
        row in "((xxx|xxy|yyy|the|zz) ){0,8}",
        is_ngram: bool,
        is_boolean: bool,
    ) {
        let parser = if is_ngram { Parser::Ngram } else { Parser::Default };
        let Ok(mut query) = query(parser, is_boolean, &text) else { return Ok(()) };
        query.weigh(&[3, 7, 1, 9, 4, 2, 5], 20);
        let query = TextQuery::decode(query.encode().as_bytes().unwrap()).unwrap();
        let (search, score, tokenizer) = (query.candidates(true), query.score([&*row].into_iter()), query.syntax.tokenizer);
        let count = |term: &SearchTerm| {
            let mut count = 0;
            tokenizer.each_token(&row, |token| {
                let is_meant = if term.is_prefix { token.key.starts_with(&term.key) } else { token.key == term.key };
                count += u32::from(is_meant && tokenizer.is_indexed(&token));
            });
            count
        };
        if score != 0.0 {
            prop_assert!(search.terms.iter().any(|term| count(term) > 0));
            prop_assert!(search.terms.iter().all(|term| !term.is_required || count(term) > 0));
            let bound = search.terms.iter().fold(search.base_score.unwrap(), |sum, term| sum + term.score(count(term)));
            prop_assert!(score <= bound, "{score} > {bound}");
        }
    }
}
