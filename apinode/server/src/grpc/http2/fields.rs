//! The header fields of a request.

use smallvec::SmallVec;
use tonic::codegen::http::{HeaderName, HeaderValue, Method, Request, Uri, Version};

use super::{HEADER_BYTES_MAX, hpack::FIELD_OVERHEAD};

/// Decoded fields, which have not been validated.
#[derive(Debug)]
pub struct Fields {
    bytes: Vec<u8>,
    /// The lengths of each name and value.
    lengths: SmallVec<[(u16, u16); 12]>,
    /// The size by which HTTP/2 limits a header list. Fields beyond the limit are only counted.
    size: usize,
}

impl Fields {
    pub(super) fn new() -> Fields {
        Fields { bytes: Vec::with_capacity(384), lengths: SmallVec::new(), size: 0 }
    }

    pub(super) fn push(&mut self, name: &[u8], value: &[u8]) {
        const _: () = assert!(HEADER_BYTES_MAX <= u16::MAX as usize);
        self.size += name.len() + value.len() + FIELD_OVERHEAD;
        if !self.is_too_large() {
            self.bytes.extend_from_slice(name);
            self.bytes.extend_from_slice(value);
            self.lengths.push((name.len() as u16, value.len() as u16));
        }
    }

    /// Whether the request had more than [`HEADER_BYTES_MAX`], so that fields are missing.
    pub fn is_too_large(&self) -> bool {
        self.size > HEADER_BYTES_MAX
    }

    /// The names and values, in the order of their arrival.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.lengths.iter().scan(&self.bytes[..], |rest, &(name, value)| {
            rest.split_off(..name.into()).zip(rest.split_off(..value.into()))
        })
    }

    /// The request with this body, unless the fields are malformed. The services need only the path of its URI.
    pub fn to_request<B>(&self, body: B) -> Option<Request<B>> {
        let (mut request, mut method, mut path) = (Request::new(body), None, None);
        for (name, value) in self.iter() {
            match name {
                b":method" => _ = method.get_or_insert(value),
                b":path" => _ = path.get_or_insert(value),
                b":scheme" | b":authority" => {}
                _ => {
                    let (name, value) = (HeaderName::from_lowercase(name), HeaderValue::from_bytes(value));
                    request.headers_mut().append(name.ok()?, value.ok()?);
                }
            }
        }
        *request.method_mut() = Method::from_bytes(method?).ok()?;
        *request.uri_mut() = Uri::try_from(path.filter(|path| path.starts_with(b"/"))?).ok()?;
        *request.version_mut() = Version::HTTP_2;
        Some(request)
    }
}
