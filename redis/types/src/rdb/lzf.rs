//! LZF decompression.

/// Returns `None` unless `input` is valid and expands to exactly `length` bytes.
pub fn decompress(mut input: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(input.len());
    while let Some(&control) = input.split_off_first() {
        let (mut run, low) = (usize::from(control >> 5), usize::from(control & 0x1F));
        if run == 0 {
            output.extend_from_slice(input.split_off(..=low)?);
        } else {
            if run == 7 {
                run += usize::from(*input.split_off_first()?);
            }
            let distance = (low << 8) + usize::from(*input.split_off_first()?) + 1;
            let (start, end) = (output.len().checked_sub(distance)?, output.len() + run + 2);
            // A match may overlap the bytes that it produces.
            while output.len() < end {
                output.extend_from_within(start..output.len().min(start + end - output.len()));
            }
        }
        if output.len() > length {
            return None;
        }
    }
    (output.len() == length).then_some(output)
}
