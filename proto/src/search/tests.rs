use super::*;
use crate::row::collation::Collation;

fn indexed(parser: Parser, text: &str) -> Vec<String> {
    let (tokenizer, mut tokens) = (Tokenizer { parser, collation: Collation::AiCi }, Vec::new());
    tokenizer
        .each_token(text, |token| tokens.extend(tokenizer.is_indexed(&token).then(|| token.text.to_owned())));
    tokens
}

fn vector(values: &[f32]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_le_bytes()).collect()
}

#[test]
fn text_is_split_as_by_innodb() {
    assert_eq!(
        indexed(Parser::Default, "Thé foo-bar, baz_x don't go «Äpfel» 2024"),
        ["foo", "bar", "baz_x", "don", "Äpfel", "2024"]
    );
    assert_eq!(indexed(Parser::Default, &"x".repeat(85)), [""; 0]);
    assert_eq!(indexed(Parser::Ngram, "数据库,管 xyz def bad"), ["数据", "据库", "xy", "yz", "ef"]);
}

#[test]
fn the_key_of_a_prefix_is_a_prefix_in_every_collation() {
    for collation in Collation::ALL {
        let tokenizer = Tokenizer { parser: Parser::Default, collation };
        assert!(tokenizer.key("apple").starts_with(&tokenizer.key("app")), "{collation:?}");
        assert!(!tokenizer.key("apple").starts_with(&tokenizer.key("apq")), "{collation:?}");
        assert_eq!(
            tokenizer.key("Apple") == tokenizer.key("apple"),
            !collation.is_by_code_point(),
            "{collation:?}"
        );
    }
}

#[test]
fn distances_cover_whole_blocks_and_the_rest() {
    let (a, b) = (vector(&[3.0; 19]), vector(&[1.0; 19]));
    assert_eq!(Metric::Dot.distance(&a, &b), 57.0);
    assert_eq!(Metric::Euclidean.distance(&a, &b), 76f64.sqrt());
    assert_eq!(Metric::Cosine.distance(&a, &b), 0.0);
    assert!(Metric::Cosine.distance(&a, &vector(&[0.0; 19])).is_nan());
    assert_eq!(
        [&a[..], &a[1..], &[], &vector(&[f32::NAN])].map(vector::dimensions),
        [Some(19), None, None, None]
    );
}

#[test]
fn centroids_survive_their_text_and_find_the_nearest_list() {
    for (metric, expected) in [(Metric::Euclidean, [0, 2, 1]), (Metric::Cosine, [1, 0, 2])] {
        let mut centroids = Centroids::new(2, metric);
        [[1.0, 0.0], [10.0, 5.0], [-1.0, 0.5]].iter().for_each(|values| centroids.push(values));
        assert_eq!(centroids.by_distance(&vector(&[2.0, 1.0])), Some(expected.to_vec()));
        assert_eq!(centroids.nearest(&vector(&[2.0])), None);
        assert_eq!(centroids.nearest(&vector(&[0.0, 0.0])).is_none(), metric == Metric::Cosine);
        assert_eq!(Centroids::parse(&centroids.to_text(), 2, metric).as_ref(), Some(&centroids));
        assert_eq!(Centroids::parse(&centroids.to_text(), 3, metric), None);
    }
}
