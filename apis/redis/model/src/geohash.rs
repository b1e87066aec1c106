//! Positions on earth as 52-bit geohashes. The hashes of nearby positions usually share a prefix. So if a sorted set
//! uses the hashes as scores, nearby positions can be found with range queries.
//!
//! The earth is halved 26 times by longitude and 26 times by latitude, alternating between the two. A [`Cell`] is the
//! area that remains after some of these steps. The hashes of all positions in a cell form one interval.

use libm::{asin, cos, sin};

use crate::rules::Rules;

/// The number of halvings in each direction.
const STEPS: u32 = 26;
/// The latitude at which a square Mercator map ends.
const LATITUDE_MAX: f64 = 85.051_128_78;
const LONGITUDE_MAX: f64 = 180.0;
const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;
/// Half the length of the equator on this map.
const MAP_HALF_METERS: f64 = 20_037_726.37;

/// A position.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

/// The area of a search.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Shape {
    Circle { radius_meters: f64 },
    Rectangle { width_meters: f64, height_meters: f64 },
}

/// A cell of the grid after a number of halvings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cell {
    /// The position in the grid, from west to east and from south to north.
    column: u32,
    row: u32,
    steps: u32,
}

/// Inserts a zero bit after each bit of `number`.
fn spread(number: u32) -> u64 {
    (0..32).fold(0, |spread, bit| spread | (u64::from(number >> bit & 1) << (2 * bit)))
}

/// The inverse of [`spread`].
fn gathered(number: u64) -> u32 {
    (0..32).fold(0, |gathered, bit| gathered | (((number >> (2 * bit) & 1) as u32) << bit))
}

impl Cell {
    /// The cell that contains `point` after `steps` halvings of a map that ends at `latitude_max`.
    fn of(point: Point, latitude_max: f64, steps: u32) -> Cell {
        let place =
            |at: f64, end: f64| ((at + end) / (end * 2.0) * f64::from(1u32 << steps)) as u32;
        let column = place(point.longitude, LONGITUDE_MAX);
        Cell { column, row: place(point.latitude, latitude_max), steps }
    }

    fn number(self) -> u64 {
        spread(self.row) | spread(self.column) << 1
    }

    /// The half-open range of the hashes in the cell.
    fn places(self) -> (u64, u64) {
        let free = 2 * (STEPS - self.steps);
        (self.number() << free, (self.number() + 1) << free)
    }

    /// The cell at this offset to the east and to the north. The grid wraps around.
    fn beside(self, (east, north): (i32, i32)) -> Cell {
        let mask = (1 << self.steps) - 1;
        let moved = |at: u32, by: i32| at.wrapping_add_signed(by) & mask;
        Cell { column: moved(self.column, east), row: moved(self.row, north), ..self }
    }

    /// The south-western and north-eastern corners.
    fn corners(self) -> (Point, Point) {
        let edge =
            |at: u32, end: f64| -end + f64::from(at) / f64::from(1u32 << self.steps) * (end * 2.0);
        let corner = |column, row| Point {
            longitude: edge(column, LONGITUDE_MAX),
            latitude: edge(row, LATITUDE_MAX),
        };
        // Wrap on overflow: ZADD can set scores that are not valid geohashes, whose cells are outside the grid.
        let next = |at: u32| at.wrapping_add(1);
        (corner(self.column, self.row), corner(next(self.column), next(self.row)))
    }
}

impl Point {
    /// Creates a position; `None` if it is outside the map.
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Point> {
        let is_there = longitude.abs() <= LONGITUDE_MAX && latitude.abs() <= LATITUDE_MAX;
        is_there.then_some(Point { longitude, latitude })
    }

    /// The geohash of 52 bits.
    pub(crate) fn number(self) -> u64 {
        Cell::of(self, LATITUDE_MAX, STEPS).number()
    }

    /// The centre of the cell with this hash.
    pub(crate) fn from_number(number: u64) -> Point {
        let cell = Cell { column: gathered(number >> 1), row: gathered(number), steps: STEPS };
        let (low, high) = cell.corners();
        let middle = |low: f64, high: f64, end: f64| ((low + high) / 2.0).clamp(-end, end);
        Point {
            longitude: middle(low.longitude, high.longitude, LONGITUDE_MAX),
            latitude: middle(low.latitude, high.latitude, LATITUDE_MAX),
        }
    }

    /// The standard geohash string, whose map extends to the poles.
    pub(crate) fn name(self) -> String {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let number = Cell::of(self, 90.0, STEPS).number();
        let letter =
            |at: u32| char::from(LETTERS[(number >> (2 * STEPS - 5 * (at + 1)) & 31) as usize]);
        // The last character is always `0`, because the hash has no bits left for it.
        (0..10).map(letter).chain(['0']).collect()
    }

    /// The great-circle distance to `other`, in metres. At feature level 1, it is NaN for some antipodal positions.
    pub(crate) fn distance(self, other: Point, rules: Rules) -> f64 {
        let across = sin((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0);
        if across == 0.0 {
            return self.distance_north(other);
        }
        let here = self.latitude.to_radians();
        let there = other.latitude.to_radians();
        let up = sin((there - here) / 2.0);
        let chord = up * up + cos(here) * cos(there) * across * across;
        // From feature level 2 on, clamp the sine to 1. For antipodal positions, rounding can push it just above 1,
        // where the arc sine is undefined.
        let sine_max = if rules >= Rules::Level2 { 1.0 } else { f64::INFINITY };
        2.0 * EARTH_RADIUS_METERS * asin(chord.sqrt().min(sine_max))
    }

    fn distance_north(self, other: Point) -> f64 {
        EARTH_RADIUS_METERS * (other.latitude.to_radians() - self.latitude.to_radians()).abs()
    }
}

impl Shape {
    /// Half the width and half the height.
    fn halves(self) -> (f64, f64) {
        match self {
            Shape::Circle { radius_meters } => (radius_meters, radius_meters),
            Shape::Rectangle { width_meters, height_meters } => {
                (width_meters / 2.0, height_meters / 2.0)
            }
        }
    }

    /// The distance from `center` to `point`; `None` if `point` is outside this area around `center`.
    pub(crate) fn distance_within(self, center: Point, point: Point, rules: Rules) -> Option<f64> {
        let distance = center.distance(point, rules);
        let is_within = match self {
            Shape::Circle { radius_meters } => distance <= radius_meters,
            Shape::Rectangle { width_meters, height_meters } => {
                let beside = Point { longitude: center.longitude, ..point };
                center.distance_north(point) <= height_meters / 2.0
                    && point.distance(beside, rules) <= width_meters / 2.0
            }
        };
        is_within.then_some(distance)
    }

    /// Intervals of hashes that cover this area around `center`. The intervals also contain positions outside the area.
    pub(crate) fn places(self, center: Point, rules: Rules) -> Vec<(u64, u64)> {
        let (low, high) = self.bounds(center);
        let mut steps = self.steps(center.latitude);
        let is_too_small = |steps| {
            let cell = Cell::of(center, LATITUDE_MAX, steps);
            let south_west = cell.beside((-1, -1)).corners().0;
            let north_east = cell.beside((1, 1)).corners().1;
            north_east.latitude < high.latitude
                || south_west.latitude > low.latitude
                || north_east.longitude < high.longitude
                || south_west.longitude > low.longitude
        };
        if steps > 1 && is_too_small(steps) {
            steps -= 1;
        }
        let cell = Cell::of(center, LATITUDE_MAX, steps);
        let (south_west, north_east) = cell.corners();
        let is_needed = |(east, north): (i32, i32)| {
            // With fewer than two halvings, the neighbouring cells wrap around the grid, so search all neighbours.
            steps < 2
                || !(north < 0 && south_west.latitude < low.latitude
                    || north > 0 && north_east.latitude > high.latitude
                    || east < 0 && south_west.longitude < low.longitude
                    || east > 0 && north_east.longitude > high.longitude)
        };
        let around = [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        let mut cells: Vec<Cell> = Vec::new();
        let beside = |to| match to {
            // If the centre is exactly on the eastern or northern edge of the map, its cell lies outside the grid. Do
            // not wrap this cell around to the opposite edge, because the stored positions on these edges also have
            // hashes outside the grid.
            (0, 0) if rules >= Rules::Level2 => cell,
            to => cell.beside(to),
        };
        for neighbour in around.into_iter().filter(|to| is_needed(*to)).map(beside) {
            if !cells.contains(&neighbour) {
                cells.push(neighbour);
            }
        }
        cells.into_iter().map(Cell::places).collect()
    }

    /// The south-western and north-eastern corners of the bounding box around `center`.
    fn bounds(self, center: Point) -> (Point, Point) {
        let (across, up) = self.halves();
        let north = (up / EARTH_RADIUS_METERS).to_degrees();
        // Use the edge that is nearer to the pole, where the same distance spans more degrees of longitude.
        let edge = center.latitude + if center.latitude < 0.0 { -north } else { north };
        let east = (across / EARTH_RADIUS_METERS / cos(edge.to_radians())).to_degrees();
        let corner = |side: f64| Point {
            longitude: center.longitude + side * east,
            latitude: center.latitude + side * north,
        };
        (corner(-1.0), corner(1.0))
    }

    /// Chooses the cell size for a search, as a number of halvings. At this size, a cell and its neighbours are usually
    /// just large enough to cover the area.
    fn steps(self, latitude: f64) -> u32 {
        let mut reach = match self {
            Shape::Circle { radius_meters } => radius_meters,
            Shape::Rectangle { .. } => {
                let (across, up) = self.halves();
                (across * across + up * up).sqrt()
            }
        };
        if reach == 0.0 {
            return STEPS;
        }
        let mut steps = 1;
        while reach < MAP_HALF_METERS {
            reach *= 2.0;
            steps += 1;
        }
        let near_pole = i32::from(latitude.abs() > 66.0) + i32::from(latitude.abs() > 80.0);
        (steps - 2 - near_pole).clamp(1, STEPS as i32).unsigned_abs()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn geohashes_equal_redis() {
        let palermo = Point::new(13.361389, 38.115556).unwrap();
        let catania = Point::new(15.087269, 37.502669).unwrap();
        assert_eq!(palermo.number(), 3479099956230698);
        assert_eq!(Point::from_number(palermo.number()).name(), "sqc8b49rny0");
        let (one, other) = [palermo, catania].map(|it| Point::from_number(it.number())).into();
        assert_eq!(format!("{:.4}", one.distance(other, Rules::Level2)), "166274.1516");
        assert_eq!(Point::new(1.0, 86.0), None);
        let edge = Point { longitude: LONGITUDE_MAX, latitude: LATITUDE_MAX };
        assert_eq!(Point::from_number(f64::INFINITY as u64), edge);
    }

    #[test]
    fn intervals_cover_the_search_area() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut point = |near: Option<Point>| {
            let mut at = |middle: f64, end: f64| {
                let away = if near.is_some() {
                    random.f64() * 4.0 - 2.0
                } else {
                    (random.f64() * 2.0 - 1.0) * end
                };
                (middle + away).clamp(-end, end)
            };
            let middle = near.unwrap_or(Point { longitude: 0.0, latitude: 0.0 });
            Point { longitude: at(middle.longitude, 180.0), latitude: at(middle.latitude, 84.0) }
        };
        let mut found = 0;
        for turn in 0..20_000 {
            let center = point(None);
            let other = point(Some(center));
            let reach = f64::from(1u32 << (turn % 21));
            let shape = if turn % 2 == 0 {
                Shape::Circle { radius_meters: reach }
            } else {
                Shape::Rectangle { width_meters: reach, height_meters: reach / 3.0 }
            };
            if shape.distance_within(center, other, Rules::Level2).is_none() {
                continue;
            }
            found += 1;
            let number = other.number();
            let is_there = shape
                .places(center, Rules::Level2)
                .iter()
                .any(|(from, to)| (*from..*to).contains(&number));
            // As in Redis, positions beyond the edge of the map are not always found.
            let is_at_end = center.longitude.abs() > 160.0;
            assert!(is_there || is_at_end, "{other:?} in {shape:?} around {center:?}");
        }
        assert!(found > 100, "{found} were within");
    }
}
