//! The tables and their rows. Every value is a function of the row's ID, so statements can name rows that exist.

use twofold_proto::random::Random;

use crate::{
    Failure,
    queries::{self, Lines, Server},
};

pub const DATABASE: &str = "everyday";
pub const POSTS_PER_USER: u64 = 10;
pub const TAGS: u64 = 200;
pub const QUEUES: [&str; 4] = ["default", "mail", "images", "reports"];
/// Twelve letters give 1,728 prefixes of three, so a prefix matches about 12 of 20,000 names.
const LETTERS: &[u8] = b"abcdeilmnors";
const WORDS: [&str; 8] = ["notes", "on", "building", "small", "reliable", "systems", "with", "care"];

/// The number of rows in each table.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub posts: u64,
}

impl Size {
    pub fn users(self) -> u64 {
        self.posts / POSTS_PER_USER
    }

    pub fn jobs(self) -> u64 {
        self.users()
    }

    /// Posts are not in the order of their IDs, and two share a time on average, so keyset pages need the tie-breaker.
    pub fn published_at(self, post: u64) -> String {
        datetime(600 * Random::new(post).below(self.posts / 2))
    }
}

pub struct Table {
    pub name: &'static str,
    pub definition: &'static str,
    /// All columns but the AUTO_INCREMENT ID, whose generated values differ between servers.
    pub columns: &'static str,
    /// Rows as `(…)`, with all columns.
    pub rows: fn(Size) -> Lines,
}

impl Table {
    /// The template of a query whose result changes with the table's contents.
    pub fn checksum(&self) -> String {
        format!("SELECT COUNT(*), SUM(CRC32(CONCAT_WS('|', {}))) FROM {}", self.columns, self.name)
    }

    /// Creates, fills and analyzes the table.
    pub fn load(&self, server: &Server, size: Size) -> Result<(), Failure> {
        let Table { name, definition, .. } = self;
        let options = "DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_general_ci";
        execute(server, Some(DATABASE), &format!("CREATE TABLE {name} ({definition}) {options}"))?;
        let insert = |rows: &[String]| format!("INSERT INTO {name} VALUES {}", rows.join(","));
        queries::fill(server, DATABASE, (self.rows)(size), &insert)
            .map_err(|error| format!("{}: cannot load {name}: {error}", server.name))?;
        queries::analyze_table(server, DATABASE, name)
    }
}

/// Runs a statement on a new connection.
pub fn execute(server: &Server, database: Option<&str>, statement: &str) -> Result<(), Failure> {
    let result = server.connect(database).and_then(|mut connection| connection.query(statement));
    result.map(drop).map_err(|error| format!("{}: {statement}: {error}", server.name).into())
}

pub const USERS: Table = Table {
    name: "users",
    definition: "id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, email VARCHAR(100) NOT NULL, \
        name VARCHAR(60) NOT NULL, active TINYINT(1) NOT NULL, hits INT NOT NULL, created_at DATETIME NOT NULL, \
        updated_at DATETIME NOT NULL, UNIQUE KEY users_email (email), KEY users_name (name)",
    columns: "email, name, active, hits, created_at, updated_at",
    rows: |size| Box::new((1..=size.users()).map(user)),
};

pub const POSTS: Table = Table {
    name: "posts",
    definition: "id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, author_id BIGINT NOT NULL, editor_id BIGINT, \
        slug VARCHAR(100) NOT NULL, title VARCHAR(200) NOT NULL, body TEXT NOT NULL, status VARCHAR(16) NOT NULL, \
        views INT NOT NULL, published_at DATETIME NOT NULL, UNIQUE KEY posts_slug (slug), \
        KEY posts_author (author_id), KEY posts_editor (editor_id), KEY posts_published (published_at), \
        KEY posts_status (status, published_at), \
        FOREIGN KEY (author_id) REFERENCES users (id) ON DELETE CASCADE, \
        FOREIGN KEY (editor_id) REFERENCES users (id) ON DELETE SET NULL",
    columns: "author_id, editor_id, slug, title, body, status, views, published_at",
    rows: |size| Box::new((1..=size.posts).map(move |id| post(size, id, id % size.users() + 1))),
};

const TAG_NAMES: Table = Table {
    name: "tags",
    definition: "id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, name VARCHAR(60) NOT NULL, \
        UNIQUE KEY tags_name (name)",
    columns: "name",
    rows: |_| Box::new((1..=TAGS).map(|id| format!("({id},'tag-{id}')"))),
};

/// Every fourth post has two tags.
pub const POST_TAGS: Table = Table {
    name: "post_tags",
    definition: "post_id BIGINT NOT NULL, tag_id BIGINT NOT NULL, PRIMARY KEY (post_id, tag_id), \
        KEY post_tags_tag (tag_id), FOREIGN KEY (post_id) REFERENCES posts (id) ON DELETE CASCADE, \
        FOREIGN KEY (tag_id) REFERENCES tags (id) ON DELETE CASCADE",
    // The IDs of new posts are generated.
    columns: "LEAST(post_id, {last_post} + 1), tag_id",
    rows: |size| Box::new((4..=size.posts).step_by(4).flat_map(post_tags)),
};

pub const JOBS: Table = Table {
    name: "jobs",
    definition: "id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, queue VARCHAR(60) NOT NULL, \
        payload TEXT NOT NULL, attempts INT NOT NULL, reserved_at INT, available_at INT NOT NULL, \
        KEY jobs_queue (queue)",
    columns: "queue, payload, attempts, reserved_at, available_at",
    rows: |size| Box::new((1..=size.jobs()).map(|id| job(id, QUEUES[id as usize % QUEUES.len()]))),
};

/// Parents come before their children.
pub const TABLES: [&Table; 5] = [&USERS, &POSTS, &TAG_NAMES, &POST_TAGS, &JOBS];

pub fn email(user: u64) -> String {
    format!("user{user}@example.com")
}

/// Names are unique, so that ORDER BY name determines the order.
pub fn name(user: u64) -> String {
    let mut random = Random::new(user);
    let letters: String = (0..6).map(|_| char::from(*random.pick(LETTERS))).collect();
    format!("{letters}{user}")
}

/// A time after the start of 2020, in a calendar whose months have 28 days.
pub fn datetime(seconds: u64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    let (year, month, day) = (2020 + days / (12 * 28), days / 28 % 12 + 1, days % 28 + 1);
    format!("{year}-{month:02}-{day:02} {:02}:{:02}:{:02}", hours % 24, minutes % 60, seconds % 60)
}

pub fn user(id: u64) -> String {
    let (active, at) = (u8::from(!id.is_multiple_of(10)), datetime(60 * (id % 10_000_000)));
    format!("({id},'{}','{}',{active},0,'{at}','{at}')", email(id), name(id))
}

pub fn post(size: Size, id: u64, author: u64) -> String {
    let mut random = Random::new(!id);
    let editor = if random.one_in(2) { "NULL".into() } else { random.between(1, size.users()).to_string() };
    let status = if random.one_in(10) { "draft" } else { "published" };
    let views = random.below(10_000);
    let mut words = |count| (0..count).map(|_| *random.pick(&WORDS)).collect::<Vec<_>>().join(" ");
    let (title, body, at) = (words(5), words(24), size.published_at(id));
    format!("({id},{author},{editor},'post-{id}','{title}','{body}','{status}',{views},'{at}')")
}

pub fn post_tags(post: u64) -> [String; 2] {
    let first = Random::new(post).between(1, TAGS / 2);
    [first, first + TAGS / 2].map(|tag| format!("({post},{tag})"))
}

pub fn job(id: u64, queue: &str) -> String {
    format!("({id},'{queue}','{{\"job\":\"SendMail\",\"id\":{id}}}',0,NULL,{})", id % 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_have_the_documented_sizes() {
        let counts = TABLES.map(|table| (table.rows)(Size { posts: 2000 }).count());
        assert_eq!(counts, [200, 2000, 200, 1000, 200]);
    }

    #[test]
    fn times_are_valid_and_ordered() {
        assert_eq!(datetime(0), "2020-01-01 00:00:00");
        assert_eq!(datetime(28 * 86_400 - 1), "2020-01-28 23:59:59");
        assert_eq!(datetime(13 * 28 * 86_400 + 61), "2021-02-01 00:01:01");
    }
}
