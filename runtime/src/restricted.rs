//! Restricted certificates: their format, and their verification. See `docs/internals/restricted-clients.md`.
//!
//! Such a certificate lacks the key usage of TLS clients, so every verifier but the one here rejects it.

use std::sync::Arc;

use rustls::{
    CertificateError, RootCertStore,
    pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime},
    server::danger::ClientCertVerified,
};
use twofold_proto::access::{Grant, Scope};
use webpki::{
    CertRevocationList, EndEntityCert, KeyUsage, OwnedCertRevocationList, RevocationOptionsBuilder,
    UnknownStatusPolicy,
};
use x509_parser::{
    asn1_rs::{FromDer, ToDer},
    parse_x509_certificate,
};

use crate::{revocation::common_name, tls::provider};

/// Identifies both the extended key usage and the extension with the scope. It is a random GUID, in an arc that is open to those.
pub const OID: [u64; 14] =
    [1, 2, 840, 113_556, 1, 8000, 2554, 21_876, 4924, 3502, 20_371, 35_619, 8_030_433, 9_334_287];
/// The same in DER.
const ENCODED_OID: &[u8] = &[
    0x2a, 0x86, 0x48, 0x86, 0xf7, 0x14, 0x01, 0xbe, 0x40, 0x93, 0x7a, 0x81, 0xaa, 0x74, 0xa6, 0x3c, 0x9b,
    0x2e, 0x81, 0x9f, 0x13, 0x82, 0x96, 0x23, 0x83, 0xea, 0x91, 0x61, 0x84, 0xb9, 0xdc, 0x0f,
];

/// The value of the extension: the scope's text as a UTF8String.
///
/// # Panics
/// Never: writing to a vector cannot fail.
pub fn extension(scope: &Scope) -> Vec<u8> {
    scope.to_string().to_der_vec().expect("writing to a vector cannot fail")
}

/// The grant of a certificate, or `None` if it is not a restricted one. This does not verify the certificate.
///
/// # Errors
/// If it has a scope that is invalid, or that other ports would ignore.
pub fn grant(der: &[u8]) -> Result<Option<Grant>, String> {
    let Ok((_, certificate)) = parse_x509_certificate(der) else { return Ok(None) };
    let Some(extension) = certificate.extensions().iter().find(|it| it.oid.as_bytes() == ENCODED_OID) else {
        return Ok(None);
    };
    let usage = certificate.extended_key_usage().ok().flatten();
    if usage.is_none_or(|usage| usage.value.any || usage.value.client_auth || usage.value.server_auth) {
        return Err("a restricted certificate must not be valid for other purposes".into());
    }
    let Ok(([], text)) = <&str>::from_der(extension.value) else {
        return Err("the certificate's scope is not a UTF8String".into());
    };
    let name = common_name(&der.into()).ok_or("a restricted certificate needs a common name")?;
    Ok(Some(Grant { name, scope: Scope::parse(text)? }))
}

/// Verifies restricted certificates.
#[derive(Debug)]
pub(crate) struct Verifier {
    roots: Arc<RootCertStore>,
    revocations: Vec<CertRevocationList<'static>>,
}

impl Verifier {
    pub fn new(
        roots: Arc<RootCertStore>,
        lists: &[CertificateRevocationListDer<'_>],
    ) -> Result<Verifier, webpki::Error> {
        let lists = lists.iter().map(|list| OwnedCertRevocationList::from_der(list).map(Into::into));
        Ok(Verifier { roots, revocations: lists.collect::<Result<_, _>>()? })
    }

    /// Makes the checks of rustls's own verifier, with the private key usage in place of that of clients.
    pub fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let lists: Vec<_> = self.revocations.iter().collect();
        // The builder fails only without lists.
        let revocation = RevocationOptionsBuilder::new(&lists).ok();
        let revocation =
            revocation.map(|options| options.with_status_policy(UnknownStatusPolicy::Allow).build());
        let (algorithms, usage) =
            (provider().signature_verification_algorithms.all, KeyUsage::required(ENCODED_OID));
        let verified = EndEntityCert::try_from(certificate).and_then(|certificate| {
            certificate
                .verify_for_usage(algorithms, &self.roots.roots, intermediates, now, usage, revocation, None)
                .map(drop)
        });
        Err(rustls::Error::InvalidCertificate(match verified {
            Ok(()) => return Ok(ClientCertVerified::assertion()),
            Err(webpki::Error::CertRevoked) => CertificateError::Revoked,
            Err(webpki::Error::CertExpired { .. }) => CertificateError::Expired,
            Err(webpki::Error::CertNotValidYet { .. }) => CertificateError::NotValidYet,
            Err(_) => CertificateError::UnknownIssuer,
        }))
    }
}
