//! The compressed protocol, which carries the bytes of packets in frames.
//!
//! A frame's header has its length (3 bytes), its number, and the length of its content (3 bytes; 0 if that is not compressed).

use twofold_expr::error::{SqlError, codes};

use super::packet::PART_MAX;

const HEADER: usize = 7;
/// As in MySQL, fewer bytes are sent as they are.
const COMPRESSED_MIN: usize = 50;
const ZLIB_LEVEL: u8 = 6;

/// The algorithm that a client has chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Algorithm {
    /// `CLIENT_COMPRESS`.
    Zlib,
    /// `CLIENT_ZSTD_COMPRESSION_ALGORITHM`, with the client's level.
    Zstd(u8),
}

impl Algorithm {
    /// `Compression_algorithm` and `Compression_level`.
    pub fn name_and_level(self) -> (&'static str, u8) {
        match self {
            Algorithm::Zlib => ("zlib", ZLIB_LEVEL),
            Algorithm::Zstd(level) => ("zstd", level),
        }
    }

    fn compress(self, bytes: &[u8]) -> Option<Vec<u8>> {
        match self {
            Algorithm::Zlib => Some(miniz_oxide::deflate::compress_to_vec_zlib(bytes, ZLIB_LEVEL)),
            Algorithm::Zstd(level) => zstd::bulk::compress(bytes, level.into()).ok(),
        }
    }

    /// Fills `content`; `None` if the bytes are damaged or give another length.
    fn decompress(self, bytes: &[u8], content: &mut [u8]) -> Option<()> {
        let length = match self {
            Algorithm::Zlib => miniz_oxide::inflate::decompress_slice_iter_to_slice(
                content,
                [bytes].into_iter(),
                true,
                false,
            )
            .ok(),
            Algorithm::Zstd(_) => zstd::bulk::decompress_to_buffer(bytes, content).ok(),
        };
        (length? == content.len()).then_some(())
    }
}

/// Both directions of a compressed connection.
#[derive(Debug)]
pub(super) struct Frames {
    algorithm: Algorithm,
    pub input: Vec<u8>,
    /// The number of the next frame.
    pub sequence: u8,
}

impl Frames {
    pub fn new(algorithm: Algorithm, input: Vec<u8>) -> Frames {
        Frames { algorithm, input, sequence: 0 }
    }

    /// The first frame of the input, if all of it has arrived: its number, its bytes and the length from its header.
    fn first(&self) -> Option<(u8, &[u8], usize)> {
        let (&[a, b, c, sequence, x, y, z], rest) = self.input.split_first_chunk::<HEADER>()?;
        let bytes = rest.get(..u32::from_le_bytes([a, b, c, 0]) as usize)?;
        Some((sequence, bytes, u32::from_le_bytes([x, y, z, 0]) as usize))
    }

    /// The bytes that [`Frames::unpack`] would append.
    pub fn next_length(&self) -> usize {
        self.first().map_or(0, |(_, bytes, length)| if length == 0 { bytes.len() } else { length })
    }

    /// Appends the content of the first frame. Returns `false` if that has not arrived.
    pub fn unpack(&mut self, out: &mut Vec<u8>) -> Result<bool, SqlError> {
        let Some((sequence, bytes, length)) = self.first() else { return Ok(false) };
        let (start, end) = (out.len(), HEADER + bytes.len());
        let unpacked = if length == 0 {
            out.extend_from_slice(bytes);
            Some(())
        } else {
            out.resize(start + length, 0);
            self.algorithm.decompress(bytes, &mut out[start..])
        };
        self.sequence = sequence.wrapping_add(1);
        self.input.drain(..end);
        if self.input.is_empty() {
            self.input = Vec::new();
        }
        let damaged = || SqlError::new(codes::DAMAGED_FRAME, "Couldn't uncompress communication packet");
        unpacked.map(|()| true).ok_or_else(damaged)
    }

    /// The frames for some packets. A packet is divided only if it is too long for a frame, because some drivers join at most two.
    pub fn pack_packets(&mut self, mut packets: &[u8]) -> Vec<u8> {
        let mut frames = Vec::new();
        while !packets.is_empty() {
            let mut end = 0;
            while let Some(&[a, b, c, _]) = packets.get(end..).and_then(<[u8]>::first_chunk) {
                let next = end + 4 + u32::from_le_bytes([a, b, c, 0]) as usize;
                if end > 0 && next > PART_MAX {
                    break;
                }
                end = next;
            }
            // Bytes that are no packet can remain only after a panic.
            let (own, rest) = packets.split_at(if end == 0 { packets.len() } else { end.min(packets.len()) });
            own.chunks(PART_MAX).for_each(|content| frames.append(&mut self.pack(content)));
            packets = rest;
        }
        frames
    }

    fn pack(&mut self, content: &[u8]) -> Vec<u8> {
        let compressed =
            (content.len() >= COMPRESSED_MIN).then(|| self.algorithm.compress(content)).flatten();
        let (bytes, length) = match &compressed {
            Some(bytes) if bytes.len() < content.len() => (&bytes[..], content.len()),
            _ => (content, 0),
        };
        let number = |length: usize| (length as u32).to_le_bytes();
        let frame = [&number(bytes.len())[..3], &[self.sequence], &number(length)[..3], bytes].concat();
        self.sequence = self.sequence.wrapping_add(1);
        frame
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn frames_restore_their_content_unless_its_length_is_wrong(
            content in proptest::collection::vec(0u8..3, 0..2000),
            algorithm in prop_oneof![Just(Algorithm::Zlib), (1u8..23).prop_map(Algorithm::Zstd)],
        ) {
            let mut frame = Frames::new(algorithm, Vec::new()).pack(&content);
            let (mut frames, mut out) = (Frames::new(algorithm, frame.clone()), Vec::new());
            prop_assert_eq!(frames.next_length(), content.len());
            prop_assert_eq!((frames.unpack(&mut out), frames.unpack(&mut out)), (Ok(true), Ok(false)));
            prop_assert_eq!(&out, &content);
            if content.len() > 500 {
                prop_assert!(frame.len() < content.len());
                frame[4] ^= 1;
                prop_assert_eq!(Frames::new(algorithm, frame).unpack(&mut out).unwrap_err().number(), 1157);
            }
        }
    }
}
