"""The tables that all statements use. Their rows do not depend on the seed of a run."""

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import product

USERS, POSTS, COMMENTS, TAGS = 5000, 50_000, 15_000, 200
ROWS_PER_INSERT = 1000
# The user and the product that written statements look up by their text.
KNOWN_KEY = 77
SYLLABLES = ["ba", "de", "fi", "go", "hu", "ka", "le", "mi", "no", "pu", "ra", "se", "ti", "vo", "wu", "za"]
STATUSES = ["published", "archived", "draft", "flagged"]

Row = tuple[float | str | None, ...]


@dataclass(frozen=True)
class Table:
    name: str
    definition: str
    rows: Callable[[random.Random], Iterator[Row]]
    columns: str = ""


def moment(minutes: int) -> str:
    """Returns a time from 2024 on. The posts span 347 days."""
    return str(datetime.fromisoformat("2024-01-01") + timedelta(minutes=minutes))


def word(rng: random.Random, syllables: int = 4) -> str:
    return "".join(rng.choices(SYLLABLES, k=syllables))


def users(rng: random.Random) -> Iterator[Row]:
    for key in range(1, USERS + 1):
        names = word(rng).title(), word(rng), word(rng).title(), word(rng).title(), word(rng), word(rng)
        if key == KNOWN_KEY:
            names = "Kalemino", "kalemino", "Kalemino", "Kalemino", "kalemino", "kalemino"
        manager = rng.randint(1, USERS // 2) if key % 250 else None
        yield key, f"user{key}@example.org", *names, manager, rng.randrange(50), int(key % 10 > 0), rng.randrange(1000)


def posts(rng: random.Random) -> Iterator[Row]:
    for key in range(1, POSTS + 1):
        author = rng.randint(1, USERS - 100)
        editor = rng.randint(1, USERS) if key % 2000 else None
        status = rng.choices(STATUSES, [900, 80, 19, 1])[0]
        created = key // 2 * 20
        deleted = moment(created + 60) if key % 1250 == 7 else None
        numbers = rng.randrange(20), rng.randrange(10_000), rng.randrange(1000)
        yield key, author, editor, status, moment(created), deleted, *numbers, word(rng)


def comments(rng: random.Random) -> Iterator[Row]:
    for key in range(1, COMMENTS + 1):
        yield key, rng.randint(1, POSTS), rng.randint(1, USERS), moment(key * 30), rng.randrange(100)


def tags(_: random.Random) -> Iterator[Row]:
    return ((key, f"tag-{key}") for key in range(1, TAGS + 1))


def post_tags(rng: random.Random) -> Iterator[Row]:
    return ((post, tag) for post in range(10, POSTS + 1, 10) for tag in sorted(rng.sample(range(1, TAGS + 1), 2)))


def readings(rng: random.Random) -> Iterator[Row]:
    return ((*key, rng.randrange(1000)) for key in product(range(1, 5), range(1, 4), range(1, 1251)))


def products(rng: random.Random) -> Iterator[Row]:
    for key in range(1, 5001):
        texts = f"{key:06}", f"{word(rng).title()} {key}", f"{word(rng, 6)}/{key}", f'{{"model": "m{key % 1000}"}}'
        if key == KNOWN_KEY:
            texts = texts[0], f"Kalemino {key}", f"kaleminobade/{key}", texts[3]
        numbers = rng.randrange(100_000) / 100, rng.randrange(100_000) / 8, rng.randrange(100)
        yield key, *texts, *numbers, moment(key * 720)[:10], moment(key * 60), rng.randrange(70), rng.randrange(70)


def bands(_: random.Random) -> Iterator[Row]:
    return ((key, key * 10, key * 10 + 9) for key in range(1, 5001))


def jobs(rng: random.Random) -> Iterator[Row]:
    return ((key, int(key <= 2000), rng.randrange(10), moment(key), 0) for key in range(1, 6001))


TABLES = [
    Table(
        "users",
        """id INT PRIMARY KEY, email VARCHAR(60) NOT NULL UNIQUE, name VARCHAR(40) NOT NULL,
        handle VARCHAR(40) COLLATE utf8mb4_bin NOT NULL, city VARCHAR(40) COLLATE utf8mb4_general_ci NOT NULL,
        street VARCHAR(40) COLLATE utf8mb4_unicode_ci NOT NULL, legacy VARCHAR(40) CHARACTER SET latin1 NOT NULL,
        token VARBINARY(40) NOT NULL, manager_id INT, country INT NOT NULL, active TINYINT(1) NOT NULL,
        hits INT NOT NULL, KEY (name), KEY (handle), KEY (city), KEY (street), KEY (legacy), KEY (token),
        KEY (manager_id), KEY by_country (country, name)""",
        users,
    ),
    Table(
        "posts",
        """id BIGINT PRIMARY KEY, author_id INT NOT NULL, editor_id INT, status VARCHAR(12) NOT NULL,
        created DATETIME NOT NULL, deleted DATETIME, category INT NOT NULL, score INT NOT NULL, views INT NOT NULL,
        title VARCHAR(40) NOT NULL, KEY by_author (author_id, created), KEY (editor_id), KEY (created), KEY (deleted),
        KEY by_status (status, created), KEY by_category (category, score)""",
        posts,
    ),
    Table(
        "comments",
        """id INT PRIMARY KEY, post_id BIGINT NOT NULL, user_id INT NOT NULL, created DATETIME NOT NULL,
        likes INT NOT NULL, KEY (post_id), KEY (user_id)""",
        comments,
    ),
    Table("tags", "id INT PRIMARY KEY, name VARCHAR(20) NOT NULL UNIQUE", tags),
    Table("post_tags", "post_id BIGINT, tag_id INT, PRIMARY KEY (post_id, tag_id), KEY (tag_id)", post_tags),
    Table("readings", "site INT, sensor INT, seq INT, level INT NOT NULL, PRIMARY KEY (site, sensor, seq)", readings),
    Table(
        "products",
        """id INT UNSIGNED PRIMARY KEY, sku CHAR(6) NOT NULL UNIQUE, title VARCHAR(40) NOT NULL,
        url VARCHAR(200) NOT NULL, details JSON NOT NULL, price DECIMAL(10, 2) NOT NULL, weight DOUBLE NOT NULL,
        stock INT NOT NULL, released DATE NOT NULL, updated TIMESTAMP NOT NULL, brand INT NOT NULL, color INT NOT NULL,
        worth DECIMAL(16, 2) AS (price * stock) STORED, model VARCHAR(10) AS (details ->> '$.model') VIRTUAL,
        KEY by_title ((LOWER(title))), KEY (url(8)), KEY (price), KEY (weight), KEY (released), KEY (updated),
        KEY (brand), KEY (color), KEY (worth), KEY (model), KEY by_stock (stock, price DESC)""",
        products,
        "(id, sku, title, url, details, price, weight, stock, released, updated, brand, color)",
    ),
    Table("bands", "id INT PRIMARY KEY, low INT NOT NULL, high INT NOT NULL, UNIQUE (low), KEY (high)", bands),
    Table(
        "jobs",
        """id INT PRIMARY KEY, state INT NOT NULL, priority INT NOT NULL, run_at DATETIME NOT NULL,
        attempts INT NOT NULL, KEY (state, priority, id), KEY (run_at)""",
        jobs,
    ),
]

VIEWS = {
    "published": "SELECT id, author_id, created, title FROM posts WHERE status = 'published'",
    "bylines": "SELECT p.id, p.created, p.author_id, u.name FROM posts p JOIN users u ON u.id = p.author_id",
    "post_counts": "SELECT author_id, COUNT(*) AS n FROM posts GROUP BY author_id",
    "activity": "SELECT id, author_id AS user_id FROM posts UNION ALL SELECT id, user_id FROM comments",
}


def literal(value: float | str | None) -> str:
    return "NULL" if value is None else repr(value)


def setup() -> Iterator[str]:
    """Yields the statements that create, fill and analyze the tables."""
    for table in TABLES:
        yield f"CREATE TABLE {table.name} ({table.definition})"
        rows = [f"({','.join(map(literal, row))})" for row in table.rows(random.Random(table.name))]
        for start in range(0, len(rows), ROWS_PER_INSERT):
            yield f"INSERT INTO {table.name} {table.columns} VALUES {','.join(rows[start : start + ROWS_PER_INSERT])}"
    for name, query in VIEWS.items():
        yield f"CREATE VIEW {name} AS {query}"
    for table in TABLES:
        yield f"ANALYZE TABLE {table.name}"
