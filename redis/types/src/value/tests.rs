use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::tree::page;

/// The rows of one key.
#[derive(Clone, Debug, Default)]
struct Rows {
    head: Option<Vec<u8>>,
    pages: BTreeMap<(u64, u64), Vec<u8>>,
    steps: u64,
    /// Whether the cluster version predates buffers.
    is_old: bool,
}

impl PageSource for Rows {
    fn page(&self, generation: u64, number: u64) -> Option<&[u8]> {
        self.pages.get(&(generation, number)).map(Vec::as_slice)
    }
}

impl Rows {
    /// Runs a change as a worker does. Returns how many pages it wrote.
    fn step(&mut self, change: impl FnOnce(&mut Value<'_>) -> Result<()>) -> Result<usize> {
        self.steps += 1;
        let (mut value, mut body) = (Value::absent(1, self.steps << 32, Limits::OWNED), Vec::new());
        value.buffer_bytes = if self.is_old { 0 } else { BUFFER_BYTES };
        if let Some(head) = &self.head {
            value.open(head, None, Some(&*self));
        }
        change(&mut value)?;
        let exists = value.encode(&mut body)?;
        let (generation, changed) = value.into_pages();
        let written = changed.len();
        self.head = exists.then_some(body);
        for (number, page) in changed {
            match page {
                Some(page) => self.pages.insert((generation, number), page),
                None => self.pages.remove(&(generation, number)),
            };
        }
        Ok(written)
    }

    /// The bytes in the buffers of all trees.
    fn buffered_bytes(&self) -> usize {
        let head = KeyHead::of_body(self.head.as_ref().unwrap()).unwrap();
        let pages = self.pages.values().map(Vec::as_slice).chain([head.root]).filter(|page| page[0] > 0);
        pages.flat_map(page::entries).map(|entry| entry.unwrap().buffer().len()).sum()
    }

    /// Gives each of these members a random score, in one step.
    fn rescore(&mut self, mut numbers: impl Iterator<Item = u64>, random: &mut Random) -> usize {
        let mut add = |value: &mut Value<'_>, number: u64| {
            let member = format!("element:{number:012}");
            value.sorted_set()?.insert(member.as_bytes(), random.below(1 << 20) as f64).map(drop)
        };
        self.step(|value| numbers.try_for_each(|number| add(value, number))).unwrap()
    }

    /// The sweeper frees only whole generations, so the current one must have no unreachable page.
    fn assert_no_leak(&self) {
        let Some(head) = self.head.as_deref().map(|body| KeyHead::of_body(body).unwrap()) else { return };
        let (mut open, mut reached) = (head.pages().unwrap(), BTreeSet::new());
        while let Some(number) = open.pop() {
            assert!(reached.insert(number));
            open.extend(
                page::children(&self.pages[&(head.generation, number)])
                    .unwrap()
                    .iter()
                    .map(|child| child.page),
            );
        }
        assert_eq!(self.pages.keys().filter(|key| key.0 == head.generation).count(), reached.len());
    }
}

/// Some members are longer than a page and share a long prefix.
fn member(number: u64) -> Vec<u8> {
    format!("{number:0width$}", width = if number.is_multiple_of(7) { 700 } else { 20 }).into_bytes()
}

/// Whether a step adds rather than removes: values grow and shrink twice.
fn grows(step: u64, random: &mut Random) -> bool {
    random.one_in(10) != (step / 2500).is_multiple_of(2)
}

#[test]
fn a_list_matches_a_vector() {
    let (mut rows, mut model, mut random) = (Rows::default(), Vec::new(), Random::new(1));
    for step in 0..10_000 {
        let len = model.len() as u64;
        let at = [0, len, random.below(len + 1)][step as usize % 3];
        rows.step(|value| {
            let mut list = value.list()?;
            if grows(step, &mut random) {
                model.insert(at as usize, member(step));
                list.insert(at, &member(step))?;
            } else {
                let end = len.min(at + if random.one_in(40) { 60 } else { 1 });
                model.drain(at as usize..end as usize);
                list.remove(at..end)?;
            }
            assert_eq!(list.len(), model.len() as u64);
            let mut expected = model.iter().skip(at as usize / 2).take(9).rev();
            list.each(at / 2..at / 2 + 9, true, |element| {
                assert_eq!(element, expected.next().unwrap());
                Ok(true)
            })?;
            assert_eq!(expected.next(), None);
            Ok(())
        })
        .unwrap();
        if step.is_multiple_of(500) {
            rows.assert_no_leak();
        }
    }
}

#[test]
fn a_change_of_a_score_writes_less_than_two_pages_on_average() {
    let (mut rows, mut random) = (Rows::default(), Random::new(4));
    rows.rescore(0..20_000, &mut random);
    let written: usize =
        (0..5000).map(|_| rows.rescore([random.below(20_000)].into_iter(), &mut random)).sum();
    assert!(written < 2 * 5000, "{written}");
}

#[test]
fn an_earlier_version_gets_no_buffers() {
    let (mut rows, mut random) = (Rows { is_old: true, ..Rows::default() }, Random::new(5));
    rows.rescore((0..3000).chain(0..3000), &mut random);
    assert_eq!(rows.buffered_bytes(), 0);
    rows.is_old = false;
    rows.rescore(0..100, &mut random);
    assert_ne!(rows.buffered_bytes(), 0);
}

#[test]
fn the_stored_format_of_a_buffer_stays_readable() {
    let entry = |member: u8, value: &[u8]| {
        [&[9, value.len() as u8, 0x80, 0, 0, 0, 0, 0, 0, 0, member], value].concat()
    };
    let buffer = [entry(b'a', &[0]), entry(b'b', &[])].concat();
    let root = [&[1, 0, 10 + buffer.len() as u8, 7, 0, 0, 0, 0, 0, 2, 0, 0, 0][..], &buffer].concat();
    let leaf = [vec![0], entry(b'a', &[]), entry(b'c', &[])].concat();
    let fields = [&[3][..], &5u64.to_le_bytes(), &7u64.to_le_bytes(), &[2, root.len() as u8]].concat();
    let mut head = Vec::new();
    crate::layout::put_head_body(KeyType::SortedSet as u8, &[&fields, &root, page::EMPTY], &mut head);
    let (mut rows, mut members) =
        (Rows { head: Some(head), pages: [((5, 7), leaf)].into(), ..Rows::default() }, Vec::new());
    rows.step(|value| {
        value.sorted_set()?.each(0..2, false, |member, _| {
            members.extend_from_slice(member);
            Ok(true)
        })
    })
    .unwrap();
    assert_eq!(members, b"bc");
}

#[test]
fn a_removal_that_fails_halfway_counts_as_a_change() {
    let (mut value, name) = (Value::empty(1), |number: u32| format!("member{number}").into_bytes());
    (0..1000).try_for_each(|n| value.sorted_set()?.insert(&name(n), n.into()).map(drop)).unwrap();
    let (at, _) = value.members.seek_key(&value.pages, &head::hashed(&name(1)).0).unwrap();
    value.members.remove(&mut value.pages, at, 1).unwrap();
    let changes = value.changes();
    assert_eq!(value.sorted_set().unwrap().remove_ranks(0..2), Err(Fault::Corrupt));
    assert_ne!(value.changes(), changes, "callers would keep the value, which has lost a member");
}

#[test]
fn buffered_removals_free_their_pages() {
    let (mut rows, mut random) = (Rows::default(), Random::new(6));
    rows.rescore(0..10_000, &mut random);
    let remove = |value: &mut Value<'_>, number| {
        value.sorted_set()?.remove(format!("element:{number:012}").as_bytes())
    };
    rows.step(|value| (20..10_000).try_for_each(|number| remove(value, number).map(drop))).unwrap();
    rows.assert_no_leak();
    assert!(rows.pages.len() < 30, "{}", rows.pages.len());
}

#[test]
fn a_sorted_set_that_grows_at_an_end_has_full_leaves() {
    for direction in [1.0, -1.0] {
        let mut rows = Rows::default();
        let add = |value: &mut Value<'_>, n: u32| {
            value.sorted_set()?.insert(&n.to_be_bytes(), direction * f64::from(n))
        };
        rows.step(|value| (0..10_000).try_for_each(|number| add(value, number).map(drop))).unwrap();
        let is_ordered_leaf = |page: &&Vec<u8>| page[0] == 0 && page[2] == 0;
        let leaves = rows.pages.values().filter(is_ordered_leaf).count();
        assert!(leaves < 10_000 * 14 / 480, "{leaves}");
    }
}

#[test]
fn a_sorted_set_matches_an_ordered_map() {
    compare_sorted_set(member, 3000, 2);
    // Short members stay in the buffers.
    compare_sorted_set(|number| format!("{number:024}").into_bytes(), 3000, 3);
    compare_sorted_set(|number| format!("{number:060}").into_bytes(), 300, 4);
}

fn compare_sorted_set(member: fn(u64) -> Vec<u8>, members: u64, seed: u64) {
    let (mut rows, mut random) = (Rows::default(), Random::new(seed));
    let (mut scores, mut order) = (BTreeMap::new(), Vec::<(i32, Vec<u8>)>::new());
    for step in 0..10_000 {
        let (name, score) = (member(random.below(members)), random.below(9) as i32 - 4);
        rows.is_old = random.one_in(500);
        rows.step(|value| {
            let mut set = value.sorted_set()?;
            let old = scores.remove(&name);
            if let Some(old) = old {
                order.remove(order.binary_search(&(old, name.clone())).unwrap());
            }
            let rank = order.binary_search(&(score, name.clone())).unwrap_err();
            if grows(step, &mut random) {
                assert_eq!(set.insert(&name, score.into())?, old.map(f64::from));
                order.insert(rank, (score, name.clone()));
                scores.insert(name.clone(), score);
            } else {
                assert_eq!(set.remove(&name)?, old.is_some());
                let end = order.len().min(rank + if random.one_in(200) { 300 } else { step as usize % 2 });
                order.drain(rank..end).for_each(|(_, name)| _ = scores.remove(&name));
                set.remove_ranks(rank as u64..end as u64)?;
            }
            assert_eq!((set.len(), set.rank(score.into(), &name)?), (order.len() as u64, rank as u64));
            let (first, is_reversed, mut listed) = (random.below(set.len() + 1), step % 3 == 0, Vec::new());
            let ranks = first..set.len().min(first + if step % 100 == 0 { 3000 } else { 20 });
            set.each(ranks.clone(), is_reversed, |name, score| {
                listed.insert(if is_reversed { 0 } else { listed.len() }, (score as i32, name.to_vec()));
                Ok(true)
            })?;
            assert_eq!(listed, order[ranks.start as usize..ranks.end as usize]);
            if step.is_multiple_of(500) {
                let (mut cursor, mut found) = (0, BTreeMap::new());
                while let next @ 1.. = set.scan(cursor, 10, |name, score| {
                    assert!(found.insert(name.to_vec(), score as i32).is_none())
                })? {
                    cursor = next;
                }
                assert_eq!(found, scores);
            }
            Ok(())
        })
        .unwrap();
        if step.is_multiple_of(500) {
            rows.assert_no_leak();
        }
    }
}

#[test]
fn a_change_to_a_large_hash_writes_one_path() {
    let mut rows = Rows::default();
    rows.step(|value| {
        (0..30_000).try_for_each(|number| value.hash()?.insert(&member(number), b"1").map(drop))
    })
    .unwrap();
    assert_eq!(rows.step(|value| value.hash()?.insert(&member(1), b"2").map(drop)), Ok(1));
    assert!(rows.step(|value| value.hash()?.remove(&member(1)).map(drop)).unwrap() <= 5);
}

#[test]
fn a_sparse_string_stores_only_the_written_chunks() {
    let mut rows = Rows::default();
    rows.step(|value| value.set_string(b"abc")).unwrap();
    assert_eq!(rows.step(|value| value.string()?.write(80_000_000 - 1, b"xyz")), Ok(3));
    rows.step(|value| {
        assert_eq!(&*value.string()?.read(1..5)?, b"bc\0\0");
        assert_eq!(&*value.string()?.read(80_000_000 - 2..u64::MAX)?, b"\0xyz");
        Ok(())
    })
    .unwrap();
}

#[test]
fn damaged_rows_give_errors_and_never_panic() {
    let (mut intact, mut random, mut failures) = (Rows::default(), Random::new(3), 0);
    intact
        .step(|value| (0..60).try_for_each(|n| value.sorted_set()?.insert(&member(n), n as f64).map(drop)))
        .unwrap();
    for _ in 0..1500 {
        let mut rows = intact.clone();
        let place = random.below(2 * rows.pages.len() as u64) as usize;
        let bytes = rows.pages.values_mut().nth(place).or(rows.head.as_mut()).unwrap();
        let at = random.below(bytes.len() as u64) as usize;
        bytes[at] = *random.pick(&[0, 1, 2, 5, 0x80, 0xff]);
        let result = rows.step(|value| {
            let mut set = value.sorted_set()?;
            set.rank(30.0, b"")?;
            (0..20)
                .try_for_each(|_| set.insert(&member(random.below(90)), random.below(60) as f64).map(drop))?;
            set.remove_ranks(1..u64::MAX)
        });
        failures += usize::from(result.is_err());
    }
    assert!(failures > 500, "{failures}");
}
