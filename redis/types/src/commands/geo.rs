//! Geo commands. They work on sorted sets whose scores are [positions](crate::geohash).

use super::{Listing, is, sorted_set};
use crate::{
    fault::{Fault, MAX_EXCERPT, Result, excerpt},
    geohash::{LATITUDE_MAX, LONGITUDE_MAX, Point, Shape},
    number,
    resp::Output,
    value::{SortedSet, Value},
};

fn parse_point(longitude: &[u8], latitude: &[u8]) -> Result<Point> {
    let (longitude, latitude) = (number::float(longitude)?, number::float(latitude)?);
    if longitude.abs() > LONGITUDE_MAX || latitude.abs() > LATITUDE_MAX {
        return Err(Fault::reply(format!(
            "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
        )));
    }
    Ok(Point { longitude, latitude })
}

/// The meters in a unit.
fn parse_unit(word: &[u8]) -> Result<f64> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let unit = units.into_iter().find_map(|(name, meters)| is(word, name).then_some(meters));
    unit.ok_or_else(|| Fault::reply("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn parse_length(text: &[u8], name: &str) -> Result<f64> {
    number::float(text).map_err(|_| Fault::reply(format!("ERR need numeric {name}")))
}

/// Returns the shape and its unit.
fn parse_circle(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64)> {
    let radius = parse_length(radius, "radius")?;
    if radius < 0.0 {
        return Err(Fault::reply("ERR radius cannot be negative"));
    }
    parse_unit(unit).map(|unit| (Shape::Circle { radius: radius * unit }, unit))
}

fn parse_box(width: &[u8], height: &[u8], unit: &[u8]) -> Result<(Shape, f64)> {
    let (width, height) = (parse_length(width, "width")?, parse_length(height, "height")?);
    if width < 0.0 || height < 0.0 {
        return Err(Fault::reply("ERR height or width cannot be negative"));
    }
    parse_unit(unit).map(|unit| (Shape::Box { width: width * unit, height: height * unit }, unit))
}

fn position(set: &SortedSet<'_, '_>, member: &[u8]) -> Result<Option<Point>> {
    Ok(set.score(member)?.map(Point::of_score))
}

/// The center of a search around a member. Any point will do in an empty set.
fn center_at(set: &SortedSet<'_, '_>, member: &[u8]) -> Result<Point> {
    let center = position(set, member)?.or(set.is_empty().then(Point::default));
    center.ok_or_else(|| Fault::reply("ERR could not decode requested zset member"))
}

fn write_point(point: Point, out: &mut Output) {
    out.array(2);
    for degrees in [point.longitude, point.latitude] {
        out.decimal(format!("{degrees:.17}").trim_end_matches('0').trim_end_matches('.'));
    }
}

fn write_distance(distance: f64, out: &mut Output) {
    out.bulk(format!("{distance:.4}").as_bytes());
}

pub(crate) fn geoadd(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let count =
        args[2..].iter().take_while(|word| ["nx", "xx", "ch"].iter().any(|name| is(word, name))).count();
    let (options, items) = args.split_at(2 + count);
    let (items, []) = items.as_chunks() else { return Err(Fault::SYNTAX) };
    if ["nx", "xx"].iter().all(|name| options[2..].iter().any(|word| is(word, name))) {
        return Err(Fault::SYNTAX);
    }
    let scores = items
        .iter()
        .map(|[longitude, latitude, _]| Ok(parse_point(longitude, latitude)?.score().to_string()));
    let (scores, mut zadd) = (scores.collect::<Result<Vec<_>>>()?, options.to_vec());
    zadd.extend(scores.iter().zip(items).flat_map(|(score, [.., member])| [score.as_bytes(), member]));
    sorted_set::zadd(value, &zadd, out)
}

pub(crate) fn geopos(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let set = value.sorted_set()?;
    out.array(args.len() as u64 - 2);
    for member in &args[2..] {
        match position(&set, member)? {
            Some(point) => write_point(point, out),
            None => out.null_array(),
        }
    }
    Ok(())
}

pub(crate) fn geohash(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let set = value.sorted_set()?;
    out.array(args.len() as u64 - 2);
    for member in &args[2..] {
        out.optional(position(&set, member)?.map(Point::geohash).as_ref().map(|hash| &hash[..]));
    }
    Ok(())
}

pub(crate) fn geodist(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let unit = match args[4..] {
        [] => 1.0,
        [unit] => parse_unit(unit)?,
        _ => return Err(Fault::SYNTAX),
    };
    let set = value.sorted_set()?;
    match position(&set, args[2])?.zip(position(&set, args[3])?) {
        Some((from, to)) => write_distance(from.distance(to) / unit, out),
        None => out.null(),
    }
    Ok(())
}

/// A search. One that stores its result replies with the members and their new scores, and the API node stores them.
#[derive(Default)]
struct Search {
    /// Whether the command is GEOSEARCH or GEOSEARCHSTORE, which take the center and the shape as options.
    is_general: bool,
    /// Whether the command has the options STORE and STOREDIST.
    may_store: bool,
    stores: bool,
    stores_distance: bool,
    /// With whether it is a member's.
    center: Option<(Point, bool)>,
    /// With the meters in its unit.
    shape: Option<(Shape, f64)>,
    is_descending: Option<bool>,
    count: Option<usize>,
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_position: bool,
}

struct Found {
    member: Vec<u8>,
    score: f64,
    distance: f64,
}

impl Search {
    fn parse(&mut self, mut words: &[&[u8]], set: &SortedSet<'_, '_>) -> Result<()> {
        while let Some(word) = words.split_off_first() {
            let (from_member, is_circle) = (
                self.center.map(|(_, is_member)| is_member),
                self.shape.map(|(shape, _)| matches!(shape, Shape::Circle { .. })),
            );
            let mut used = 0;
            match (&word.to_ascii_lowercase()[..], words) {
                (b"withdist", _) => self.with_distance = true,
                (b"withhash", _) => self.with_hash = true,
                (b"withcoord", _) => self.with_position = true,
                (b"any", _) => self.takes_any = true,
                (order @ (b"asc" | b"desc"), _) => self.is_descending = Some(order == b"desc"),
                (b"count", [count, ..]) => {
                    let count = usize::try_from(number::integer(count)?).ok().filter(|&count| count > 0);
                    (self.count, used) =
                        (Some(count.ok_or_else(|| Fault::reply("ERR COUNT must be > 0"))?), 1);
                }
                (option @ (b"store" | b"storedist"), [_, ..]) if self.may_store => {
                    (self.stores, self.stores_distance, used) = (true, option == b"storedist", 1);
                }
                _ if !self.is_general => return Err(Fault::SYNTAX),
                (b"storedist", _) if self.stores => self.stores_distance = true,
                (b"frommember", [member, ..]) if from_member != Some(false) => {
                    (self.center, used) = (Some((center_at(set, member)?, true)), 1);
                }
                (b"fromlonlat", [longitude, latitude, ..]) if from_member != Some(true) => {
                    (self.center, used) = (Some((parse_point(longitude, latitude)?, false)), 2);
                }
                (b"byradius", [radius, unit, ..]) if is_circle != Some(false) => {
                    (self.shape, used) = (Some(parse_circle(radius, unit)?), 2);
                }
                (b"bybox", [width, height, unit, ..]) if is_circle != Some(true) => {
                    (self.shape, used) = (Some(parse_box(width, height, unit)?), 3);
                }
                _ => return Err(Fault::SYNTAX),
            }
            words = &words[used..];
        }
        Ok(())
    }

    fn run(
        mut self,
        set: &SortedSet<'_, '_>,
        name: &[u8],
        options: &[&[u8]],
        out: &mut Output,
    ) -> Result<()> {
        self.parse(options, set)?;
        let details: u64 =
            [self.with_distance, self.with_hash, self.with_position].into_iter().map(u64::from).sum();
        if self.stores && details > 0 {
            let subject = if self.is_general { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return Err(Fault::reply(format!(
                "ERR {subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        let missing = |options: &str| {
            Fault::reply(format!(
                "ERR exactly one of {options} can be specified for {}",
                excerpt(name, MAX_EXCERPT)
            ))
        };
        let (center, _) = self.center.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
        let (shape, unit) = self.shape.ok_or_else(|| missing("BYRADIUS and BYBOX"))?;
        if self.takes_any && self.count.is_none() {
            return Err(Fault::reply("ERR the ANY argument requires COUNT argument"));
        }
        let mut found =
            find(set, center, shape, self.count.filter(|_| self.takes_any).unwrap_or(usize::MAX))?;
        match self.is_descending.or((self.count.is_some() && !self.takes_any).then_some(false)) {
            Some(false) => found.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
            Some(true) => found.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
            None => {}
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
        let listing = Listing::new(self.stores, out);
        listing.header(found.len() as u64, out);
        for Found { member, score, distance } in found {
            if details > 0 {
                out.array(1 + details);
            }
            listing.entry(&member, out, |out| {
                out.double(if self.stores_distance { distance / unit } else { score })
            });
            if self.with_distance {
                write_distance(distance / unit, out);
            }
            if self.with_hash {
                out.integer(score as i64);
            }
            if self.with_position {
                write_point(Point::of_score(score), out);
            }
        }
        Ok(())
    }
}

/// The first members within a shape.
fn find(set: &SortedSet<'_, '_>, center: Point, shape: Shape, most: usize) -> Result<Vec<Found>> {
    let mut found = Vec::new();
    for scores in shape.cover(center) {
        set.each(set.rank(scores.start, b"")?..set.rank(scores.end, b"")?, false, |member, score| {
            let distance =
                shape.distance_within(center, Point::of_score(score)).filter(|_| found.len() < most);
            found.extend(distance.map(|distance| Found { member: member.to_vec(), score, distance }));
            Ok(found.len() < most)
        })?;
    }
    Ok(found)
}

/// Internal commands store their results.
fn is_internal(args: &[&[u8]]) -> bool {
    args[0].starts_with(b"_")
}

/// GEORADIUS_RO, and `_georadius` with the options of GEORADIUS.
pub(crate) fn georadius(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let set = value.sorted_set()?;
    let (center, shape) =
        (Some((parse_point(args[2], args[3])?, false)), Some(parse_circle(args[4], args[5])?));
    Search { may_store: is_internal(args), center, shape, ..Search::default() }.run(
        &set,
        args[0],
        &args[6..],
        out,
    )
}

/// GEORADIUSBYMEMBER_RO, and `_georadiusbymember` with the options of GEORADIUSBYMEMBER.
pub(crate) fn georadiusbymember(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let set = value.sorted_set()?;
    let center = Some((center_at(&set, args[2])?, true));
    // Redis ignores the radius if the key is absent.
    let shape = Some(if set.is_empty() { parse_circle(b"0", b"m") } else { parse_circle(args[3], args[4]) }?);
    Search { may_store: is_internal(args), center, shape, ..Search::default() }.run(
        &set,
        args[0],
        &args[5..],
        out,
    )
}

/// GEOSEARCH, and `_geosearchstore` with the source and the options of GEOSEARCHSTORE.
pub(crate) fn geosearch(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let search = Search { is_general: true, stores: is_internal(args), ..Search::default() };
    let name: &[u8] = if search.stores { b"GEOSEARCHSTORE" } else { b"GEOSEARCH" };
    search.run(&value.sorted_set()?, name, &args[2..], out)
}
