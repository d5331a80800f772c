//! Decodes the Huffman code of HPACK.

use super::Violation;

/// The bits in the code of each byte, and of [`END`], from appendix B of RFC 7541. The code is canonical, so they determine it.
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28,
    28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6,
    6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7,
    8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7,
    15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24,
    23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23,
    23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26,
    26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20,
    21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27,
    27, 27, 26, 30,
];
/// The symbol whose first bits pad a string.
const END: u16 = 256;

/// The symbols in the order of their codes. Each has its code in the high bits of a `u32`.
static CODES: [(u32, u16); 257] = {
    let (mut codes, mut count, mut code, mut length) = ([(0, 0); 257], 0, 0u32, 1);
    while count < codes.len() {
        let mut symbol = 0;
        while symbol < LENGTHS.len() {
            if LENGTHS[symbol] == length {
                codes[count] = (code, symbol as u16);
                (count, code) = (count + 1, code.wrapping_add(1 << (32 - length)));
            }
            symbol += 1;
        }
        length += 1;
    }
    codes
};

/// By the next eight bits, the symbol and its length. The length is 0 for a longer code.
static SHORT_CODES: [(u8, u8); 256] = {
    let (mut table, mut bits, mut index) = ([(0, 0); 256], 0, 0);
    while bits < table.len() {
        if CODES[index + 1].0 <= (bits as u32) << 24 {
            index += 1;
        }
        let symbol = CODES[index].1 as usize;
        if LENGTHS[symbol] > 8 {
            break;
        }
        table[bits] = (symbol as u8, LENGTHS[symbol]);
        bits += 1;
    }
    table
};

/// Appends the decoded string.
pub(super) fn decode(mut encoded: &[u8], out: &mut Vec<u8>) -> Result<(), Violation> {
    // The unread bits are the highest `count` of `bits`.
    let (mut bits, mut count) = (0u64, 0);
    loop {
        if count < 32 {
            while let (..=56, Some(&byte)) = (count, encoded.first()) {
                (bits, count, encoded) = (bits | u64::from(byte) << (56 - count), count + 8, &encoded[1..]);
            }
        }
        let (symbol, length) = match SHORT_CODES[(bits >> 56) as usize] {
            (symbol, length @ 1..) => (symbol.into(), length),
            _ => {
                let (_, symbol) = CODES[CODES.partition_point(|&(code, _)| code <= (bits >> 32) as u32) - 1];
                (symbol, LENGTHS[usize::from(symbol)])
            }
        };
        if length > count || symbol == END {
            let is_padding = count < 8 && bits.leading_ones() == u32::from(count);
            return if is_padding { Ok(()) } else { Err(Violation::compression("invalid Huffman code")) };
        }
        out.push(symbol as u8);
        (bits, count) = (bits << length, count - length);
    }
}
