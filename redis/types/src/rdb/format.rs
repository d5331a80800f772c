//! The dialects of the format, and the values that they encode differently.

/// The servers that a file or payload is written for. Each is named after the first version that differs from the one before.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Format {
    /// Like `Redis7`, but it crashes no server: the others refuse a stream whose trailers differ, and no file has one.
    #[default]
    Auto,
    /// The encodings of Redis 7.
    Redis7,
    /// The encodings of Redis 8.8.
    Redis8_8,
    /// The encodings of Valkey 9.0.
    Valkey9_0,
    /// The encodings of Valkey 9.1.
    Valkey9_1,
}

/// A property of a value for which no encoding suits all servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Difference {
    ExpiringFields,
    /// A listpack entry of 2^14 - 1 bytes. See [`Format::pads_trailers`].
    Trailer,
}

impl Format {
    /// In the order of the variants.
    pub const ALL: [Format; 5] =
        [Format::Auto, Format::Redis7, Format::Redis8_8, Format::Valkey9_0, Format::Valkey9_1];

    /// Its name in the setting `rdb-format`.
    pub fn name(self) -> &'static str {
        match self {
            Format::Auto => "auto",
            Format::Redis7 => "redis-7",
            Format::Redis8_8 => "redis-8.8",
            Format::Valkey9_0 => "valkey-9.0",
            Format::Valkey9_1 => "valkey-9.1",
        }
    }

    /// The format with this name, in any case.
    pub fn parse(name: &[u8]) -> Result<Format, &'static str> {
        let found =
            Format::ALL.into_iter().find(|format| name.eq_ignore_ascii_case(format.name().as_bytes()));
        found.ok_or(
            "argument(s) must be one of the following: auto, redis-7, redis-8.8, valkey-9.0, valkey-9.1",
        )
    }

    /// The command that serializes a key in this format. `Redis7`'s requires cluster version 25.
    pub fn dump_command(self) -> &'static str {
        match self {
            Format::Auto => "dump",
            Format::Redis7 => "_dump_redis_7",
            Format::Redis8_8 => "_dump_redis_8_8",
            Format::Valkey9_0 => "_dump_valkey_9_0",
            Format::Valkey9_1 => "_dump_valkey_9_1",
        }
    }

    pub(super) fn is_valkey(self) -> bool {
        matches!(self, Format::Valkey9_0 | Format::Valkey9_1)
    }

    /// Whether the trailer of a listpack entry of 2^14 - 1, 2^21 - 1 or 2^28 - 1 bytes has a leading zero group.
    ///
    /// A server computes the size of the trailer from that of the entry, and crashes when it reads one of the other size. No bytes
    /// satisfy both rules: the padded trailer ends with 0xFF, which after the short one would end the listpack.
    pub(super) fn pads_trailers(self) -> bool {
        matches!(self, Format::Redis7 | Format::Valkey9_0)
    }

    /// The version of a file.
    pub(super) fn file_version(self) -> u16 {
        if self == Format::Auto { Format::Redis7.version() } else { self.version() }
    }

    /// The version of a payload with a [`Difference::Trailer`]. As many as possible of the servers that would crash
    /// on such a value refuse this version.
    pub(super) fn version(self) -> u16 {
        match self {
            Format::Redis7 => 10,
            Format::Auto | Format::Redis8_8 => 14,
            Format::Valkey9_0 | Format::Valkey9_1 => super::input::VALKEY_VERSION_MIN,
        }
    }

    /// What a key has, and what that means for the servers.
    pub(super) fn describe(self, difference: Difference) -> String {
        let (property, consequence) = match difference {
            Difference::ExpiringFields => (
                "expiring hash fields",
                if self.is_valkey() {
                    "only Valkey 9 or later loads"
                } else {
                    "only Redis 7.4 or later loads"
                },
            ),
            Difference::Trailer => (
                "a stream field or value of 16378 bytes",
                if self.pads_trailers() {
                    "crashes Redis 8.8, Valkey 9.1 and later versions"
                } else {
                    "crashes versions before Redis 8.8 and Valkey 9.1"
                },
            ),
        };
        format!("{property}, which in the format {} {consequence}", self.name())
    }
}
