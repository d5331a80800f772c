//! Certificates for tests.

use std::{fs, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use tempfile::TempDir;
use twofold_proto::access::Scope;
use twofold_runtime::{Credentials, restricted, tls};

/// An authority, and the directories of those to whom it has given certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    directories: Vec<TempDir>,
    /// Restricts the certificates that it issues from now on.
    pub scope: Option<Scope>,
}

impl Authority {
    pub fn new() -> Authority {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = parameters.self_signed(&key).unwrap().pem();
        Authority { issuer: Issuer::new(parameters, key), certificate, directories: Vec::new(), scope: None }
    }

    /// Those of a node at this host, good until that year.
    pub fn credentials(&mut self, host: &str, until: i32) -> Credentials {
        let directory = TempDir::new().unwrap();
        self.write(directory.path(), host, until);
        let credentials = Credentials::load(Some(directory.path())).unwrap();
        self.directories.push(directory);
        credentials
    }

    /// Puts others in the place of the first ones.
    pub fn renew_first(&self, host: &str, until: i32) {
        self.write(self.directories[0].path(), host, until);
    }

    fn write(&self, directory: &Path, host: &str, until: i32) {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::new([host.to_owned()]).unwrap();
        parameters.not_before = date_time_ymd(2010, 1, 1);
        parameters.not_after = date_time_ymd(until, 1, 1);
        if let Some(scope) = &self.scope {
            parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::Other(restricted::OID.into())];
            parameters.custom_extensions =
                vec![CustomExtension::from_oid_content(&restricted::OID, restricted::extension(scope))];
        }
        let certificate = parameters.signed_by(&key, &self.issuer).unwrap().pem();
        let files = [
            (tls::AUTHORITY, self.certificate.clone()),
            (tls::KEY, key.serialize_pem()),
            (tls::CERTIFICATE, certificate),
        ];
        for (name, text) in files {
            fs::write(directory.join(name), text).unwrap();
        }
    }
}
