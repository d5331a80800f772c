//! Access to Amazon S3 and compatible servers.

use std::{env, error::Error, io, time::Duration};

use futures_util::{StreamExt, stream};
use object_store::{
    BackoffConfig, ClientConfigKey, ObjectStore, ObjectStoreExt, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key},
    path::Path,
};
use reqwest::Url;

use super::Entry;

/// Set to `true` to take credentials from the EC2 instance metadata service.
const INSTANCE_CREDENTIALS: &str = "TWOFOLD_S3_INSTANCE_CREDENTIALS";
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(200),
        max_backoff: Duration::from_secs(2),
        base: 3.0,
    },
    max_retries: 8,
    retry_timeout: Duration::from_secs(60),
};

#[derive(Clone)]
pub struct Bucket {
    store: AmazonS3,
    /// Empty, or ends with `/`.
    prefix: String,
}

impl Bucket {
    /// `text` is `BUCKET` or `BUCKET/PREFIX`.
    pub fn open(text: &str) -> Result<Bucket, String> {
        let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
        if !is_name(bucket) {
            return Err(
                "invalid bucket name: use s3://BUCKET/PREFIX, with credentials in AWS_* variables".into()
            );
        }
        let prefix = Path::parse(prefix).map_err(|error| format!("invalid S3 prefix: {error}"))?;
        let prefix = prefix.parts().map(|part| [part.as_ref(), "/"].concat()).collect();
        let builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(RETRY);
        check_credentials(&builder)?;
        check_endpoint(&builder)?;
        // This fails only if a provider is installed already.
        #[expect(
            deprecated,
            reason = "ring is the provider of all TLS here; see docs/internals/decisions/rustls.md"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let store =
            builder.build().map_err(|error| format!("invalid S3 configuration: {}", describe(&error)))?;
        Ok(Bucket { store, prefix })
    }

    pub async fn write(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.store.put(&self.path(name)?, bytes.into()).await.map(drop).map_err(io_error)
    }

    pub async fn read(&self, name: &str, bytes_max: u64) -> io::Result<Vec<u8>> {
        let object = self.store.get(&self.path(name)?).await.map_err(io_error)?;
        if object.meta.size > bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        object.bytes().await.map(Vec::from).map_err(io_error)
    }

    pub async fn list<T>(&self, parent: &str, select: impl Fn(Entry) -> Option<T>) -> io::Result<Vec<T>> {
        let (mut objects, mut selected) = (self.store.list(Some(&self.path(parent)?)), Vec::new());
        while let Some(object) = objects.next().await.transpose().map_err(io_error)? {
            if let Some(name) = object.location.as_ref().strip_prefix(&self.prefix) {
                selected.extend(select(Entry {
                    name: name.into(),
                    bytes: object.size,
                    modified: object.last_modified.into(),
                }));
            }
        }
        Ok(selected)
    }

    pub async fn delete(&self, names: Vec<String>) -> io::Result<()> {
        let paths = names.into_iter().map(|name| self.path(&name)).collect::<io::Result<Vec<_>>>()?;
        let mut results = self.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                result.map_err(io_error)?;
            }
        }
        Ok(())
    }

    fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse([&self.prefix, name].concat()).map_err(io::Error::other)
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// Without credentials, `object_store` would query the instance metadata service. It panics on invalid header values.
fn check_credentials(builder: &AmazonS3Builder) -> Result<(), String> {
    for key in [Key::AccessKeyId, Key::Token] {
        if builder
            .get_config_value(&key)
            .is_some_and(|value| !value.bytes().all(|byte| byte.is_ascii_graphic()))
        {
            return Err(format!("{} contains a space or an invalid character", key.as_ref().to_uppercase()));
        }
    }
    let has = |key| builder.get_config_value(&key).is_some_and(|value| !value.is_empty());
    let has_credentials = has(Key::AccessKeyId) && has(Key::SecretAccessKey)
        || has(Key::WebIdentityTokenFile) && has(Key::RoleArn)
        || has(Key::ContainerCredentialsRelativeUri)
        || has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile);
    if has_credentials || env::var(INSTANCE_CREDENTIALS).is_ok_and(|value| value == "true") {
        return Ok(());
    }
    Err(format!(
        "no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or {INSTANCE_CREDENTIALS}=true to use \
         the role of an EC2 instance"
    ))
}

/// `object_store` panics on an invalid URL.
fn check_endpoint(builder: &AmazonS3Builder) -> Result<(), String> {
    let value = |key| builder.get_config_value(&key);
    if value(Key::Region).is_some_and(|region| !is_name(&region)) {
        return Err("AWS_REGION is not the name of a region".into());
    }
    let Some(endpoint) = value(Key::S3Endpoint).or_else(|| value(Key::Endpoint)) else { return Ok(()) };
    let is_plain = endpoint.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/[]".contains(&byte));
    let parts = endpoint
        .split_once("://")
        .filter(|(_, rest)| is_plain && !rest.starts_with('/') && Url::parse(&endpoint).is_ok());
    match parts {
        Some(("http", _))
            if value(Key::Client(ClientConfigKey::AllowHttp)).is_none_or(|allow| allow == "false") =>
        {
            Err("the S3 endpoint is not encrypted: use https, or set AWS_ALLOW_HTTP=true".into())
        }
        Some(("http" | "https", _)) => Ok(()),
        _ => Err("AWS_ENDPOINT_URL must have the form https://HOST[:PORT]".into()),
    }
}

fn io_error(error: object_store::Error) -> io::Error {
    let is_missing = matches!(error, object_store::Error::NotFound { .. });
    io::Error::new(if is_missing { io::ErrorKind::NotFound } else { io::ErrorKind::Other }, describe(&error))
}

/// The root cause. Most of an error response is omitted, because it can repeat the request's session token.
fn describe(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    let text = error.to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.into(),
        (None, _) => text.split(['<', '\n']).next().unwrap_or_default().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_omits_the_request() {
        let response =
            "403: <Error><Code>Denied</Code><Message>No.</Message><Token-0>secret</Token-0></Error>";
        assert_eq!(describe(&io::Error::other(response)), "Denied: No.");
    }

    #[test]
    fn invalid_endpoints_are_refused() {
        let check = |endpoint| check_endpoint(&AmazonS3Builder::new().with_endpoint(endpoint));
        assert_eq!(check("https://[::1]:9000/"), Ok(()));
        for endpoint in [
            "",
            "host:9000",
            "https://",
            "https:///a",
            "https://a b",
            "https://a:b@c",
            "https://a:x",
            "http://a",
        ] {
            assert!(check(endpoint).is_err(), "{endpoint}");
        }
    }
}
