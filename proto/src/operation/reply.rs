//! The results of a committing request, as replicas keep them with its outcome.
//!
//! A client that loses its TC recovers the reply together with the outcome. A reply holds one entry per operation, in
//! order: the result ([`crate::operation::result`]), or one marker byte if the result was too large to keep. An empty reply
//! means that no result was kept.

use crate::{
    limits::REQUEST_OPERATIONS_MAX,
    operation::result::ResultRef,
    wire::{Malformed, Reader},
};

/// Bytes of a result that only reports whether the row existed and changed. Such a result is never omitted.
pub const PLAIN_RESULT_BYTES: usize = 2;
/// Bytes that the longer results of one reply may take together.
pub const LONG_RESULTS_BYTES_MAX: usize = 16 << 10;
/// Bytes of the largest reply.
pub const REPLY_BYTES_MAX: usize = LONG_RESULTS_BYTES_MAX + REQUEST_OPERATIONS_MAX * PLAIN_RESULT_BYTES;
/// Replaces an omitted result. No result code has this value.
const OMITTED: u8 = u8::MAX;

const _: () = assert!(REPLY_BYTES_MAX <= u16::MAX as usize, "workers store the length in 16 bits");

/// Appends the reply that consists of these results.
#[inline]
pub fn encode<'a>(results: impl IntoIterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
    let mut budget = LONG_RESULTS_BYTES_MAX;
    for result in results {
        if result.len() == PLAIN_RESULT_BYTES {
            out.extend_from_slice(result);
        } else if (PLAIN_RESULT_BYTES..=budget).contains(&result.len()) {
            budget -= result.len();
            out.extend_from_slice(result);
        } else {
            out.push(OMITTED);
        }
    }
}

/// Splits a reply into the results of its operations. A result that was not kept is `None`.
pub fn decode(reply: &[u8], operations: usize) -> Result<Vec<Option<&[u8]>>, Malformed> {
    let mut results = vec![None; operations];
    if reply.is_empty() {
        return Ok(results);
    }
    let mut reader = Reader::new(reply, "reply");
    for result in &mut results {
        let rest = reader.rest();
        if rest.first() == Some(&OMITTED) {
            reader.u8()?;
        } else {
            ResultRef::parse(&mut reader)?;
            *result = Some(&rest[..rest.len() - reader.rest().len()]);
        }
    }
    reader.finish()?;
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::result::{ResultCode, ResultHead, ReturnedRow};

    fn result_of(bytes: usize) -> Vec<u8> {
        let mut result = Vec::new();
        ResultHead { after: true, ..ResultHead::new(ResultCode::Ok) }.encode(&mut result);
        ReturnedRow::encode_whole(1, &vec![OMITTED; bytes - 8], &mut result);
        result
    }

    #[test]
    fn only_results_over_the_budget_are_omitted() {
        let (most, over, rest) = (result_of(LONG_RESULTS_BYTES_MAX - 20), result_of(21), result_of(20));
        let mut reply = Vec::new();
        encode([&most[..], &over, &rest, &rest, &[0, 3]], &mut reply);
        let expected = [Some(&most[..]), None, Some(&rest[..]), None, Some(&[0, 3][..])];
        assert_eq!(decode(&reply, 5).unwrap(), expected);
        assert!(decode(&reply, 4).is_err() && decode(&reply, 6).is_err());
        assert_eq!(decode(&[], 2).unwrap(), [None, None]);
    }
}
