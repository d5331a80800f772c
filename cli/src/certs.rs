//! `twofold certs`: a cluster's own authority, and the certificates that it gives to nodes, programs and people.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirBuilder, OpenOptions},
    io::{ErrorKind, Write},
    net::IpAddr,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    RevokedCertParams,
};
use time::{Duration, OffsetDateTime};
use twofold_grpc::show::aligned;
use twofold_mgmnode::{config, status};
use twofold_proto::{
    access::{Right, Scope},
    config::{ClusterConfig, NodeKind},
};
use twofold_runtime::{
    restricted,
    tls::{AUTHORITY, CERTIFICATE, KEY, REVOKED},
};
use x509_parser::{extensions::GeneralName, parse_x509_crl, pem::parse_x509_pem};

use crate::client::Failure;

/// The authority's own directory, among those of the nodes.
const AUTHORITY_DIR: &str = "ca";
/// Who has this one is no node: `twofold` itself, and other programs.
pub const CLIENT: &str = "client";
/// By which every node can be reached from its own machine.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const AUTHORITY_DAYS: i64 = 10 * 365;
/// A certificate that ends within so many days is renewed.
const RENEW_DAYS: i64 = 30;

/// Manages certificates.
#[derive(Args, Debug)]
pub struct Certs {
    /// Certificate directory. It holds one subdirectory per node (copy it to the node and pass it to --tls)
    /// and `ca`, which must be kept secret.
    #[arg(long, global = true, default_value = "certs", value_name = "DIR")]
    dir: PathBuf,
    /// Validity of new certificates, in days.
    #[arg(long, global = true, default_value_t = 730, value_parser = clap::value_parser!(i64).range(1..=AUTHORITY_DAYS))]
    days: i64,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Creates missing certificates: the CA, one per node in the config, and `client` for `twofold` itself.
    ///
    /// Certificates that expire within 30 days or do not match the node's host are renewed. Nodes reload
    /// replaced certificates within seconds.
    Init {
        /// Config file.
        #[arg(default_value = "twofold.toml")]
        file: PathBuf,
    },
    /// Creates an additional certificate for a program, a person, or a node with host names not in the
    /// config.
    ///
    /// The certificate grants full access, unless --read or --write restricts it. Without these options, an
    /// existing restricted certificate is renewed with the same databases. The previous certificate is kept
    /// beside the new one, for `revoke`.
    Add {
        /// Name of the certificate's owner.
        name: String,
        /// For a server, the host names and addresses that clients connect to.
        hosts: Vec<String>,
        /// Restricts the certificate to native clients, and lets it read this database. Can be repeated.
        #[arg(long, value_name = "DATABASE", conflicts_with = "hosts")]
        read: Vec<String>,
        /// Like --read, and also lets it write and lock the database's rows.
        #[arg(long, value_name = "DATABASE", conflicts_with = "hosts")]
        write: Vec<String>,
    },
    /// Revokes a certificate, by adding it to the crl.pem of every subdirectory.
    ///
    /// Copy that file to each node's certificate directory. Nodes reload it within seconds, and then close
    /// and refuse connections with the certificate. `init` or `add` issues a replacement.
    Revoke {
        /// Name of the certificate's owner, or the path of a certificate file.
        name: String,
    },
    /// Lists certificates with their expiry dates, hosts and access.
    Show,
}

/// Carries out a command.
///
/// # Errors
/// If it cannot be done, in words for people.
pub fn run(Certs { dir, days, command }: &Certs) -> Result<(), Failure> {
    match command {
        Command::Init { file } => {
            let name = file.display().to_string();
            let text = fs::read_to_string(file).map_err(|error| Failure(format!("{name}: {error}")))?;
            let config = config::read(&name, &text).map_err(|error| Failure(error.to_string()))?;
            let made = init(dir, &config, *days)?;
            match made.is_empty() {
                true => println!("all certificates in {} are up to date", dir.display()),
                false => println!("{} has new certificates: {}", dir.display(), made.join(", ")),
            }
        }
        Command::Add { name, hosts, read, write } => {
            let is_name = |name: &str| !name.is_empty() && !name.contains(['/', '\0']) && name != "..";
            if !is_name(name) || name == AUTHORITY_DIR {
                return Err(Failure(format!("invalid certificate name '{name}'")));
            }
            let reads = read.iter().map(|database| (Right::Read, &**database));
            let rights: Vec<_> =
                reads.chain(write.iter().map(|database| (Right::Write, &**database))).collect();
            let scope = (!rights.is_empty()).then(|| Scope::new(rights)).transpose().map_err(Failure)?;
            let own = dir.join(name);
            let previous = self::read(&own.join(CERTIFICATE)).ok();
            let scope = Authority::open(dir)?.certify(dir, name, hosts, scope, *days)?;
            println!(
                "created {}{}",
                own.display(),
                scope.as_ref().map(|scope| format!(" ({scope})")).unwrap_or_default()
            );
            if let Some(previous) = previous
                && !revoked(dir)?.contains_key(&previous.serial)
            {
                let (access, kept) = (access(previous.scope.as_ref()), previous.kept_in(&own));
                println!(
                    "to revoke the previous certificate ({access}), run `twofold certs revoke {}`",
                    kept.display()
                );
            }
        }
        Command::Revoke { name } => {
            let own = dir.join(name).join(CERTIFICATE);
            Authority::open(dir)?
                .revoke(dir, if Path::new(name).is_file() { Path::new(name) } else { &own })?;
            let list = dir.join(AUTHORITY_DIR).join(REVOKED);
            println!("revoked {name}; copy {} to the certificate directory of every node", list.display());
        }
        Command::Show => print!("{}", table(dir)?),
    }
    Ok(())
}

/// Makes what is missing for a cluster, and says what that was.
///
/// # Errors
/// If files cannot be read or written.
pub fn init(dir: &Path, config: &ClusterConfig, days: i64) -> Result<Vec<String>, Failure> {
    let authority = match dir.join(AUTHORITY_DIR).join(KEY).exists() {
        true => Authority::open(dir)?,
        false => Authority::make(dir, &config.name)?,
    };
    let (mut made, revoked) = (Vec::new(), revoked(dir)?);
    let nodes = status::nodes(config).map(|(id, kind, name)| {
        let host = match kind {
            NodeKind::Management => {
                config.management_nodes.iter().find(|node| node.id == id).map(|node| &node.address.host)
            }
            NodeKind::Data => config.data_node(id).map(|node| &node.address.host),
            NodeKind::Api => config.api_nodes.iter().find(|node| node.id == id).map(|node| &node.host),
        };
        (name, host.cloned())
    });
    for (name, host) in nodes.chain([(CLIENT.into(), None)]) {
        let hosts: Vec<String> = host.into_iter().collect();
        let soon = OffsetDateTime::now_utc() + Duration::days(RENEW_DAYS);
        let is_good = |known: &Known| {
            known.until > soon
                && !revoked.contains_key(&known.serial)
                && hosts.iter().all(|host| known.hosts.contains(host))
        };
        if !read(&dir.join(&name).join(CERTIFICATE)).is_ok_and(|known| is_good(&known)) {
            authority.certify(dir, &name, &hosts, None, days)?;
            made.push(name);
        }
    }
    Ok(made)
}

/// What a certificate says.
struct Known {
    hosts: BTreeSet<String>,
    until: OffsetDateTime,
    serial: Vec<u8>,
    /// Set if it is restricted.
    scope: Option<Scope>,
}

impl Known {
    /// The file that keeps it once another has replaced it in this directory.
    fn kept_in(&self, own: &Path) -> PathBuf {
        let serial: String = self.serial.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        own.join(format!("previous-{serial}.pem"))
    }
}

fn access(scope: Option<&Scope>) -> String {
    scope.map_or("full".into(), Scope::to_string)
}

fn read(path: &Path) -> Result<Known, Failure> {
    let wrong = |error: &dyn std::fmt::Display| Failure(format!("{}: {error}", path.display()));
    let bytes = fs::read(path).map_err(|error| wrong(&error))?;
    let (_, pem) = parse_x509_pem(&bytes).map_err(|error| wrong(&error))?;
    let certificate = pem.parse_x509().map_err(|error| wrong(&error))?;
    let names = certificate.subject_alternative_name().ok().flatten();
    let host = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some(name.to_string()),
        GeneralName::IPAddress(bytes) => match **bytes {
            [a, b, c, d] => Some(IpAddr::from([a, b, c, d]).to_string()),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
        },
        _ => None,
    };
    let hosts = names.map(|names| names.value.general_names.iter().filter_map(host).collect());
    let (until, serial) = (certificate.validity().not_after.to_datetime(), certificate.raw_serial().to_vec());
    let scope = restricted::grant(&pem.contents).map_err(|error| wrong(&error))?.map(|grant| grant.scope);
    Ok(Known { hosts: hosts.unwrap_or_default(), until, serial, scope })
}

/// The serial numbers that the authority has revoked, and when.
fn revoked(dir: &Path) -> Result<BTreeMap<Vec<u8>, OffsetDateTime>, Failure> {
    let path = dir.join(AUTHORITY_DIR).join(REVOKED);
    let wrong = |error: &dyn std::fmt::Display| Failure(format!("{}: {error}", path.display()));
    if !path.exists() {
        return Ok(BTreeMap::new());
    }
    let bytes = fs::read(&path).map_err(|error| wrong(&error))?;
    let (_, pem) = parse_x509_pem(&bytes).map_err(|error| wrong(&error))?;
    let (_, list) = parse_x509_crl(&pem.contents).map_err(|error| wrong(&error))?;
    let entries = list.iter_revoked_certificates();
    Ok(entries.map(|entry| (entry.raw_serial().to_vec(), entry.revocation_date.to_datetime())).collect())
}

/// Until when the certificate is good in a directory that was given by `--tls`, if there is one.
pub fn expiry(own: &Path) -> Option<OffsetDateTime> {
    read(&own.join(CERTIFICATE)).ok().map(|known| known.until)
}

fn table(dir: &Path) -> Result<String, Failure> {
    let failed = |error| {
        Failure(format!("{}: {error}; run `twofold certs init` to create certificates", dir.display()))
    };
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        names.push(entry.map_err(failed)?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    let revoked = revoked(dir)?;
    let mut rows = vec![["NAME", "VALID UNTIL", "HOSTS", "ACCESS"].map(String::from)];
    for name in names {
        let file = if name == AUTHORITY_DIR { AUTHORITY } else { CERTIFICATE };
        let path = dir.join(&name).join(file);
        if path.exists() {
            let Known { hosts, until, serial, scope } = read(&path)?;
            let note = match until < OffsetDateTime::now_utc() {
                _ if revoked.contains_key(&serial) => " (revoked)",
                true => " (expired)",
                false => "",
            };
            let hosts: Vec<String> = hosts.into_iter().collect();
            rows.push([name, format!("{}{note}", until.date()), hosts.join(", "), access(scope.as_ref())]);
        }
    }
    Ok(aligned(&rows))
}

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// In PEM format.
    certificate: String,
}

fn wrong(error: rcgen::Error) -> Failure {
    Failure(format!("cannot create a certificate: {error}"))
}

fn parameters(name: &str, days: i64) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    // Clocks differ.
    parameters.not_before = OffsetDateTime::now_utc() - Duration::days(1);
    parameters.not_after = OffsetDateTime::now_utc() + Duration::days(days);
    parameters
}

impl Authority {
    fn make(dir: &Path, cluster: &str) -> Result<Authority, Failure> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(wrong)?;
        let mut parameters = parameters(&format!("authority of Twofold cluster {cluster}"), AUTHORITY_DAYS);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = parameters.self_signed(&key).map_err(wrong)?.pem();
        let own = dir.join(AUTHORITY_DIR);
        write(&own, &[(AUTHORITY, &certificate), (KEY, &key.serialize_pem())])?;
        Ok(Authority { issuer: Issuer::new(parameters, key), certificate })
    }

    fn open(dir: &Path) -> Result<Authority, Failure> {
        let read = |name: &str| {
            let path = dir.join(AUTHORITY_DIR).join(name);
            fs::read_to_string(&path).map_err(|error| {
                Failure(format!("{}: {error}; run `twofold certs init` to create a CA", path.display()))
            })
        };
        let (certificate, key) = (read(AUTHORITY)?, read(KEY)?);
        let key = KeyPair::from_pem(&key).map_err(wrong)?;
        let issuer = Issuer::from_ca_cert_pem(&certificate, key).map_err(wrong)?;
        Ok(Authority { issuer, certificate })
    }

    /// Gives a certificate for these hosts, and the machine that it is used on.
    ///
    /// Without a `scope`, it keeps that of the certificate that it replaces. Returns the scope that it has.
    fn certify(
        &self,
        dir: &Path,
        name: &str,
        hosts: &[String],
        mut scope: Option<Scope>,
        days: i64,
    ) -> Result<Option<Scope>, Failure> {
        let path = dir.join(name).join(CERTIFICATE);
        let unclear = |Failure(text)| {
            Failure(format!("{text}; remove that file to issue a certificate with full access"))
        };
        // A node always has full access, so its damaged certificate can be replaced.
        if scope.is_none() && path.exists() {
            scope = match read(&path) {
                Err(_) if !hosts.is_empty() => None,
                known => known.map_err(unclear)?.scope,
            };
        }
        if scope.is_some() && !hosts.is_empty() {
            return Err(unclear(Failure(format!("{} is restricted, and cannot have hosts", path.display()))));
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(wrong)?;
        let names: BTreeSet<String> = hosts.iter().cloned().chain(LOCAL.map(String::from)).collect();
        let named = CertificateParams::new(names.into_iter().collect::<Vec<_>>()).map_err(wrong)?;
        let mut parameters = parameters(name, days);
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if let Some(scope) = &scope {
            parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::Other(restricted::OID.into())];
            parameters.custom_extensions =
                vec![CustomExtension::from_oid_content(&restricted::OID, restricted::extension(scope))];
        } else {
            parameters.subject_alt_names = named.subject_alt_names;
            parameters.extended_key_usages =
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        }
        let certificate = parameters.signed_by(&key, &self.issuer).map_err(wrong)?.pem();
        let files =
            [(AUTHORITY, &self.certificate), (KEY, &key.serialize_pem()), (CERTIFICATE, &certificate)];
        if let Ok(previous) = read(&path) {
            let kept = previous.kept_in(&dir.join(name));
            fs::write(&kept, fs::read(&path)?)
                .map_err(|error| Failure(format!("{}: {error}", kept.display())))?;
        }
        write(&dir.join(name), &files)?;
        match fs::read_to_string(dir.join(AUTHORITY_DIR).join(REVOKED)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(scope),
            list => write(&dir.join(name), &[(REVOKED, &list?)]).map(|()| scope),
        }
    }

    /// Adds the certificate in a file to the revocation list, and writes that to every directory that has this authority.
    fn revoke(&self, dir: &Path, file: &Path) -> Result<(), Failure> {
        let (serial, now) = (read(file)?.serial, OffsetDateTime::now_utc());
        if !self.has_issued(&fs::read(file)?) {
            return Err(Failure(format!(
                "{} was not issued by the authority in {}",
                file.display(),
                dir.display()
            )));
        }
        let mut all = revoked(dir)?;
        all.entry(serial).or_insert(now);
        let entry = |(serial, revocation_time): (Vec<u8>, _)| RevokedCertParams {
            serial_number: serial.into(),
            revocation_time,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::days(AUTHORITY_DAYS),
            crl_number: (all.len() as u64).into(),
            issuing_distribution_point: None,
            revoked_certs: all.into_iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(wrong)?;
        for entry in fs::read_dir(dir)? {
            let own = entry?.path();
            if own.join(AUTHORITY).exists() {
                write(&own, &[(REVOKED, &list)])?;
            }
        }
        Ok(())
    }

    fn has_issued(&self, certificate: &[u8]) -> bool {
        let (Ok((_, own)), Ok((_, other))) =
            (parse_x509_pem(self.certificate.as_bytes()), parse_x509_pem(certificate))
        else {
            return false;
        };
        let (Ok(own), Ok(other)) = (own.parse_x509(), other.parse_x509()) else { return false };
        !other.is_ca() && other.verify_signature(Some(own.public_key())).is_ok()
    }
}

/// Writes files that nobody else may read.
fn write(dir: &Path, files: &[(&str, &String)]) -> Result<(), Failure> {
    let failed = |path: &Path, error| Failure(format!("{}: {error}", path.display()));
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|error| failed(dir, error))?;
    for (name, text) in files {
        let (path, new) = (dir.join(name), dir.join(format!("{name}.new")));
        // What a command that was ended has left may have other rights.
        let _ = fs::remove_file(&new);
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&new)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .and_then(|()| fs::rename(&new, &path))
            .map_err(|error| failed(&path, error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use twofold_runtime::Credentials;

    use super::*;

    #[test]
    fn renewal_never_widens_a_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, config) = (
            dir.path(),
            config::read("", "[[data]]\nid = 11\nhost = \"a\"\n[[data]]\nid = 12\nhost = \"b\"\n").unwrap(),
        );
        let add = |hosts: &[&str], read: &[&str], write: &[&str]| {
            let [hosts, read, write] =
                [hosts, read, write].map(|list| list.iter().map(|it| it.to_string()).collect());
            let command = Command::Add { name: CLIENT.into(), hosts, read, write };
            run(&Certs { dir: dir.into(), days: 10, command }).map_err(|Failure(text)| text)
        };
        let scope = || Credentials::load(Some(&dir.join(CLIENT))).unwrap().grant().unwrap().scope.to_string();
        assert!(init(dir, &config, 100).is_ok());
        add(&[], &["b", "a"], &["b"]).unwrap();
        add(&[], &[], &[]).unwrap();
        assert!(add(&["db1"], &[], &[]).unwrap_err().contains("is restricted"));
        for invalid in ["", "*", "a.t", "a, write c", "MySQL", "redis"] {
            assert!(add(&[], &[invalid], &[]).is_err(), "{invalid}");
        }
        assert!(init(dir, &config, 100).is_ok_and(|made| made == [CLIENT]));
        assert_eq!(scope(), "read a, write b");
        fs::write(dir.join(CLIENT).join(CERTIFICATE), "damaged").unwrap();
        assert!(add(&[], &[], &[]).is_err() && init(dir, &config, 100).is_err());
        let long = "é".repeat(64);
        add(&[], &[&long], &[]).unwrap();
        assert_eq!(scope(), format!("read {long}"));
    }

    #[test]
    fn what_is_missing_or_ends_soon_is_made() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let config = |host: &str| {
            config::read(
                "",
                &format!("[[data]]\nid = 11\nhost = \"{host}\"\n[[data]]\nid = 12\nhost = \"db2\"\n"),
            )
            .unwrap()
        };
        let made = |config, days| init(dir, &config, days).map_err(|Failure(text)| text).unwrap();
        assert_eq!(made(config("db1"), 10), ["mgm1", "data1", "data2", "api1", "client"]);
        let of = |name: &str| Credentials::load(Some(&dir.join(name)));
        assert!(of("data1").is_ok_and(|credentials| credentials.are_given()));
        assert_eq!(made(config("db1"), 100).len(), 5, "they would have ended soon");
        assert_eq!(made(config("db1"), 100), [] as [&str; 0]);
        assert_eq!(made(config("10.0.0.7"), 100), ["data1"]);
        let table = table(dir).map_err(|Failure(text)| text).unwrap();
        assert!(table.contains("10.0.0.7, 127.0.0.1, ::1, localhost"), "{table}");
        assert!(of("nobody").unwrap_err().contains("nobody/ca.pem"));
    }
}
