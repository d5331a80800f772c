//! Header compression (RFC 7541). Requests can use all of it. Responses have few fields, which are sent as literals.

use std::collections::VecDeque;

use twofold_proto::wire::Writer;

use super::{Violation, huffman};

/// The default size of the dynamic table, which the server does not change.
const TABLE_BYTES_MAX: usize = 4096;
/// What a field counts beside its name and value, in a table and in a header list.
pub(super) const FIELD_OVERHEAD: usize = 32;
/// Sets the size of the client's dynamic table to 0. After that, the client's setting of the size needs no response.
pub(super) const NO_TABLE: u8 = 0x20;

/// Appendix A of RFC 7541.
const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

const TRUNCATED: Violation = Violation::compression("truncated header block");

/// The state that the header blocks of a connection share.
#[derive(Debug)]
pub(super) struct Decoder {
    /// The newest field comes first. Each is its name and value in one string, and the length of the name.
    table: VecDeque<(Box<[u8]>, usize)>,
    table_bytes: usize,
    capacity: usize,
}

impl Decoder {
    pub fn new() -> Decoder {
        Decoder { table: VecDeque::new(), table_bytes: 0, capacity: TABLE_BYTES_MAX }
    }

    /// Visits the name and value of each field of a header block.
    pub fn decode(&mut self, mut block: &[u8], mut visit: impl FnMut(&[u8], &[u8])) -> Result<(), Violation> {
        let mut literal = Vec::with_capacity(256);
        while let Some(&first) = block.first() {
            match first {
                0x80.. => {
                    let (name, value) = self.field(integer(&mut block, 7)?)?;
                    visit(name, value);
                }
                0x20..0x40 => {
                    self.capacity = integer(&mut block, 5)?;
                    if self.capacity > TABLE_BYTES_MAX {
                        return Err(Violation::compression("the header table is too large"));
                    }
                    self.evict();
                }
                _ => {
                    let is_indexed = first >= 0x40;
                    literal.clear();
                    match integer(&mut block, if is_indexed { 6 } else { 4 })? {
                        0 => string(&mut block, &mut literal)?,
                        index => literal.extend_from_slice(self.field(index)?.0),
                    }
                    let name_bytes = literal.len();
                    string(&mut block, &mut literal)?;
                    visit(&literal[..name_bytes], &literal[name_bytes..]);
                    if is_indexed {
                        self.table_bytes += literal.len() + FIELD_OVERHEAD;
                        self.table.push_front((literal[..].into(), name_bytes));
                        self.evict();
                    }
                }
            }
        }
        Ok(())
    }

    fn field(&self, index: usize) -> Result<(&[u8], &[u8]), Violation> {
        let found = match index.checked_sub(STATIC_TABLE.len() + 1) {
            Some(age) => self.table.get(age).map(|(field, name_bytes)| field.split_at(*name_bytes)),
            None => STATIC_TABLE
                .get(index.wrapping_sub(1))
                .map(|(name, value)| (name.as_bytes(), value.as_bytes())),
        };
        found.ok_or(Violation::compression("unknown header index"))
    }

    fn evict(&mut self) {
        while self.table_bytes > self.capacity
            && let Some((field, _)) = self.table.pop_back()
        {
            self.table_bytes -= field.len() + FIELD_OVERHEAD;
        }
    }
}

/// Reads an integer that starts in so many low bits of a byte.
fn integer(block: &mut &[u8], prefix_bits: u32) -> Result<usize, Violation> {
    let mask = (1 << prefix_bits) - 1;
    let mut number = usize::from(*block.split_off_first().ok_or(TRUNCATED)?) & mask;
    if number < mask {
        return Ok(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first().ok_or(TRUNCATED)?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Violation::compression("an integer is too large"))
}

fn string(block: &mut &[u8], out: &mut Vec<u8>) -> Result<(), Violation> {
    let is_huffman = block.first().is_some_and(|&first| first >= 0x80);
    let length = integer(block, 7)?;
    let bytes = block.split_off(..length).ok_or(TRUNCATED)?;
    if is_huffman {
        return huffman::decode(bytes, out);
    }
    out.extend_from_slice(bytes);
    Ok(())
}

/// Appends a field to a header block. Its name must be in lower case.
pub fn put_field(name: &[u8], value: &[u8], block: &mut Vec<u8>) {
    block.push(0);
    for text in [name, value] {
        block.push(text.len().min(0x7f) as u8);
        if let Some(rest) = text.len().checked_sub(0x7f) {
            block.put_varint(rest as u32);
        }
        block.extend_from_slice(text);
    }
}
