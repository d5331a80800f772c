//! The statements, in the spelling of Django, Rails, Laravel and TypeORM.

use std::ops::Range;

use super::{
    data::{self, JOBS, POST_TAGS, POSTS, Size, Table, USERS},
    literals::extra_id,
};

/// Stands for the ID that an earlier step generated, or returned as its first field.
pub const EARLIER_ID: &str = "$id";

/// Gives the INSERT statements for the rows that the executions with these numbers consume.
type Supply = fn(Size, Range<u64>) -> Vec<String>;

/// One statement or a short sequence, timed as a whole.
pub struct Statement {
    pub name: &'static str,
    /// Templates for [`super::literals::Literals::fill`]. A result is unordered unless its step has ORDER BY.
    pub steps: &'static [&'static str],
    /// The tables whose contents change.
    pub writes: &'static [&'static Table],
    /// Whether it locks a whole table, and so runs only with one connection.
    pub is_exclusive: bool,
    /// Runs before a measurement, untimed.
    pub supply: Option<Supply>,
    /// Removes added rows after a measurement, so that tables do not grow more on the faster server.
    pub cleanup: Option<&'static str>,
}

pub const fn read(name: &'static str, steps: &'static [&'static str]) -> Statement {
    Statement { name, steps, writes: &[], is_exclusive: false, supply: None, cleanup: None }
}

pub const fn write(
    name: &'static str,
    writes: &'static [&'static Table],
    steps: &'static [&'static str],
) -> Statement {
    Statement { writes, ..read(name, steps) }
}

impl Statement {
    const fn exclusive(self) -> Statement {
        Statement { is_exclusive: true, ..self }
    }

    const fn supplied(self, supply: Supply) -> Statement {
        Statement { supply: Some(supply), ..self }
    }

    const fn cleaned(self, cleanup: &'static str) -> Statement {
        Statement { cleanup: Some(cleanup), ..self }
    }
}

const EXTRA_USERS: &str = "DELETE FROM users WHERE id > {last_user}";
const EXTRA_POSTS: &str = "DELETE FROM posts WHERE id > {last_post}";
const EXTRA_JOBS: &str = "DELETE FROM jobs WHERE id > {last_job}";

fn inserts(table: &Table, rows: impl Iterator<Item = String>) -> Vec<String> {
    let rows: Vec<String> = rows.collect();
    rows.chunks(500).map(|rows| format!("INSERT INTO {} VALUES {}", table.name, rows.join(","))).collect()
}

fn jobs(size: Size, numbers: Range<u64>) -> Vec<String> {
    inserts(&JOBS, numbers.map(|number| data::job(extra_id(size, number), "urgent")))
}

fn tagged_posts(size: Size, numbers: Range<u64>) -> Vec<String> {
    let ids = numbers.map(|number| extra_id(size, number));
    let posts = inserts(&POSTS, ids.clone().map(|id| data::post(size, id, id % size.users() + 1)));
    [posts, inserts(&POST_TAGS, ids.flat_map(data::post_tags))].concat()
}

/// Each user has two posts, of which one has two tags.
fn users_with_posts(size: Size, numbers: Range<u64>) -> Vec<String> {
    let ids = numbers.map(|number| extra_id(size, number));
    let posts = ids.clone().flat_map(|id| [2 * id, 2 * id + 1].map(|post| data::post(size, post, id)));
    let tags = ids.clone().flat_map(|id| data::post_tags(2 * id));
    [inserts(&USERS, ids.map(data::user)), inserts(&POSTS, posts), inserts(&POST_TAGS, tags)].concat()
}

/// Reads come first: their rows are compared while they are timed, and timed writes make the servers' data diverge.
#[rustfmt::skip]
pub const STATEMENTS: &[Statement] = &[
    // Lookups
    read("user_by_id", &["SELECT {users.*} FROM `users` WHERE `users`.`id` = {user} LIMIT 21"]),
    read("user_by_email", &["SELECT `users`.* FROM `users` WHERE `users`.`email` = '{email}' LIMIT 1"]),
    read("post_by_slug", &["select * from `posts` where `slug` = 'post-{post}' and `status` = 'published' limit 1"]),
    read("email_taken", &[
        "SELECT 1 AS one FROM `users` WHERE `users`.`email` = '{email}' AND `users`.`id` != {other_user} LIMIT 1",
    ]),
    read("author_has_drafts", &[
        "select exists(select * from `posts` where `author_id` = {user} and `status` = 'draft') as `exists`",
    ]),
    read("users_by_ids", &["SELECT `users`.* FROM `users` WHERE `users`.`id` IN ({users})"]),
    read("id_or_email", &["select * from `users` where `id` = {user} or `email` = '{other_email}'"]),
    // Lists
    read("posts_of_author", &["SELECT {posts.*} FROM `posts` WHERE `posts`.`author_id` = {user}"]),
    read("posts_of_authors", &["select `id`, `author_id`, `title` from `posts` where `posts`.`author_id` in ({users})"]),
    read("latest_of_author", &[
        "SELECT `posts`.* FROM `posts` WHERE `posts`.`author_id` = {user} \
         ORDER BY `posts`.`published_at` DESC, `posts`.`id` DESC LIMIT 5",
    ]),
    read("author_or_editor", &[
        "SELECT {posts.*} FROM `posts` WHERE (`posts`.`author_id` = {user} OR `posts`.`editor_id` = {user})",
    ]),
    read("name_prefix", &["select * from `users` where `name` like '{prefix}%' order by `name` asc limit 10"]),
    read("posts_of_day", &[
        "SELECT `posts`.`id`, `posts`.`title` FROM `posts` \
         WHERE `posts`.`published_at` BETWEEN '{day} 00:00:00' AND '{day} 05:59:59'",
    ]),
    read("last_post", &["SELECT `posts`.* FROM `posts` ORDER BY `posts`.`id` DESC LIMIT 1"]),
    read("distinct_queues", &["SELECT DISTINCT `jobs`.`queue` FROM `jobs` ORDER BY `jobs`.`queue` ASC"]),
    // Pages
    read("keyset_by_id", &[
        "SELECT `posts`.* FROM `posts` WHERE `posts`.`id` > {post} ORDER BY `posts`.`id` ASC LIMIT 20",
    ]),
    read("keyset_by_time", &[
        "select * from `posts` where (`published_at` > '{at}' or (`published_at` = '{at}' and `id` > {post})) \
         order by `published_at` asc, `id` asc limit 20",
    ]),
    read("feed_before", &[
        "SELECT {posts.*} FROM `posts` WHERE `posts`.`published_at` < '{at}' \
         ORDER BY `posts`.`published_at` DESC, `posts`.`id` DESC LIMIT 20",
    ]),
    read("feed_page", &[
        "SELECT `posts`.* FROM `posts` WHERE `posts`.`status` = 'published' \
         ORDER BY `posts`.`published_at` DESC, `posts`.`id` DESC LIMIT 20 OFFSET {offset}",
    ]),
    read("offset_page", &[
        "select * from `users` where `active` = 1 order by `name` asc limit 20 offset {offset}",
    ]),
    read("deep_offset_page", &[
        "SELECT `posts`.* FROM `posts` ORDER BY `posts`.`id` DESC LIMIT 20 OFFSET {deep_offset}",
    ]),
    // Counts
    read("count_users", &["SELECT COUNT(*) AS `__count` FROM `users`"]),
    read("count_of_author", &["SELECT COUNT(*) FROM `posts` WHERE `posts`.`author_id` = {user}"]),
    read("count_of_queue", &["select count(*) as aggregate from `jobs` where `queue` = '{queue}'"]),
    read("counts_by_author", &[
        "SELECT COUNT(*) AS `count_all`, `posts`.`author_id` AS `posts_author_id` FROM `posts` \
         WHERE `posts`.`author_id` IN ({users}) GROUP BY `posts`.`author_id`",
    ]),
    read("author_totals", &[
        "SELECT SUM(`posts`.`views`) AS `views__sum`, MAX(`posts`.`published_at`) AS `published_at__max` \
         FROM `posts` WHERE `posts`.`author_id` = {user}",
    ]),
    read("newest_time", &["SELECT MAX(`posts`.`published_at`) FROM `posts` WHERE `posts`.`status` = 'draft'"]),
    // Joins and subqueries
    read("post_with_people", &[
        "SELECT `Post`.`id` AS `Post_id`, `Post`.`title` AS `Post_title`, `Post`.`body` AS `Post_body`, \
         `author`.`name` AS `author_name`, `editor`.`name` AS `editor_name` FROM `posts` `Post` \
         LEFT JOIN `users` `author` ON `author`.`id`=`Post`.`author_id` \
         LEFT JOIN `users` `editor` ON `editor`.`id`=`Post`.`editor_id` WHERE `Post`.`id` = {post}",
    ]),
    read("page_with_authors", &[
        "SELECT {posts.*}, {users.*} FROM `posts` INNER JOIN `users` ON (`posts`.`author_id` = `users`.`id`) \
         WHERE `posts`.`id` < {post} ORDER BY `posts`.`id` DESC LIMIT 20",
    ]),
    read("posts_by_email", &[
        "SELECT `posts`.* FROM `posts` INNER JOIN `users` ON `users`.`id` = `posts`.`author_id` \
         WHERE `users`.`email` = '{email}'",
    ]),
    read("tags_of_post", &[
        "SELECT `tags`.* FROM `tags` INNER JOIN `post_tags` ON `tags`.`id` = `post_tags`.`tag_id` \
         WHERE `post_tags`.`post_id` = {tagged_post}",
    ]),
    read("tags_of_posts", &[
        "select `tags`.*, `post_tags`.`post_id` as `pivot_post_id` from `tags` \
         inner join `post_tags` on `tags`.`id` = `post_tags`.`tag_id` where `post_tags`.`post_id` in ({posts})",
    ]),
    read("posts_of_tag", &[
        "SELECT {posts.*} FROM `posts` INNER JOIN `post_tags` ON (`posts`.`id` = `post_tags`.`post_id`) \
         INNER JOIN `tags` ON (`post_tags`.`tag_id` = `tags`.`id`) WHERE `tags`.`name` = 'tag-{tag}' \
         ORDER BY `posts`.`id` DESC LIMIT 20",
    ]),
    read("users_with_counts", &[
        "SELECT `users`.`id`, `users`.`name`, COUNT(`posts`.`id`) AS `posts__count` FROM `users` \
         LEFT OUTER JOIN `posts` ON (`users`.`id` = `posts`.`author_id`) GROUP BY `users`.`id` \
         ORDER BY `users`.`id` ASC LIMIT 25",
    ]),
    read("count_subquery", &[
        "select `users`.*, (select count(*) from `posts` where `users`.`id` = `posts`.`author_id`) as `posts_count` \
         from `users` where `id` >= {user} order by `id` asc limit 15",
    ]),
    read("users_with_drafts", &[
        "select * from `users` where `id` in ({users}) and exists \
         (select * from `posts` where `users`.`id` = `posts`.`author_id` and `status` = 'draft')",
    ]),
    read("distinct_ids_page", &[
        "SELECT DISTINCT `distinctAlias`.`User_id` AS `ids_User_id` FROM (SELECT `User`.`id` AS `User_id`, \
         `User`.`name` AS `User_name`, `posts`.`id` AS `posts_id` FROM `users` `User` \
         LEFT JOIN `posts` `posts` ON `posts`.`author_id`=`User`.`id` WHERE `User`.`email` = '{email}') \
         `distinctAlias` ORDER BY `User_id` ASC LIMIT 1",
    ]),
    // Inserts
    write("insert_user", &[&USERS], &[
        "INSERT INTO `users` (`email`, `name`, `active`, `hits`, `created_at`, `updated_at`) \
         VALUES ('new{number}@example.com', '{prefix}new{number}', 1, 0, '{now}', '{now}')",
    ]).cleaned(EXTRA_USERS),
    write("insert_jobs", &[&JOBS], &[
        "insert into `jobs` (`queue`, `payload`, `attempts`, `reserved_at`, `available_at`) values \
         ('{queue}', 'index {post}', 0, null, 0), ('{queue}', 'resize {post}', 0, null, 0), \
         ('{queue}', 'notify {user}', 0, null, 0), ('{queue}', 'notify {other_user}', 0, null, 0), \
         ('{queue}', 'purge {tag}', 0, null, 0)",
    ]).cleaned(EXTRA_JOBS),
    // Updates and upserts
    write("update_by_id", &[&POSTS], &["UPDATE `posts` SET `title` = 'revision {number}' WHERE `id` IN ({post})"]),
    write("update_indexed", &[&USERS], &[
        "update `users` set `name` = '{prefix}renamed{number}', `users`.`updated_at` = '{now}' where `id` = {user}",
    ]),
    write("increment", &[&POSTS], &[
        "UPDATE `posts` SET `posts`.`views` = COALESCE(`posts`.`views`, 0) + 1 WHERE `posts`.`id` = {post}",
    ]),
    write("update_ten_rows", &[&POSTS], &[
        "UPDATE `posts` SET `views` = (`posts`.`views` + 1) WHERE `posts`.`author_id` = {user}",
    ]),
    write("update_all_users", &[&USERS], &["UPDATE `users` SET `hits` = `hits` + 1"]).exclusive(),
    write("upsert_existing", &[&USERS], &[
        "insert into `users` (`email`, `name`, `active`, `hits`, `created_at`, `updated_at`) \
         values ('{email}', 'unused', 1, 1, '{now}', '{now}') \
         on duplicate key update `hits` = `hits` + 1, `updated_at` = values(`updated_at`)",
    ]),
    write("upsert_new", &[&USERS], &[
        "INSERT INTO `users`(`id`, `email`, `name`, `active`, `hits`, `created_at`, `updated_at`) \
         VALUES (DEFAULT, 'new{number}@example.com', '{prefix}new{number}', 1, 0, '{now}', '{now}') \
         ON DUPLICATE KEY UPDATE `name` = VALUES(`name`), `updated_at` = VALUES(`updated_at`)",
    ]).cleaned(EXTRA_USERS),
    // Deletes
    write("delete_by_id", &[&JOBS], &["delete from `jobs` where `id` = {extra}"]).supplied(jobs).cleaned(EXTRA_JOBS),
    write("cascade_post", &[&POSTS, &POST_TAGS], &["DELETE FROM `posts` WHERE `posts`.`id` = {extra}"])
        .supplied(tagged_posts).cleaned(EXTRA_POSTS),
    write("cascade_user", &[&USERS, &POSTS, &POST_TAGS], &["delete from `users` where `id` = {extra}"])
        .supplied(users_with_posts).cleaned(EXTRA_USERS),
    // Transactions
    write("create_tagged_post", &[&POSTS, &POST_TAGS], &[
        "BEGIN",
        "INSERT INTO `posts` (`author_id`, `slug`, `title`, `body`, `status`, `views`, `published_at`) \
         VALUES ({user}, 'new-{number}', 'A new post', 'The text of post {number}.', 'draft', 0, '{now}')",
        "INSERT INTO `post_tags` (`post_id`, `tag_id`) VALUES ($id, {tag}), ($id, {other_tag})",
        "UPDATE `users` SET `users`.`updated_at` = '{now}' WHERE `users`.`id` = {user}",
        "COMMIT",
    ]).cleaned(EXTRA_POSTS),
    write("lock_and_update", &[&USERS], &[
        "BEGIN",
        "SELECT {users.*} FROM `users` WHERE `users`.`id` = {user} LIMIT 21 FOR UPDATE",
        "UPDATE `users` SET `hits` = {post}, `updated_at` = '{now}' WHERE `users`.`id` = {user}",
        "COMMIT",
    ]),
    write("get_or_create", &[&USERS], &[
        "SELECT {users.*} FROM `users` WHERE `users`.`email` = 'new{number}@example.com' LIMIT 21",
        "BEGIN",
        "SAVEPOINT `s1_x{number}`",
        "INSERT INTO `users` (`email`, `name`, `active`, `hits`, `created_at`, `updated_at`) \
         VALUES ('new{number}@example.com', '{prefix}new{number}', 1, 0, '{now}', '{now}')",
        "RELEASE SAVEPOINT `s1_x{number}`",
        "COMMIT",
    ]).cleaned(EXTRA_USERS),
    write("claim_job", &[&JOBS], &[
        "START TRANSACTION",
        "select * from `jobs` where `queue` = 'urgent' and ((`reserved_at` is null and `available_at` <= 2000) \
         or (`reserved_at` <= 1910)) order by `id` asc limit 1 FOR UPDATE SKIP LOCKED",
        "update `jobs` set `reserved_at` = 2000, `attempts` = 1 where `id` = $id",
        "COMMIT",
        "delete from `jobs` where `id` = $id",
    ]).supplied(jobs).cleaned(EXTRA_JOBS),
    // Dropped columns count towards MariaDB's row size until the table is rebuilt.
    write("migration", &[&USERS], &[
        "ALTER TABLE `users` ADD `locale` varchar(8) DEFAULT 'en' NOT NULL",
        "CREATE INDEX `index_users_on_locale` ON `users` (`locale`)",
        "SELECT `users`.`locale` FROM `users` WHERE `users`.`id` = {user}",
        "DROP INDEX `index_users_on_locale` ON `users`",
        "ALTER TABLE `users` DROP COLUMN `locale`",
    ]).exclusive().cleaned("ALTER TABLE `users` FORCE"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{super::literals::Literals, *};

    const SIZE: Size = Size { posts: 200_000 };

    fn text(statement: &Statement, number: u64) -> String {
        Literals::new(SIZE, number).fill(&statement.steps.join("; "))
    }

    #[test]
    fn there_are_at_least_42_with_distinct_names() {
        let names: BTreeSet<&str> = STATEMENTS.iter().map(|statement| statement.name).collect();
        assert_eq!(names.len(), STATEMENTS.len());
        assert!(STATEMENTS.iter().filter(|statement| !statement.is_exclusive).count() >= 42);
    }

    #[test]
    fn reads_come_first_and_writes_name_their_tables() {
        assert!(STATEMENTS.is_sorted_by_key(|statement| !statement.writes.is_empty()));
        for statement in STATEMENTS {
            let only_selects = statement.steps.iter().all(|step| step.to_lowercase().starts_with("select"));
            assert_eq!(only_selects, statement.writes.is_empty(), "{}", statement.name);
        }
    }

    #[test]
    fn literals_vary_wherever_a_statement_has_any() {
        let is_constant = |statement: &&Statement| (1..20).all(|n| text(statement, n) == text(statement, 0));
        let constant: Vec<&str> =
            STATEMENTS.iter().filter(is_constant).map(|statement| statement.name).collect();
        let expected =
            "last_post distinct_queues count_users newest_time users_with_counts update_all_users claim_job";
        assert_eq!(constant.join(" "), expected);
    }

    #[test]
    fn added_rows_are_cleaned_up() {
        for statement in STATEMENTS {
            let inserts = text(statement, 0).to_lowercase().contains("insert into");
            let adds_rows = statement.supply.is_some() || (inserts && statement.name != "upsert_existing");
            let drops_column = text(statement, 0).contains("DROP COLUMN");
            assert_eq!(adds_rows || drops_column, statement.cleanup.is_some(), "{}", statement.name);
            assert!(!Literals::new(SIZE, 0).fill(statement.cleanup.unwrap_or_default()).contains('{'));
        }
    }

    #[test]
    fn a_delete_names_a_supplied_row() {
        for statement in STATEMENTS.iter().filter(|statement| statement.steps[0].contains("{extra}")) {
            let id = text(statement, 5).rsplit(' ').next().unwrap().to_owned();
            let supplied = statement.supply.unwrap()(SIZE, 5..6);
            assert!(supplied[0].contains(&format!("VALUES ({id},")), "{}", statement.name);
        }
    }
}
