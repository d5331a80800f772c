//! One or two geometries, each as WKT, WKB, GeoJSON or a stored value. Every function is called with those that are accepted.
#![no_main]

use twofold_expr::{
    expression::{Context, Function, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_fuzz::{SEPARATOR, chunks};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

fn call(name: &str, values: &[&Datum]) -> Option<Datum> {
    evaluate(Function::from_name(name).unwrap(), values)
}

fn evaluate(function: Function, values: &[&Datum]) -> Option<Datum> {
    let arguments = values.iter().map(|&value| Expr::Constant(value.clone(), SqlType::Blob(u32::MAX)));
    let result = Expr::Call(function, arguments.collect()).evaluate(&[], &Context::default());
    result.ok().filter(|value| !value.is_null())
}

fn read(input: &[u8]) -> Option<Datum> {
    let (bytes, text) =
        (Datum::Binary(input.to_vec()), Datum::Text(String::from_utf8_lossy(input).into_owned()));
    call("st_geomfromtext", &[&text])
        .or_else(|| call("st_geomfromwkb", &[&bytes]))
        .or_else(|| call("st_geomfromgeojson", &[&text]))
        .or_else(|| call("st_srid", &[&bytes]).map(|_| bytes.clone()))
}

fn run(input: &[u8]) {
    let shapes: Vec<Datum> = chunks(input).take(2).filter_map(read).collect();
    let (Some(first), Some(last)) = (shapes.first(), shapes.last()) else { return };
    let is_spatial = |name: &str| name.starts_with("st_") || name.starts_with("mbr");
    for &function in Function::ALL.iter().filter(|function| is_spatial(function.name())) {
        for arguments in [&[first][..], &[first, last]].into_iter().filter(|it| function.takes(it.len())) {
            evaluate(function, arguments);
        }
    }
    let binary = call("st_asbinary", &[first]).expect("an accepted geometry is valid");
    let again = call("st_geomfromwkb", &[&binary]).expect("its binary form is valid");
    assert_eq!(call("st_asbinary", &[&again]), Some(binary));
}

fn seeds() -> Vec<Vec<u8>> {
    let texts = [
        "POINT(1 2)",
        "LINESTRING(0 0, 1e1 -2.5)",
        "POLYGON((0 0,9 0,9 9,0 0),(5 1,8 1,8 4,5 1))",
        "MULTIPOINT((1 1), (2 2))",
        "MULTILINESTRING((0 0,1 1),(2 2,3 0))",
        "MULTIPOLYGON(((0 0,4 0,4 4,0 0)))",
        "GEOMETRYCOLLECTION(POINT(1 1),GEOMCOLLECTION())",
    ];
    let feature = br#"{"type": "FeatureCollection", "features": [{"type": "Feature", "geometry": null}]}"#;
    let mut seeds = vec![feature.to_vec()];
    for text in texts {
        let shape = read(text.as_bytes()).expect("the seeds are valid");
        let forms = ["st_astext", "st_asbinary", "st_asgeojson"].map(|name| call(name, &[&shape]).unwrap());
        for form in forms.iter().chain([&shape]) {
            let bytes = form.as_bytes().map_or_else(|| form.text().into_bytes(), <[u8]>::to_vec);
            seeds.push([&bytes[..], SEPARATOR, &bytes].concat());
            seeds.push([&bytes[..], SEPARATOR, texts[2].as_bytes()].concat());
        }
    }
    seeds
}
