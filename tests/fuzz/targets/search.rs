//! The text of a full-text search and of a row, a search request, centroids, or a vector as text.
//!
//! The first byte selects the syntax, the dimensions and the metric. The row's text follows a separator.
#![no_main]

use twofold_expr::{
    expression::{Context, Function, tree::Expr},
    search::{Syntax, TextQuery},
    types::SqlType,
    value::Datum,
};
use twofold_fuzz::{SEPARATOR, chunks, encoded};
use twofold_proto::{
    row::collation::Collation,
    search::{
        Search, SearchTerm,
        centroids::Centroids,
        vector::{COMPONENT_BYTES, Metric},
        words::{Parser, Tokenizer},
    },
    wire::Reader,
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

const BOOLEAN: u8 = 1;
const NGRAM: u8 = 2;

fn call(name: &str, values: &[&Datum]) -> Option<Datum> {
    evaluate(Function::from_name(name).unwrap(), values)
}

fn evaluate(function: Function, values: &[&Datum]) -> Option<Datum> {
    let arguments = values.iter().map(|&value| Expr::Constant(value.clone(), SqlType::Blob(u32::MAX)));
    Expr::Call(function, arguments.collect()).evaluate(&[], &Context::default()).ok()
}

fn run(input: &[u8]) {
    let Some((&flags, input)) = input.split_first() else { return };
    let mut parts = chunks(input);
    let [first, second] = [(); 2].map(|()| parts.next().unwrap_or_default());
    let (text, choice) = (String::from_utf8_lossy(first), usize::from(flags >> 2));
    let parser = if flags & NGRAM == 0 { Parser::Default } else { Parser::Ngram };
    let tokenizer = Tokenizer { parser, collation: Collation::ALL[choice % Collation::ALL.len()] };
    check_text(
        Syntax { tokenizer, is_boolean: flags & BOOLEAN != 0 },
        &text,
        &String::from_utf8_lossy(second),
    );
    _ = TextQuery::decode(input);

    // Weights can be NaN, so the encodings are compared.
    if let Ok(search) = Search::parse(&mut Reader::new(input, "search")) {
        let bytes = encoded(|out| search.encode(out));
        let again = Search::parse(&mut Reader::new(&bytes, "search")).unwrap();
        assert_eq!(encoded(|out| again.encode(out)), bytes);
    }

    let (dimensions, metric) = (choice % 4, if flags & 1 == 0 { Metric::Euclidean } else { Metric::Cosine });
    if let Some(centroids) = Centroids::parse(&text, dimensions, metric) {
        assert_eq!(Centroids::parse(&centroids.to_text(), dimensions, metric).as_ref(), Some(&centroids));
        if let Some(lists) = centroids.by_distance(second) {
            assert_eq!((lists.len(), second.len()), (centroids.lists(), dimensions * COMPONENT_BYTES));
            assert!(lists.contains(&centroids.nearest(second).unwrap()));
        }
    }

    if let Some(vector) = call("to_vector", &[&Datum::Text(text.into_owned())]) {
        for format in ["from_vector", "vec_totext"] {
            let again = call("to_vector", &[&call(format, &[&vector]).unwrap()]).unwrap();
            assert_eq!(call("vector_dim", &[&again]), call("vector_dim", &[&vector]));
        }
        call("vec_distance_cosine", &[&vector, &Datum::Binary(second.to_vec())]);
    }
}

/// The index must yield every row with a score, and bound that score.
fn check_text(syntax: Syntax, text: &str, row: &str) {
    let Ok(mut query) = TextQuery::of_arguments(&Datum::Binary(syntax.to_bytes().to_vec()), &text.into())
    else {
        return;
    };
    query.weigh(&[3, 7, 1, 20, 4], 20);
    let (search, tokenizer, mut indexed) = (query.candidates(true), syntax.tokenizer, Vec::new());
    tokenizer
        .each_token(row, |token| indexed.extend(tokenizer.is_indexed(&token).then(|| token.key.to_vec())));
    indexed.sort_unstable();
    let count = |term: &SearchTerm| {
        let is_meant = |key: &[u8]| if term.is_prefix { key.starts_with(&term.key) } else { key == term.key };
        let runs = indexed.chunk_by(|a, b| a == b).filter(|run| is_meant(&run[0]));
        runs.map(|run| run.len() as u32).max().unwrap_or(0)
    };
    let score = evaluate(Function::Match, &[&query.encode(), &row.into()]).unwrap().to_f64() as f32;
    if score != 0.0 {
        assert!(search.terms.iter().any(|term| count(term) > 0));
        assert!(search.terms.iter().all(|term| !term.is_required || count(term) > 0));
        let bound =
            search.terms.iter().fold(search.base_score.unwrap(), |sum, term| sum + term.score(count(term)));
        assert!(score <= bound, "{score} > {bound}");
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let seed = |flags: u8, first: &[u8], second: &[u8]| [&[flags], first, SEPARATOR, second].concat();
    let row = "Plums and the café, cherry-plum 数据库管理 plum".as_bytes();
    let texts =
        ["plum cherry", "+plu* -(nut <fig) >café ~the", "\"and the café\" \"plum cherry\" @3", "+数据库 管*"];
    let mut seeds: Vec<_> =
        texts.iter().flat_map(|text| (0..8).map(|flags| seed(flags, text.as_bytes(), row))).collect();

    let term = SearchTerm { key: b"plu".to_vec(), is_prefix: true, is_required: true, weight: 0.5 };
    let search = Search {
        terms: vec![term, SearchTerm::default()],
        base_score: Some(1.0),
        counts: false,
        is_exact: true,
        nearest_to: 1f32.to_le_bytes().to_vec(),
    };
    seeds.push([vec![0], encoded(|out| search.encode(out))].concat());

    let (mut centroids, vector) =
        (Centroids::new(2, Metric::Euclidean), [1f32, 2.0].map(f32::to_le_bytes).concat());
    [[1.0, 0.0], [-3.0, 5e9]].iter().for_each(|values| centroids.push(values));
    seeds.extend([8, 9].map(|flags| seed(flags, centroids.to_text().as_bytes(), &vector)));
    seeds.push(seed(0, b"[1, -2.5e1]", &vector));
    seeds
}
