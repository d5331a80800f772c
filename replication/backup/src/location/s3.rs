//! Access to Amazon S3 and compatible servers.

use std::{
    env,
    error::Error,
    io, iter,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, future, stream};
use object_store::{
    BackoffConfig, ClientConfigKey, ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key},
    client::HttpError,
    path::Path,
};
use reqwest::Url;
use tokio::time::{Instant, sleep};

use super::Entry;

/// Set to `true` to take credentials from the EC2 instance metadata service.
const INSTANCE_CREDENTIALS: &str = "TWOFOLD_S3_INSTANCE_CREDENTIALS";
/// How long a request is repeated after temporary errors.
const PATIENCE: Duration = Duration::from_secs(300);
/// The library's own retries, which end after a few seconds, so that a wrong endpoint is reported soon.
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
    has_answered: Arc<AtomicBool>,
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
        Bucket::with(builder, prefix)
    }

    fn with(builder: AmazonS3Builder, prefix: String) -> Result<Bucket, String> {
        // This fails only if a provider is installed already.
        #[expect(
            deprecated,
            reason = "ring is the provider of all TLS here; see docs/internals/decisions/rustls.md"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let store =
            builder.build().map_err(|error| format!("invalid S3 configuration: {}", describe(&error)))?;
        Ok(Bucket { store, prefix, has_answered: Arc::default() })
    }

    pub async fn write(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        let (path, payload) = (self.path(name)?, PutPayload::from(bytes));
        self.repeat(|| self.store.put(&path, payload.clone())).await.map(drop)
    }

    pub async fn read(&self, name: &str, bytes_max: u64) -> io::Result<Vec<u8>> {
        let path = self.path(name)?;
        let read = || async {
            let object = self.store.get(&path).await?;
            Ok(if object.meta.size > bytes_max { None } else { Some(object.bytes().await?) })
        };
        self.repeat(read).await?.map(Vec::from).ok_or(io::ErrorKind::FileTooLarge.into())
    }

    pub async fn list<T>(&self, parent: &str, select: impl Fn(Entry) -> Option<T>) -> io::Result<Vec<T>> {
        let path = self.path(parent)?;
        let entry = |object: ObjectMeta| {
            let name = object.location.as_ref().strip_prefix(&self.prefix)?.into();
            select(Entry { name, bytes: object.size, modified: object.last_modified.into() })
        };
        self.repeat(|| {
            self.store.list(Some(&path)).try_filter_map(|object| future::ok(entry(object))).try_collect()
        })
        .await
    }

    pub async fn delete(&self, names: Vec<String>) -> io::Result<()> {
        let paths = names.into_iter().map(|name| self.path(&name)).collect::<io::Result<Vec<_>>>()?;
        let delete = || {
            let results = self.store.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
            let found = results
                .filter(|result| future::ready(!matches!(result, Err(object_store::Error::NotFound { .. }))));
            found.try_for_each(|_| future::ok(()))
        };
        self.repeat(delete).await
    }

    /// Runs an idempotent request until it succeeds or fails for good.
    async fn repeat<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        request: impl Fn() -> F,
    ) -> io::Result<T> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let has_answered = self.has_answered.load(Ordering::Relaxed);
            match request().await {
                Err(error) if is_temporary(&error, has_answered) && Instant::now() < deadline => {}
                result => {
                    self.has_answered.fetch_or(result.is_ok(), Ordering::Relaxed);
                    return result.map_err(io_error);
                }
            }
            sleep(RETRY.backoff.max_backoff).await;
        }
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

fn causes<'e>(error: &'e (dyn Error + 'static)) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| error.source())
}

/// A server that has never answered is more likely misconfigured than briefly away. The library has the status only in its message.
fn is_temporary(error: &object_store::Error, has_answered: bool) -> bool {
    const ALWAYS: [&str; 3] = ["<Code>SlowDown<", "<Code>RequestTimeout<", "<Code>InternalError<"];
    const AFTER_AN_ANSWER: [&str; 3] = ["status code: 5", "status code: 408", "status code: 429"];
    let has = |parts: [&str; 3]| {
        causes(error).any(|cause| parts.iter().any(|part| cause.to_string().contains(part)))
    };
    has(ALWAYS) || has_answered && (has(AFTER_AN_ANSWER) || causes(error).any(<dyn Error>::is::<HttpError>))
}

/// The root cause. Most of an error response is omitted, because it can repeat the request's session token.
fn describe(error: &(dyn Error + 'static)) -> String {
    let text = causes(error).last().unwrap_or(error).to_string();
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

    /// A bucket whose server answers with these statuses and error codes, one for each request.
    fn scripted(answers: Vec<(u16, &'static str)>) -> Bucket {
        use std::io::{BufRead, BufReader, Write};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for ((status, code), stream) in answers.into_iter().zip(listener.incoming().flatten()) {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                let body = format!("<Error><Code>{code}</Code></Error>");
                let head = format!(
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nETag: e\r\nContent-Length: {}",
                    body.len()
                );
                write!(&stream, "{head}\r\n\r\n{body}").unwrap();
            }
        });
        let builder =
            AmazonS3Builder::new().with_endpoint(endpoint).with_allow_http(true).with_skip_signature(true);
        Bucket::with(
            builder.with_bucket_name("b").with_retry(RetryConfig { max_retries: 0, ..RETRY }),
            String::new(),
        )
        .unwrap()
    }

    #[tokio::test]
    async fn temporary_errors_are_outlasted() {
        let bucket = scripted(vec![
            (502, "Gateway"),
            (503, "SlowDown"),
            (400, "RequestTimeout"),
            (200, ""),
            (502, "Gateway"),
            (200, ""),
            (403, "Denied"),
        ]);
        let write = async || bucket.write("x", Vec::new()).await.map_err(|error| error.to_string());
        assert_eq!(
            [write().await, write().await, write().await, write().await],
            [Err("Gateway".into()), Ok(()), Ok(()), Err("Denied".into())]
        );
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
