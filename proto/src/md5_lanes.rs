//! MD5 (RFC 1321) of several short inputs at once.
//!
//! One digest is a chain of 64 dependent steps, which leaves most of a core idle. These loops run the chains of independent inputs
//! side by side, in a form that the compiler turns into vector instructions.

/// The number of inputs that are hashed together.
pub(crate) const LANES: usize = 16;
/// The longest input that fits one block together with its padding and length.
pub(crate) const BYTES_MAX: usize = 55;

/// One 32-bit word of each input.
type Words = [u32; LANES];

const INITIAL: [u32; 4] = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];

/// The integer part of 2^32 × |sin(i)|, for i from 1.
#[rustfmt::skip]
const SINES: [u32; 64] = [
    0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
    0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
    0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
    0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
    0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
];

/// The 16 steps from `first` on. Step i takes word `(start + stride × i) mod 16` of the block.
#[inline(always)]
fn round(
    [mut a, mut b, mut c, mut d]: [u32; 4],
    block: &[u32; 16],
    (first, start, stride): (usize, usize, usize),
    shifts: [u32; 4],
    mix: impl Fn(u32, u32, u32) -> u32,
) -> [u32; 4] {
    // The lanes are vectorized only if their loop contains no other loop.
    macro_rules! steps {
        ($($step:literal)*) => {$(
            let sum = a.wrapping_add(block[(start + stride * $step) % 16]).wrapping_add(SINES[first + $step]);
            (a, b, c, d) = (d, sum.wrapping_add(mix(b, c, d)).rotate_left(shifts[$step % 4]).wrapping_add(b), b, c);
        )*};
    }
    steps!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
    [a, b, c, d]
}

/// Hashes one padded block per lane. Inlining this function would keep the compiler from vectorizing its loop.
#[inline(never)]
fn compress(blocks: &[Words; 16], states: &mut [Words; 4]) {
    for lane in 0..LANES {
        let block = std::array::from_fn(|word| blocks[word][lane]);
        let state = round(INITIAL, &block, (0, 0, 1), [7, 12, 17, 22], |b, c, d| d ^ (b & (c ^ d)));
        let state = round(state, &block, (16, 1, 5), [5, 9, 14, 20], |b, c, d| c ^ (d & (b ^ c)));
        let state = round(state, &block, (32, 5, 3), [4, 11, 16, 23], |b, c, d| b ^ c ^ d);
        let state = round(state, &block, (48, 0, 7), [6, 10, 15, 21], |b, c, d| c ^ (b | !d));
        for (word, target) in states.iter_mut().enumerate() {
            target[lane] = state[word].wrapping_add(INITIAL[word]);
        }
    }
}

/// The digests of inputs of at most [`BYTES_MAX`] bytes.
pub(crate) fn digests(inputs: [&[u8]; LANES]) -> [[u8; 16]; LANES] {
    let mut block = [[0; LANES]; 16];
    for (lane, input) in inputs.into_iter().enumerate() {
        assert!(input.len() <= BYTES_MAX, "an input of {} bytes", input.len());
        let (words, rest) = input.as_chunks::<4>();
        for (target, word) in block.iter_mut().zip(words) {
            target[lane] = u32::from_le_bytes(*word);
        }
        block[words.len()][lane] = rest.iter().rev().fold(0x80, |word, byte| word << 8 | u32::from(*byte));
        block[14][lane] = input.len() as u32 * 8;
    }
    let mut states = [[0; LANES]; 4];
    compress(&block, &mut states);
    std::array::from_fn(|lane| {
        let mut digest = [0; 16];
        for (bytes, words) in digest.as_chunks_mut::<4>().0.iter_mut().zip(&states) {
            *bytes = words[lane].to_le_bytes();
        }
        digest
    })
}
