//! IP addresses.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::{Call, Function};
use crate::{error::SqlError, value::Datum};

/// Reads up to four decimal bytes between dots. Unlike the standard library, MySQL accepts leading zeros.
fn octets(text: &str) -> Option<Vec<u8>> {
    let digit = |sum: u8, next: char| sum.checked_mul(10)?.checked_add(next.to_digit(10)? as u8);
    let parts: Option<Vec<u8>> =
        text.split('.').take(5).map(|part| part.chars().try_fold(0, digit)).collect();
    parts.filter(|parts| parts.len() <= 4 && !text.is_empty() && !text.ends_with('.'))
}

fn ipv4(text: &str) -> Option<Vec<u8>> {
    octets(text).filter(|parts| parts.len() == 4 && text.split('.').all(|part| matches!(part.len(), 1..=3)))
}

/// In a short address such as `127.1`, the last number is the last byte.
pub(super) fn aton(call: &Call<'_>) -> Result<Datum, SqlError> {
    let parts = octets(&call.text(0)).unwrap_or_default();
    let [front @ .., last] = &parts[..] else { return call.null_for_incorrect("string") };
    let mut address = [0, 0, 0, *last];
    address[..front.len()].copy_from_slice(front);
    Ok(Datum::UInt(u32::from_be_bytes(address).into()))
}

pub(super) fn ntoa(call: &Call<'_>) -> Result<Datum, SqlError> {
    match u32::try_from(call.bits(0)?) {
        Ok(address) => Ok(Datum::Text(Ipv4Addr::from(address).to_string())),
        Err(_) => call.null_for_incorrect("integer"),
    }
}

pub(super) fn aton6(call: &Call<'_>) -> Result<Datum, SqlError> {
    let text = call.text(0);
    match ipv4(&text).or_else(|| Some(text.parse::<Ipv6Addr>().ok()?.octets().to_vec())) {
        Some(bytes) => Ok(Datum::Binary(bytes)),
        None => call.null_for_incorrect("string"),
    }
}

pub(super) fn ntoa6(call: &Call<'_>) -> Result<Datum, SqlError> {
    let bytes = if let Datum::Binary(bytes) = &call.values[0] { &bytes[..] } else { &[] };
    match (<[u8; 4]>::try_from(bytes), <[u8; 16]>::try_from(bytes)) {
        (Ok(address), _) => Ok(Datum::Text(Ipv4Addr::from(address).to_string())),
        (_, Ok(address)) => Ok(Datum::Text(ipv6_text(address.into()))),
        _ => call.null_for_incorrect("string"),
    }
}

/// Unlike RFC 5952, MySQL also shortens a single group of zeros.
fn ipv6_text(address: Ipv6Addr) -> String {
    let groups = address.segments();
    let zeros = |start: usize| groups[start..].iter().take_while(|group| **group == 0).count();
    let start = (0..groups.len()).rev().max_by_key(|start| zeros(*start)).unwrap_or(0);
    let text = |groups: &[u16]| groups.iter().map(|group| format!("{group:x}")).collect::<Vec<_>>().join(":");
    match (address.to_ipv4(), groups[5], groups[6]) {
        (Some(inner), 0xffff, _) => format!("::ffff:{inner}"),
        (Some(inner), _, 1..) => format!("::{inner}"),
        _ if zeros(start) == 0 => text(&groups),
        _ => format!("{}::{}", text(&groups[..start]), text(&groups[start + zeros(start)..])),
    }
}

/// IS_IPV4 and its relatives.
pub(super) fn is_address(call: &Call<'_>) -> Result<Datum, SqlError> {
    let embeds = |marker: [u8; 2]| matches!(&call.values[0], Datum::Binary(bytes) if bytes.len() == 16 && bytes[..10] == [0; 10] && bytes[10..12] == marker);
    Ok(Datum::from(match call.function {
        Function::IsIpv4 => ipv4(&call.text(0)).is_some(),
        Function::IsIpv6 => call.text(0).parse::<Ipv6Addr>().is_ok(),
        Function::IsIpv4Mapped => embeds([0xff; 2]),
        _ => embeds([0; 2]) && !matches!(call.bytes(0)[12..], [0, 0, 0, 0 | 1]),
    }))
}
