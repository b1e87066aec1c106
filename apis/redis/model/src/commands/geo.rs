//! Geospatial commands: they work on sorted sets whose scores are geohashes (see the module `geohash`).

use bytes::Bytes;

use super::args::is;
use super::ranges::store;
use super::sorted::{Condition, set_scores};
use crate::geohash::{Point, Shape};
use crate::keyspace::sorted::Sorted;
use crate::keyspace::{View, Work};
use crate::meter::{self, Metering as _};
use crate::number::{float, integer};
use crate::reply::{Answer, Data, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "geoadd", -5, Write(geoadd), [DENYOOM], (1 1 1), Updates, Arguments, Never, Level1, "Adds members with their positions, or updates them.";
    "geodist", -4, Read(geodist), [], (1 1 1), Reads, Arguments, Never, Level1, "Returns the distance between two members.";
    "geohash", -2, Read(geohash), [], (1 1 1), Reads, Arguments, Never, Level1, "Returns the geohashes of members.";
    "geopos", -2, Read(geopos), [], (1 1 1), Reads, Arguments, Never, Level1, "Returns the positions of members.";
    "georadius", -6, Write(georadius), [DENYOOM], (1 1 1, Parsed(keys_of)), StoresInLast, SomeElements(60), Never, Level1, "Finds members around a position, and can store them.";
    "georadius_ro", -6, Read(georadius_ro), [], (1 1 1), Reads, SomeElements(60), Never, Level1, "Finds members around a position.";
    "georadiusbymember", -5, Write(georadiusbymember), [DENYOOM], (1 1 1, Parsed(keys_of)), StoresInLast, SomeElements(60), Never, Level1, "Finds members around another member, and can store them.";
    "georadiusbymember_ro", -5, Read(georadiusbymember_ro), [], (1 1 1), Reads, SomeElements(60), Never, Level1, "Finds members around another member.";
    "geosearch", -7, Read(geosearch), [], (1 1 1), Reads, SomeElements(60), Never, Level1, "Finds members in a circle or a rectangle.";
    "geosearchstore", -8, Write(geosearchstore), [DENYOOM], (1 2 1), StoresInFirst, Element(600), Never, Level1, "Stores the members in a circle or a rectangle.";
};

const NO_MEMBER: Error = Error::new("ERR could not decode requested zset member");

fn point(longitude: &[u8], latitude: &[u8]) -> Result<Point, Error> {
    let longitude = float(longitude)?;
    let latitude = float(latitude)?;
    Point::new(longitude, latitude).ok_or_else(|| {
        Error(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into())
    })
}

/// The length of a unit in metres.
fn meters(unit: &[u8]) -> Result<f64, Error> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let found = units.iter().find(|(name, _)| is(unit, name));
    found
        .map(|(_, meters)| *meters)
        .ok_or(Error::new("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn length(text: &[u8], what: &str) -> Result<f64, Error> {
    float(text).map_err(|_| Error(format!("ERR need numeric {what}").into()))
}

fn radius(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64), Error> {
    let radius = length(radius, "radius")?;
    if radius < 0.0 {
        return Err(Error::new("ERR radius cannot be negative"));
    }
    let unit = meters(unit)?;
    Ok((Shape::Circle { radius_meters: radius * unit }, unit))
}

/// A distance with four decimal places.
fn distance_reply(distance: f64) -> Reply {
    let rounded = (distance * 10_000.0).round_ties_even() as i64;
    Reply::text(format!("{}.{:04}", rounded / 10_000, rounded % 10_000))
}

fn degrees(degrees: f64) -> Reply {
    let text = format!("{degrees:.17}");
    let text = text.trim_end_matches('0').trim_end_matches('.');
    Reply::Double(if text == "-0" { "0" } else { text }.to_owned())
}

fn where_it_is(point: Point) -> Reply {
    if !meter::charge(1000, 160) {
        return Reply::Null;
    }
    Reply::Array(vec![degrees(point.longitude), degrees(point.latitude)])
}

fn place(sorted: Option<&Sorted>, member: &[u8]) -> Option<Point> {
    let score = sorted.and_then(|sorted| sorted.score(member))?;
    Some(Point::from_number(score as u64))
}

fn geoadd(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let (condition, options) = Condition::for_places(&args[2..])?;
    let (places, rest) = args[2 + options..].as_chunks::<3>();
    if !rest.is_empty() {
        return Err(Error::SYNTAX);
    }
    let numbered = places.iter().map(|[longitude, latitude, member]| {
        Ok((point(longitude, latitude)?.number() as f64, &member[..]))
    });
    let members: Result<Vec<(f64, &[u8])>, Error> = numbered.collect();
    set_scores(work, &args[1], &condition, &members?)
}

fn geodist(view: &View<'_>, args: Args<'_>) -> Answer {
    let unit = match &args[4..] {
        [] => 1.0,
        [unit] => meters(unit)?,
        _ => return Err(Error::SYNTAX),
    };
    let sorted = view.get::<Sorted>(&args[1])?;
    let both = place(sorted, &args[2]).zip(place(sorted, &args[3]));
    let distance = |(one, other): (Point, Point)| one.distance(other, view.space.rules) / unit;
    Ok(both.map(distance).map_or(Reply::Null, distance_reply))
}

fn geohash(view: &View<'_>, args: Args<'_>) -> Answer {
    let sorted = view.get::<Sorted>(&args[1])?;
    let name = |member: &Bytes| {
        place(sorted, member).map_or(Reply::Null, |point| Reply::text(point.name()))
    };
    Ok(Reply::Array(args[2..].iter().map(name).collect()))
}

fn geopos(view: &View<'_>, args: Args<'_>) -> Answer {
    let sorted = view.get::<Sorted>(&args[1])?;
    let one = |member: &Bytes| place(sorted, member).map_or(Reply::NullArray, where_it_is);
    Ok(Reply::Array(args[2..].iter().map(one).collect()))
}

/// The centre of a search.
#[derive(Clone, Copy)]
enum Center<'a> {
    Point(Point),
    Member(&'a [u8]),
}

/// The parsed arguments of a search.
#[derive(Default)]
struct GeoSearchArgs<'a> {
    rules: Rules,
    center: Option<Center<'a>>,
    /// The search area, and the unit of the returned distances, given as metres per unit.
    shape: Option<(Shape, f64)>,
    count: Option<usize>,
    /// Whether the search may return any matches rather than the nearest matches (the ANY option).
    takes_any: bool,
    /// True if the nearest positions come first, false if the furthest come first, and `None` if the result is not
    /// sorted.
    nearest_first: Option<bool>,
    with_distance: bool,
    with_number: bool,
    with_point: bool,
    to: Option<&'a Bytes>,
    stores_distance: bool,
}

/// A matching position.
struct Match<'a> {
    member: &'a Data,
    score: f64,
    point: Point,
    distance: f64,
}

/// The command's form, which determines its options besides the centre and the area.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// GEORADIUS and its variants. STORE is available unless the command is read-only.
    Radius {
        may_store: bool,
    },
    Search,
    SearchStore,
}

impl<'a> GeoSearchArgs<'a> {
    fn read(
        &mut self,
        form: Form,
        sorted: Option<&Sorted>,
        mut args: &'a [Bytes],
    ) -> Result<(), Error> {
        while let [option, rest @ ..] = args {
            args = match rest {
                _ if is(option, "WITHDIST") => self.also(|search| &mut search.with_distance, rest),
                _ if is(option, "WITHHASH") => self.also(|search| &mut search.with_number, rest),
                _ if is(option, "WITHCOORD") => self.also(|search| &mut search.with_point, rest),
                _ if is(option, "ANY") => self.also(|search| &mut search.takes_any, rest),
                _ if is(option, "ASC") || is(option, "DESC") => {
                    self.nearest_first = Some(is(option, "ASC"));
                    rest
                }
                [count, rest @ ..] if is(option, "COUNT") => {
                    let count = usize::try_from(integer(count)?).ok().filter(|count| *count > 0);
                    self.count = Some(count.ok_or(Error::new("ERR COUNT must be > 0"))?);
                    rest
                }
                _ if is(option, "STOREDIST") && form == Form::SearchStore => {
                    self.also(|search| &mut search.stores_distance, rest)
                }
                [to, rest @ ..]
                    if form == Form::Radius { may_store: true }
                        && (is(option, "STORE") || is(option, "STOREDIST")) =>
                {
                    self.to = Some(to);
                    self.stores_distance = is(option, "STOREDIST");
                    rest
                }
                _ if matches!(form, Form::Search | Form::SearchStore) => {
                    self.read_where(sorted, option, rest)?
                }
                _ => return Err(Error::SYNTAX),
            };
        }
        Ok(())
    }

    fn also(&mut self, part: fn(&mut Self) -> &mut bool, rest: &'a [Bytes]) -> &'a [Bytes] {
        *part(self) = true;
        rest
    }

    /// Whether an option is allowed at this point. `earlier` is the centre or area that was already parsed, if any.
    /// `is_same` tells whether it came from the same option, because alternatives such as BYBOX and BYRADIUS exclude
    /// each other. As in Redis, an option may be repeated, and its last value applies. At feature level 1, repeated
    /// options are refused.
    fn may_follow<T>(&self, earlier: Option<&T>, is_same: impl Fn(&T) -> bool) -> bool {
        earlier.is_none_or(|earlier| self.rules >= Rules::Level2 && is_same(earlier))
    }

    /// Parses an option that only GEOSEARCH has.
    fn read_where(
        &mut self,
        sorted: Option<&Sorted>,
        option: &[u8],
        rest: &'a [Bytes],
    ) -> Result<&'a [Bytes], Error> {
        let center = self.center.as_ref();
        let takes_member = self.may_follow(center, |it| matches!(it, Center::Member(_)));
        let takes_point = self.may_follow(center, |it| matches!(it, Center::Point(_)));
        let is_circle = |(shape, _): &(Shape, f64)| matches!(shape, Shape::Circle { .. });
        let takes_circle = self.may_follow(self.shape.as_ref(), is_circle);
        let takes_box = self.may_follow(self.shape.as_ref(), |shape| !is_circle(shape));
        match rest {
            [member, rest @ ..] if is(option, "FROMMEMBER") && takes_member => {
                if sorted.is_some() {
                    place(sorted, member).ok_or(NO_MEMBER)?;
                }
                self.center = Some(Center::Member(member));
                Ok(rest)
            }
            [longitude, latitude, rest @ ..] if is(option, "FROMLONLAT") && takes_point => {
                self.center = Some(Center::Point(point(longitude, latitude)?));
                Ok(rest)
            }
            [reach, unit, rest @ ..] if is(option, "BYRADIUS") && takes_circle => {
                self.shape = Some(radius(reach, unit)?);
                Ok(rest)
            }
            [width, height, unit, rest @ ..] if is(option, "BYBOX") && takes_box => {
                let width = length(width, "width")?;
                let height = length(height, "height")?;
                if width < 0.0 || height < 0.0 {
                    return Err(Error::new("ERR height or width cannot be negative"));
                }
                let unit = meters(unit)?;
                let width_meters = width * unit;
                let height_meters = height * unit;
                self.shape = Some((Shape::Rectangle { width_meters, height_meters }, unit));
                Ok(rest)
            }
            _ => Err(Error::SYNTAX),
        }
    }

    /// Refuses options that exclude each other.
    fn check(&self, name: &[u8], form: Form) -> Result<(), Error> {
        let name = name.escape_ascii();
        let refused = |text: String| Err(Error(text.into()));
        let returns_more = self.with_distance || self.with_number || self.with_point;
        if returns_more && (self.to.is_some() || form == Form::SearchStore) {
            let what = match form {
                Form::SearchStore => "GEOSEARCHSTORE",
                _ => "STORE option in GEORADIUS",
            };
            return refused(format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            ));
        }
        if self.center.is_none() {
            return refused(format!(
                "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}"
            ));
        }
        if self.shape.is_none() {
            return refused(format!(
                "ERR exactly one of BYRADIUS and BYBOX can be specified for {name}"
            ));
        }
        if self.takes_any && self.count.is_none() {
            return refused("ERR the ANY argument requires COUNT argument".to_owned());
        }
        Ok(())
    }

    /// The matching positions. They are sorted by distance only if the command has ASC or DESC, or COUNT without ANY.
    fn places<'s>(&self, sorted: &'s Sorted, rules: Rules) -> Result<Vec<Match<'s>>, Error> {
        let (Some(center), Some((shape, unit))) = (self.center, self.shape) else {
            return Ok(Vec::new());
        };
        let center = match center {
            Center::Point(point) => point,
            Center::Member(member) => place(Some(sorted), member).ok_or(NO_MEMBER)?,
        };
        let enough = self.count.filter(|_| self.takes_any).unwrap_or(usize::MAX);
        let mut found = Vec::new();
        for (from, to) in shape.places(center, rules) {
            let ranks = sorted.ranks();
            let first = ranks.count_before(|score, _| score < from as f64);
            let here = ranks.from(first).take_while(|(score, _)| *score < to as f64);
            let within = here.metered(250, 0).filter_map(|(score, member)| {
                let point = Point::from_number(score as u64);
                let distance = shape.distance_within(center, point, rules)? / unit;
                Some(Match { member, score, point, distance })
            });
            found.extend(within.take(enough - found.len()).metered(0, 24));
        }
        let is_cut = self.count.is_some() && !self.takes_any;
        if let Some(nearest_first) = self.nearest_first.or(is_cut.then_some(true)) {
            meter::require_sort(&found, |_| 0)?;
            found.sort_by(|one, other| one.distance.total_cmp(&other.distance));
            if !nearest_first {
                found.reverse();
            }
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
        Ok(found)
    }

    fn reply(&self, found: &Match<'_>) -> Reply {
        let member = Reply::Bulk(Data::clone(found.member));
        let optional = [
            self.with_distance.then(|| distance_reply(found.distance)),
            self.with_number.then_some(Reply::Integer(found.score as i64)),
            self.with_point.then(|| where_it_is(found.point)),
        ];
        let mut parts: Vec<Reply> = optional.into_iter().flatten().collect();
        if parts.is_empty() {
            return member;
        }
        parts.insert(0, member);
        Reply::Array(parts)
    }

    fn look(&self, view: &View<'_>, key: &[u8]) -> Answer {
        let Some(sorted) = view.get::<Sorted>(key)? else { return Ok(Reply::Array(Vec::new())) };
        let found = self.places(sorted, view.space.rules)?;
        Ok(Reply::Array(
            found
                .iter()
                .metered(100, 3 * meter::ELEMENT_BYTES)
                .map(|found| self.reply(found))
                .collect(),
        ))
    }

    fn store(&self, work: &mut Work<'_>, key: &[u8], to: &[u8], event: &str) -> Answer {
        let view = work.view();
        let sorted = view.get::<Sorted>(key)?;
        let places = |sorted| self.places(sorted, view.space.rules);
        let found = sorted.map_or(Ok(Vec::new()), places)?;
        // At feature level 1, the distance may be NaN, which is not a valid score. Store 0 instead, which is also what
        // WITHDIST returns for NaN.
        let score =
            |it: &Match<'_>| if self.stores_distance { it.distance.max(0.0) } else { it.score };
        let members: Vec<_> = found.iter().map(|it| (score(it), Data::clone(it.member))).collect();
        if event != "geosearchstore" {
            // The cost estimate of GEORADIUS does not include storing the members, so charge for that work here.
            let nanos = members.iter().map(|(_, member)| 600 + member.len()).sum();
            work.space.count_unestimated(nanos);
        }
        store(work, to, members, event)
    }
}

/// Parses the options of GEORADIUS and its variants, which follow the centre and the radius.
fn around<'a>(
    args: Args<'a>,
    may_store: bool,
    middle: Center<'a>,
    shape: (Shape, f64),
    options: &'a [Bytes],
) -> Result<GeoSearchArgs<'a>, Error> {
    let mut search =
        GeoSearchArgs { center: Some(middle), shape: Some(shape), ..GeoSearchArgs::default() };
    let form = Form::Radius { may_store };
    search.read(form, None, options)?;
    search.check(&args[0], form)?;
    Ok(search)
}

fn around_point<'a>(
    view: &View<'_>,
    args: Args<'a>,
    may_store: bool,
) -> Result<GeoSearchArgs<'a>, Error> {
    view.get::<Sorted>(&args[1])?;
    let middle = Center::Point(point(&args[2], &args[3])?);
    around(args, may_store, middle, radius(&args[4], &args[5])?, &args[6..])
}

fn around_member<'a>(
    view: &View<'_>,
    args: Args<'a>,
    may_store: bool,
) -> Result<GeoSearchArgs<'a>, Error> {
    // As in Redis, the radius is not validated if the key does not exist.
    let mut shape = (Shape::Circle { radius_meters: 0.0 }, 1.0);
    if let Some(sorted) = view.get::<Sorted>(&args[1])? {
        place(Some(sorted), &args[2]).ok_or(NO_MEMBER)?;
        shape = radius(&args[3], &args[4])?;
    }
    around(args, may_store, Center::Member(&args[2]), shape, &args[5..])
}

fn look_or_store(work: &mut Work<'_>, args: Args<'_>, search: &GeoSearchArgs<'_>) -> Answer {
    match search.to {
        Some(to) => search.store(work, &args[1], to, "georadiusstore"),
        None => search.look(&work.view(), &args[1]),
    }
}

fn georadius(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    look_or_store(work, args, &around_point(&work.view(), args, true)?)
}

fn georadiusbymember(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    look_or_store(work, args, &around_member(&work.view(), args, true)?)
}

fn georadius_ro(view: &View<'_>, args: Args<'_>) -> Answer {
    around_point(view, args, false)?.look(view, &args[1])
}

fn georadiusbymember_ro(view: &View<'_>, args: Args<'_>) -> Answer {
    around_member(view, args, false)?.look(view, &args[1])
}

fn geosearch(view: &View<'_>, args: Args<'_>) -> Answer {
    let mut search = GeoSearchArgs { rules: view.space.rules, ..GeoSearchArgs::default() };
    search.read(Form::Search, view.get(&args[1])?, &args[2..])?;
    search.check(&args[0], Form::Search)?;
    search.look(view, &args[1])
}

fn geosearchstore(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let mut search = GeoSearchArgs { rules: work.space.rules, ..GeoSearchArgs::default() };
    search.read(Form::SearchStore, work.view().get(&args[2])?, &args[3..])?;
    search.check(&args[0], Form::SearchStore)?;
    search.store(work, &args[2], &args[1], "geosearchstore")
}

/// The keys of GEORADIUS and GEORADIUSBYMEMBER: the source, and the target of STORE.
fn keys_of(rules: Rules, args: Args<'_>) -> Vec<&Bytes> {
    if rules < Rules::Level2 {
        return keys_at_level_1(args);
    }
    let options_at = if is(&args[0], "GEORADIUS") { 6 } else { 5 };
    let options = args.get(options_at..).unwrap_or_default();
    let mut search = GeoSearchArgs::default();
    // Ignore STORE if the options are invalid, because the command then stores nothing.
    let parsed = search.read(Form::Radius { may_store: true }, None, options);
    args.get(1).into_iter().chain(parsed.ok().and(search.to)).collect()
}

/// [`keys_of`] at feature level 1, where a key named `store` is mistaken for the option.
fn keys_at_level_1(args: Args<'_>) -> Vec<&Bytes> {
    let stored =
        args.windows(2).rev().find(|pair| is(&pair[0], "STORE") || is(&pair[0], "STOREDIST"));
    args.get(1).into_iter().chain(stored.map(|pair| &pair[1])).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::command::checked;

    /// Regression: if a key had the same name as an option, the target of STORE escaped the permission check.
    #[test]
    fn keys_may_be_named_like_options() {
        let keys = |line: &str| {
            let words: Vec<Bytes> =
                line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
            let keys = checked(&words).unwrap().keys_of(&words).into_iter();
            keys.map(|key| key.escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
        };
        for (line, expected) in [
            ("georadius from 1 2 3 km store store asc", "from store"),
            ("georadius from 1 2 3 km storedist storedist desc", "from storedist"),
            ("georadius from 1 2 3 km store a count 1 store b", "from b"),
            ("georadiusbymember from store 3 km", "from"),
            ("georadiusbymember store 3 4 km", "store"),
            ("georadiusbymember from member 3 km storedist store any count 3", "from store"),
            ("sort from store store asc", "from store"),
            ("xread count 1 streams streams 0", "streams"),
            ("xreadgroup group streams streams streams streams >", "streams"),
        ] {
            assert_eq!(keys(line), expected, "{line}");
        }
    }
}
