# All programs of Twofold, in one image: docker build -f packaging/Dockerfile -t twofold .
FROM rust:1.95.0-bookworm AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    TWOFOLD_PROFILE=dist bash -eo pipefail -c '. scripts/lib/build; build; mkdir /out; cp target/dist/twofold{,-mgmnode,-datanode,-apinode} /out'

FROM debian:bookworm-slim
# Backups to S3 over HTTPS need the certificates of the public authorities.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
# A new volume takes its owner from the directory.
RUN useradd --system --uid 999 --user-group --no-create-home twofold \
    && install -d -o twofold -g twofold /var/lib/twofold /etc/twofold/certs
COPY --from=build /out/ /usr/local/bin/
USER twofold
CMD ["twofold", "--help"]
