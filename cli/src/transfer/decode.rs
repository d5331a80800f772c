//! Converts a file to UTF-8 while it is read.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

const BUFFER_BYTES: usize = 64 << 10;
/// Stands for input that cannot be decoded. It is not valid in UTF-8, so the field that contains it is reported with its line.
const INVALID: u8 = 0xff;

/// Reads `input` as UTF-8. A byte order mark overrides `encoding`, and is removed.
pub fn decoded<'r>(
    mut input: impl Read + 'r,
    encoding: Option<&'static Encoding>,
) -> io::Result<impl Read + 'r> {
    let mut start = Vec::new();
    input.by_ref().take(4).read_to_end(&mut start)?;
    let refused = |text| Err(io::Error::new(io::ErrorKind::InvalidData, text));
    let detected = match start[..] {
        [b'P', b'K', 3, 4] | [0xd0, 0xcf, 0x11, 0xe0] => {
            return refused("this is a workbook or an archive; save it as CSV");
        }
        [0x1f, 0x8b, ..] => {
            return refused(
                "this file is compressed; pipe it in with `gzip -dc FILE | twofold import TABLE -`",
            );
        }
        [0xff, 0xfe, 0, 0] | [0, 0, ..] | [_, 0, 0, 0] => {
            return refused("UTF-32 is not supported; save the file as UTF-8");
        }
        [_, 0, ..] => UTF_16LE,
        [0, _, ..] => UTF_16BE,
        _ => UTF_8,
    };
    let input = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(start).chain(input));
    Ok(Decoded {
        input,
        decoder: Some(encoding.unwrap_or(detected).new_decoder()),
        output: Cursor::default(),
    })
}

struct Decoded<R> {
    input: R,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    output: Cursor<Vec<u8>>,
}

impl<R: BufRead> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let (input, output) = (self.input.fill_buf()?, self.output.get_mut());
            let is_last = input.is_empty();
            output.resize(BUFFER_BYTES, 0);
            let (result, read, written) = decoder.decode_to_utf8_without_replacement(input, output, is_last);
            output.truncate(written);
            match result {
                DecoderResult::Malformed(..) => output.push(INVALID),
                DecoderResult::InputEmpty if is_last => self.decoder = None,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            }
            self.input.consume(read);
            self.output.set_position(0);
        }
        self.output.read(buffer)
    }
}
