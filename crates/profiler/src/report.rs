//! Turns a recording into a profile with the names of its functions.

use std::collections::{BTreeMap, BTreeSet};

use crate::image::{Frame, Image, Images};
use crate::pprof::{Function, Label, Line, Location, Mapping, Profile, Sample, ValueType};
use crate::{PERIOD, Recording};

const PERIOD_NANOS: u64 = PERIOD.as_nanos() as u64;

#[derive(Default)]
struct Builder {
    profile: Profile,
    strings: BTreeMap<String, u64>,
    /// The IDs of the functions, by their symbols.
    functions: BTreeMap<String, u64>,
    locations: BTreeMap<Frame, u64>,
}

pub(crate) fn build(recording: &Recording, images: &Images) -> Profile {
    let mut builder = Builder::default();
    builder.string("");
    let frames: BTreeSet<_> = recording.periods.keys().flat_map(|stack| &stack.frames).collect();
    for (index, image) in images.0.iter().enumerate() {
        let frames = frames.iter().filter(|frame| frame.image == index);
        builder.add_image(index, image, &frames.map(|frame| frame.address).collect::<Vec<_>>());
    }
    for (stack, &periods) in &recording.periods {
        let locations = stack.frames.iter().map(|frame| builder.locations[frame]).collect();
        let thread = Label { key: builder.string("thread"), text: builder.string(&stack.thread) };
        builder.add_sample(locations, periods, vec![thread]);
    }
    if recording.lost_periods > 0 {
        let location = builder.add_location(0, 0, "[lost samples]");
        builder.add_sample(vec![location], recording.lost_periods, Vec::new());
    }
    let count = ValueType { kind: builder.string("samples"), unit: builder.string("count") };
    let cpu = ValueType { kind: builder.string("cpu"), unit: builder.string("nanoseconds") };
    Profile {
        sample_type: vec![count, cpu],
        time_nanos: recording.started_at.as_nanos() as u64,
        duration_nanos: recording.duration.as_nanos() as u64,
        period_type: Some(cpu),
        period: PERIOD_NANOS,
        ..builder.profile
    }
}

impl Builder {
    fn string(&mut self, text: &str) -> u64 {
        *self.strings.entry(text.to_owned()).or_insert_with(|| {
            self.profile.string_table.push(text.to_owned());
            self.profile.string_table.len() as u64 - 1
        })
    }

    /// Adds the mapping of an image, and a location for each of these addresses in it.
    fn add_image(&mut self, index: usize, image: &Image, addresses: &[u64]) {
        let mapping = Mapping {
            id: index as u64 + 1,
            memory_start: image.stated(image.addresses.start),
            memory_limit: image.stated(image.addresses.end),
            file_offset: image.file_offset,
            filename: self.string(&image.path),
            has_functions: true,
        };
        self.profile.mapping.push(mapping);
        let file_name = image.path.rsplit('/').next().unwrap_or_default();
        let unnamed = format!("[{}]", file_name.trim_matches(['[', ']']));
        for (&address, symbol) in addresses.iter().zip(image.function_names(addresses)) {
            let location = self.add_location(mapping.id, address, symbol.unwrap_or(&unnamed));
            self.locations.insert(Frame { image: index, address }, location);
        }
    }

    fn add_location(&mut self, mapping_id: u64, address: u64, symbol: &str) -> u64 {
        let id = self.profile.location.len() as u64 + 1;
        let line = vec![Line { function_id: self.function(symbol) }];
        self.profile.location.push(Location { id, mapping_id, address, line });
        id
    }

    fn function(&mut self, symbol: &str) -> u64 {
        if let Some(&id) = self.functions.get(symbol) {
            return id;
        }
        let id = self.profile.function.len() as u64 + 1;
        let name = self.string(&format!("{:#}", rustc_demangle::demangle(symbol)));
        let system_name = self.string(symbol);
        self.profile.function.push(Function { id, name, system_name });
        self.functions.insert(symbol.to_owned(), id);
        id
    }

    fn add_sample(&mut self, location_id: Vec<u64>, periods: u64, label: Vec<Label>) {
        let value = vec![periods, periods * PERIOD_NANOS];
        self.profile.sample.push(Sample { location_id, value, label });
    }
}
