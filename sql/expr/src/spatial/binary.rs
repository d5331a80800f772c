//! Well-known binary, in two dimensions.

use geo::{Coord, Geometry, LineString, Point};
use twofold_proto::wire::{Reader, Writer};

use super::{DEPTH_MAX, Shape, collection, coord, kind_of, line, members, polygon, rings};

impl Shape {
    /// Reads a stored value.
    pub(super) fn decode(bytes: &[u8]) -> Option<Shape> {
        let (srid, rest) = bytes.split_first_chunk()?;
        Some(Shape { srid: u32::from_le_bytes(*srid), geometry: parse(rest)? })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.srid.to_le_bytes().to_vec();
        write(&self.geometry, &mut bytes);
        bytes
    }
}

pub(super) fn parse(bytes: &[u8]) -> Option<Geometry> {
    let mut input = Input { reader: Reader::new(bytes, "geometry"), is_big_endian: false };
    input.geometry(0).filter(|_| input.reader.is_empty())
}

struct Input<'b> {
    reader: Reader<'b>,
    is_big_endian: bool,
}

impl Input<'_> {
    fn little_endian<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = self.reader.array().ok()?;
        if self.is_big_endian {
            bytes.reverse();
        }
        Some(bytes)
    }

    fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..u32::from_le_bytes(self.little_endian()?)).map(|_| read(self)).collect()
    }

    fn coord(&mut self) -> Option<Coord> {
        coord(f64::from_le_bytes(self.little_endian()?), f64::from_le_bytes(self.little_endian()?))
    }

    fn line(&mut self) -> Option<LineString> {
        line(self.list(Self::coord)?)
    }

    fn geometry(&mut self, depth: usize) -> Option<Geometry> {
        self.is_big_endian = self.reader.u8().ok().filter(|order| *order <= 1)? == 0;
        match u32::from_le_bytes(self.little_endian()?) {
            1 => Some(Point(self.coord()?).into()),
            2 => Some(self.line()?.into()),
            3 => Some(polygon(self.list(Self::line)?)?.into()),
            kind @ 4..=7 if depth < DEPTH_MAX => {
                collection(kind as usize, self.list(|input| input.geometry(depth + 1))?)
            }
            _ => None,
        }
    }
}

pub(super) fn write(geometry: &Geometry, out: &mut Vec<u8>) {
    fn put_coord(coord: Coord, out: &mut Vec<u8>) {
        out.put(&coord.x.to_le_bytes());
        out.put(&coord.y.to_le_bytes());
    }
    fn put_line(line: &LineString, out: &mut Vec<u8>) {
        out.put(&(line.0.len() as u32).to_le_bytes());
        line.coords().for_each(|coord| put_coord(*coord, out));
    }
    out.put_u8(1);
    out.put(&(kind_of(geometry) as u32).to_le_bytes());
    match geometry {
        Geometry::Point(point) => put_coord(point.0, out),
        Geometry::LineString(line) => put_line(line, out),
        Geometry::Polygon(polygon) => {
            out.put(&(rings(polygon).count() as u32).to_le_bytes());
            rings(polygon).for_each(|ring| put_line(ring, out));
        }
        other => {
            let members = members(other);
            out.put(&(members.len() as u32).to_le_bytes());
            members.iter().for_each(|member| write(member, out));
        }
    }
}
