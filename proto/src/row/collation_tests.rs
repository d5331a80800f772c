use proptest::prelude::*;

use super::*;

/// Texts that are often equal: letters with and without case and accents, of several scripts, and what stands between them.
fn near_text() -> impl Strategy<Value = String> {
    "[\\x00 aAbBlLsS\u{df}\u{e4}\u{e9}\u{130}\u{131}\u{301}\u{306}\u{308}\u{34f}\u{418}\u{419}\u{439}\
     \u{438}\u{304b}\u{30ac}\u{ac00}\u{1100}\u{1161}\u{4e00}\u{1f34f}\u{1f350}]{0,8}"
}

proptest! {
    #[test]
    fn a_prefix_is_the_start_of_the_sort_key(text in "[aZl \t\x01_]{0,10}[·é\u{301}😀 b]{0,3}") {
        for collation in Collation::ALL {
            prop_assert_eq!(collation.sort_key_prefix(&text, &mut vec![1]), bytes_prefix(&collation.sort_key(&text)), "{:?}", collation);
        }
    }

    #[test]
    fn padded_collations_compare_as_texts_of_equal_length(
        a in "[\\x00\\x1f !A\u{4e00}]{0,4}",
        b in "[\\x00\\x1f !A\u{4e00}]{0,4}",
    ) {
        for collation in [Collation::PaddedBinary, Collation::Mb3Binary, Collation::Mb3GeneralCi, Collation::Latin1Binary] {
            prop_assert_eq!(collation.compare(&a, &b), format!("{a:4}").cmp(&format!("{b:4}")));
        }
    }

    #[test]
    fn ascii_shortcuts_agree_with_sort_keys(texts in prop::collection::vec("[\\x01\\t _lLm\u{b7}]{0,3}", 20)) {
        for collation in Collation::ALL {
            for (a, b) in texts.iter().flat_map(|a| texts.iter().map(move |b| (a, b))) {
                prop_assert_eq!(collation.compare(a, b), collation.sort_key(a).cmp(&collation.sort_key(b)));
            }
        }
    }

    #[test]
    fn sort_keys_compare_as_their_texts(a in near_text(), b in near_text(), any: String) {
        for collation in Collation::ALL {
            let keys = [&a, &b, &any].map(|text| collation.sort_key(text));
            prop_assert_eq!(collation.compare(&a, &b), keys[0].cmp(&keys[1]));
            prop_assert_eq!(collation.compare(&a, &any), keys[0].cmp(&keys[2]));
            prop_assert!(collation != Collation::AiCi || keys.iter().all(|key| !key.contains(&0)));
        }
    }

    #[test]
    fn a_text_for_a_key_has_that_key(text in near_text(), any: String, key: Vec<u8>) {
        for collation in Collation::ALL {
            let key_of = collation.sort_key(&text);
            // The text has only the letters of a key.
            prop_assert!(collation.strength() != Strength::Primary || collation.sort_key(&collation.text_of_key(&key_of)) == key_of);
            collation.text_of_key(&collation.sort_key(&any));
            collation.text_of_key(&key);
        }
    }
}

/// Texts in the order that the Unicode Collation Algorithm gives them by all weights: by the first ones they are in it, too.
#[test]
fn the_order_is_that_of_the_standard() {
    let mut last = (Vec::new(), "");
    for line in
        include_str!("../../testdata/collation_test.txt").lines().filter(|line| !line.starts_with('#'))
    {
        let points = line.split(' ').map(|point| u32::from_str_radix(point, 16).unwrap());
        let text: String = points.map(|point| char::from_u32(point).unwrap()).collect();
        let key = Collation::ContractingAiCi.sort_key(&text);
        assert!(last.0 <= key, "{} is before {line}", last.1);
        last = (key, line);
    }
}

#[test]
fn neither_case_nor_accents_count() {
    let equal = [
        ("pear", "PEAR"),
        ("Müller", "MULLER"),
        ("e\u{301}", "É"),
        ("e\u{327}\u{301}", "e"),
        ("straße", "STRASSE"),
        ("İstanbul", "istanbul"),
        ("かがみ", "カカミ"),
        ("ﬁ", "FI"),
        ("각", "\u{1100}\u{1161}\u{11a8}"),
        ("a\0b\u{200d}", "ab"),
    ];
    for (a, b) in equal {
        assert_eq!(Collation::AiCi.compare(a, b), Ordering::Equal, "{a} {b}");
    }
    let ascending = [
        "",
        " ",
        "-",
        "🍏",
        "🍐",
        "1",
        "a",
        "a ",
        "ab",
        "æ",
        "ı",
        "ø",
        "z",
        "и",
        "й",
        "가",
        "각",
        "あ",
        "一",
        "丁",
        "㐀",
        "\u{10ffff}",
    ];
    for pair in ascending.windows(2) {
        assert_eq!(Collation::AiCi.compare(pair[0], pair[1]), Ordering::Less, "{pair:?}");
    }
}

#[test]
fn only_the_older_variant_of_the_default_has_contractions() {
    // A breve makes another letter of the Cyrillic one, whatever stands between them. A Thai vowel sorts after the consonant that follows it.
    for (a, b) in [("ŀ", "L\u{b7}"), ("й", "И\u{306}"), ("й", "И\u{323}\u{306}"), ("เก", "กเ")] {
        assert!(
            Collation::ContractingAiCi.compare(a, b).is_eq() && Collation::AiCi.compare(a, b).is_ne(),
            "{a} {b}"
        );
    }
}

#[test]
fn numbers_are_positions() {
    assert!((0..).zip(Collation::ALL).all(|(number, collation)| collation.number() == number));
}

#[test]
fn general_ci_is_as_mysql_has_it() {
    let general = |a, b| Collation::GeneralCi.compare(a, b);
    for (a, b) in [("Pear  ", "pEAR"), ("ß", "s"), ("É", "e"), ("🍏", "🍐"), ("й", "Й")] {
        assert_eq!(general(a, b), Ordering::Equal, "{a} {b}");
    }
    for (a, b) in [("a", "a b"), ("ss", "ß"), ("и", "й"), ("e", "e\u{301}")] {
        assert_ne!(general(a, b), Ordering::Equal, "{a} {b}");
    }
}

/// Sort keys are on disk: these bytes stay as they are.
#[test]
fn golden_sort_keys() {
    let texts = ["Pear 2,5", "Й", "한", "一", "🍐", "\u{1f9a0}"];
    let expected: [&[u8]; 6] = [
        &[125, 103, 95, 129, 7, 87, 13, 90],
        &[146, 205],
        &[173, 129, 173, 237, 174, 79],
        &[220, 79, 79],
        &[72, 229],
        &[222, 2, 253, 156],
    ];
    for collation in [Collation::AiCi, Collation::ContractingAiCi] {
        assert_eq!(texts.map(|text| collation.sort_key(text)), expected);
    }
    assert_eq!(Collation::GeneralCi.sort_key("Pêche "), b"PECHE");
    assert_eq!(Collation::Mb3GeneralCi.sort_key("Pêche "), b"RGEJG!");
    for collation in [Collation::PaddedBinary, Collation::Mb3Binary] {
        assert_eq!(collation.sort_key("a \t é  "), b"c \t\"\xc5\xab!");
    }
}

/// The same holds for the keys of every character under the collations of `padded.rs`.
#[test]
fn golden_padded_sort_keys() {
    use Collation::*;
    let text: String = ('\0'..'\u{30000}').collect();
    let digest = |collation: Collation| {
        collation
            .sort_key(&text)
            .into_iter()
            .fold(0u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()))
    };
    let digests = [UnicodeCi, Unicode520Ci, Latin1SwedishCi, Latin1GeneralCi, Latin1Binary].map(digest);
    assert_eq!(digests, [870_069_403, 4_030_567_618, 1_981_295_310, 963_057_236, 4_134_560_746]);
    assert_eq!(digest(Latin1GeneralCs), 3_013_379_923);
}
