//! Fills the placeholders of statements.

use twofold_proto::random::Random;

use super::data::{self, QUEUES, Size, TAGS};

/// The literals of one execution. Equal numbers give equal literals on every server.
pub struct Literals {
    size: Size,
    number: u64,
    user: u64,
    post: u64,
    seed: u64,
}

/// The ID of the row that an execution adds or deletes. It is above the loaded IDs of all tables.
pub fn extra_id(size: Size, number: u64) -> u64 {
    size.posts + TAGS + 1 + number
}

impl Literals {
    pub fn new(size: Size, number: u64) -> Literals {
        let mut random = Random::new(number);
        let (user, post) = (random.between(1, size.users()), random.between(1, size.posts));
        Literals { size, number, user, post, seed: random.next_u64() }
    }

    /// Replaces each `{name}`. A name has the same value in all statements of an execution.
    ///
    /// # Panics
    /// If a name is unknown.
    pub fn fill(&self, template: &str) -> String {
        let mut text = String::with_capacity(2 * template.len());
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('{') {
            let (name, after) = after.split_once('}').expect("placeholders are closed");
            text.extend([before, &self.value(name)]);
            rest = after;
        }
        text + rest
    }

    fn value(&self, name: &str) -> String {
        let Literals { size, number, user, post, seed } = *self;
        let mut random = Random::new(seed);
        let mut list = |count, max| {
            (0..count).map(|_| random.between(1, max).to_string()).collect::<Vec<_>>().join(", ")
        };
        let qualified = |table: &data::Table| {
            let columns = ["id"].into_iter().chain(table.columns.split(", "));
            columns.map(|column| format!("`{}`.`{column}`", table.name)).collect::<Vec<_>>().join(", ")
        };
        match name {
            "users.*" => qualified(&data::USERS),
            "posts.*" => qualified(&data::POSTS),
            "number" => number.to_string(),
            "user" => user.to_string(),
            "other_user" => (user % size.users() + 1).to_string(),
            "users" => list(20, size.users()),
            "email" => data::email(user),
            "other_email" => data::email(user % size.users() + 1),
            "prefix" => data::name(user)[..3].into(),
            "post" => post.to_string(),
            "tagged_post" => (post / 4 * 4).max(4).to_string(),
            "posts" => list(20, size.posts),
            "at" => size.published_at(post),
            "day" => size.published_at(post)[..10].into(),
            "now" => data::datetime(200_000_000 + number % 1_000_000_000),
            "tag" => (seed % (TAGS / 2) + 1).to_string(),
            "other_tag" => (seed % (TAGS / 2) + 1 + TAGS / 2).to_string(),
            "queue" => QUEUES[seed as usize % QUEUES.len()].into(),
            "offset" => (seed % 10 * 20).to_string(),
            "deep_offset" => (size.posts / 100 + seed % 10 * 20).to_string(),
            "extra" => extra_id(size, number).to_string(),
            "last_user" => size.users().to_string(),
            "last_post" => size.posts.to_string(),
            "last_job" => size.jobs().to_string(),
            _ => panic!("unknown placeholder {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_has_one_value_per_execution() {
        let size = Size { posts: 200_000 };
        let fill = |number| Literals::new(size, number).fill("{user} user{user}@example.com {email}.");
        let text = fill(7);
        let words: Vec<&str> = text.trim_end_matches('.').split(' ').collect();
        assert_eq!(words[1], words[2]);
        assert_eq!(text, fill(7));
        assert_ne!(text, fill(8));
    }
}
