//! A disk in memory with a volatile write cache, and what a power cut leaves of it.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use fastrand::Rng;

pub(crate) const DISK_BYTES: usize = 1 << 30;
const BLOCK: usize = 4096;
const SECTOR: usize = 512;
/// The superblocks of all three file systems lie below this offset. They are never torn, because
/// the kernel could not mount them.
const SUPERBLOCKS_END: usize = 68 << 10;
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// The contents of a disk. Copies share their blocks.
#[derive(Clone, Default)]
pub(crate) struct Image {
    blocks: BTreeMap<usize, Arc<[u8; BLOCK]>>,
}

impl Image {
    pub(crate) fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        let mut data = Vec::with_capacity(length);
        while data.len() < length {
            let position = offset + data.len();
            let block = self.blocks.get(&(position / BLOCK)).map_or(&ZEROS, Arc::as_ref);
            let rest = &block[position % BLOCK..];
            data.extend_from_slice(&rest[..rest.len().min(length - data.len())]);
        }
        data
    }

    fn write(&mut self, mut offset: usize, mut data: &[u8]) {
        while !data.is_empty() {
            let (part, rest) = data.split_at(data.len().min(BLOCK - offset % BLOCK));
            if part == ZEROS {
                self.blocks.remove(&(offset / BLOCK));
            } else {
                let block = self.blocks.entry(offset / BLOCK).or_insert_with(|| Arc::new(ZEROS));
                Arc::make_mut(block)[offset % BLOCK..][..part.len()].copy_from_slice(part);
            }
            offset += part.len();
            data = rest;
        }
    }

    /// Writes the image to a sparse file.
    pub(crate) fn save(&self, path: &Path) -> io::Result<()> {
        let file = File::create(path)?;
        for (number, block) in &self.blocks {
            file.write_all_at(block.as_ref(), (number * BLOCK) as u64)?;
        }
        file.set_len(DISK_BYTES as u64)
    }
}

/// Which of the unflushed writes a power cut loses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Loss {
    All,
    Nothing,
    /// Everything from some sector on.
    Tail,
    OneSector,
    HalfOfWrites,
    HalfOfBlocks,
    HalfOfSectors,
}

impl Loss {
    pub(crate) const KINDS: [Self; 7] = [
        Self::All,
        Self::Nothing,
        Self::Tail,
        Self::OneSector,
        Self::HalfOfWrites,
        Self::HalfOfBlocks,
        Self::HalfOfSectors,
    ];

    fn survivors(self, writes: &[Write], rng: &mut Rng) -> Vec<Write> {
        let unit = match self {
            Self::All | Self::Nothing | Self::HalfOfWrites => DISK_BYTES,
            Self::HalfOfBlocks => BLOCK,
            Self::Tail | Self::OneSector | Self::HalfOfSectors => SECTOR,
        };
        let mut parts: Vec<Write> = writes.iter().flat_map(|write| write.split(unit)).collect();
        // Losing zeros seldom changes anything.
        let nonzero = (0..parts.len()).filter(|&index| parts[index].data != ZEROS[..SECTOR]);
        let chosen = rng.choice(nonzero.collect::<Vec<_>>());
        match (self, chosen) {
            (Self::All, _) => parts.clear(),
            (Self::Nothing, _) | (_, None) => {}
            (Self::Tail, Some(index)) => parts.truncate(index),
            (Self::OneSector, Some(index)) => drop(parts.remove(index)),
            (Self::HalfOfWrites | Self::HalfOfBlocks | Self::HalfOfSectors, _) => {
                parts.retain(|_| rng.bool());
            }
        }
        parts
    }
}

struct Write {
    time: Instant,
    offset: usize,
    data: Vec<u8>,
}

impl Write {
    fn split(&self, unit: usize) -> impl Iterator<Item = Self> {
        let unit = if self.offset < SUPERBLOCKS_END { unit.max(BLOCK) } else { unit };
        self.data.chunks(unit).enumerate().map(move |(number, data)| Self {
            time: self.time,
            offset: self.offset + number * unit,
            data: data.to_vec(),
        })
    }
}

/// A disk that records its writes and flushes, so that the power can be cut afterwards at any
/// instant.
pub(crate) struct Disk {
    initial: Image,
    pub(crate) current: Image,
    writes: Vec<Write>,
    /// When each flush ended.
    pub(crate) flushes: Vec<Instant>,
}

impl Disk {
    pub(crate) fn new(image: Image) -> Self {
        Self { initial: image.clone(), current: image, writes: Vec::new(), flushes: Vec::new() }
    }

    pub(crate) fn write(&mut self, offset: usize, data: &[u8]) {
        self.current.write(offset, data);
        self.writes.push(Write { time: Instant::now(), offset, data: data.to_vec() });
    }

    pub(crate) fn flush(&mut self) {
        // An acknowledgement, or a write to the other disk, that does not wait for this flush gets
        // time to overtake it.
        thread::sleep(Duration::from_millis(2));
        self.flushes.push(Instant::now());
    }

    /// What the disk holds if the power fails just before `time`.
    pub(crate) fn cut(&self, time: Instant, loss: Loss, rng: &mut Rng) -> Image {
        let writes_before = |time| self.writes.partition_point(|write| write.time < time);
        let last_flush = self.flushes.iter().copied().rfind(|&flush| flush < time);
        let issued = &self.writes[..writes_before(time)];
        let (durable, cached) = issued.split_at(last_flush.map_or(0, writes_before));
        let mut image = self.initial.clone();
        for write in durable.iter().chain(&loss.survivors(cached, rng)) {
            image.write(write.offset, &write.data);
        }
        image
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_keeps_flushed_writes_and_loses_later_ones_by_its_kind() {
        const SECTORS: usize = 256;
        let start = Instant::now();
        let second = |number: usize| start + Duration::from_secs(number as u64);
        let offset = |number: usize| (number << 20) + SECTOR;
        let write = |number| Write {
            time: second(number),
            offset: offset(number),
            data: vec![1; SECTORS * SECTOR],
        };
        let mut disk = Disk::new(Image::default());
        disk.writes = vec![write(1), write(3), write(5)];
        disk.flushes = vec![second(2), second(4)];
        for loss in Loss::KINDS {
            let image = disk.cut(second(4), loss, &mut Rng::with_seed(1));
            let surviving_sectors = |number| {
                let data = image.read(offset(number), SECTORS * SECTOR);
                data.chunks(SECTOR).filter(|sector| *sector == [1; SECTOR]).count()
            };
            let expected = match loss {
                Loss::All => 0..=0,
                Loss::Nothing => SECTORS..=SECTORS,
                Loss::OneSector => SECTORS - 1..=SECTORS - 1,
                Loss::HalfOfWrites => 0..=SECTORS,
                Loss::Tail | Loss::HalfOfBlocks | Loss::HalfOfSectors => 1..=SECTORS - 1,
            };
            assert_eq!(surviving_sectors(1), SECTORS, "{loss:?}");
            assert!(expected.contains(&surviving_sectors(3)), "{loss:?}");
            assert_eq!(surviving_sectors(5), 0, "{loss:?}");
        }
    }
}
