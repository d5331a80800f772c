//! The file of a LOAD DATA. The first three bytes select its character set, its format and the size of its packets.
#![no_main]

use twofold_sql_syntax::{
    delimited::{Format, Line, Reader},
    file_charset::{FileCharset, Flaw},
};

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

/// One of each layout of bytes, and those with the most differences from WHATWG's encodings.
const CHARSETS: [&str; 12] = [
    "utf8mb4", "utf8mb3", "latin1", "tis620", "sjis", "ujis", "eucjpms", "euckr", "gb2312", "gbk", "gb18030",
    "big5",
];

fn seeds() -> Vec<Vec<u8>> {
    let file = b"head\n1\t\\N\t\x83\\\\t\n>>\"a\"\"|\"|\x8f\xf4\xa9|\x81\x30\x81\x30\r\n\\\x83|NULL";
    (0..CHARSETS.len() as u8).map(|at| [&[at, at.wrapping_mul(11), 1][..], file].concat()).collect()
}

fn run(input: &[u8]) {
    let [charset, options, part_bytes, file @ ..] = input else { return };
    let charset = FileCharset::from_name(CHARSETS[usize::from(*charset) % CHARSETS.len()]).unwrap();
    let choose = |bit: u8, set: &[u8], unset: &[u8]| if options & bit != 0 { set } else { unset }.to_vec();
    let format = Format {
        field_end: choose(1, b"|", b"\t"),
        quote: choose(2, b"\"", b"").pop(),
        escape: choose(4, &choose(8, b"\"", b""), b"\\").pop(),
        line_start: choose(16, b">>", b""),
        line_end: choose(32, b"\r\n", b"\n"),
        skipped_lines: (options >> 6).into(),
    };
    let whole = lines(&format, charset, file, usize::MAX);
    assert_eq!(lines(&format, charset, file, usize::from(*part_bytes) + 1), whole);
    for field in whole.iter().flat_map(|line| &line.fields).flatten() {
        if let (_, Some(Flaw::Invalid(at))) = charset.decode(field) {
            assert!(at < field.len());
        }
    }
}

fn lines(format: &Format, charset: FileCharset, file: &[u8], part_bytes: usize) -> Vec<Line> {
    let (mut reader, mut lines) =
        (Reader::new(format.clone(), 3, file.len()).with_charset(charset), Vec::new());
    for part in file.chunks(part_bytes).chain([&[][..]]) {
        reader.push(part);
        while let Some(line) = reader.line().unwrap() {
            lines.push(line);
        }
    }
    lines
}
