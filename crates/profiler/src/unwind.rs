//! Finds the calls on a copied stack, from the call frame information of the images.

use std::ops::Range;

#[cfg(target_arch = "aarch64")]
use framehop::aarch64::{ArchAarch64 as Arch, PtrAuthMask, UnwindRegsAarch64 as UnwindRegisters};
#[cfg(not(target_arch = "aarch64"))]
use framehop::x86_64::{ArchX86_64 as Arch, UnwindRegsX86_64 as UnwindRegisters};
use framehop::{Cache, ExplicitModuleSectionInfo, FrameAddress, MayAllocateDuringUnwind, Module};
use gimli::{BaseAddresses, CieOrFde, DebugFrame, LittleEndian, UnwindSection as _};
use platform::sampler::{Registers, Sample};

use crate::image::{Frame, Image, Images};

/// The outer frames of a deeper stack are left out, as in Go.
const FRAMES_MAX: usize = 128;

pub(crate) struct Unwinder<'a> {
    images: &'a Images,
    /// One for each image.
    tables: Vec<Tables<'a>>,
    cache: Cache<Arch, MayAllocateDuringUnwind>,
}

/// The call frame information of an image. A static binary needs both kinds: musl describes its
/// functions only in `.debug_frame`, and each system call goes through them.
struct Tables<'a> {
    eh_frame: Module<&'a [u8]>,
    debug_frame: Module<&'a [u8]>,
    /// The stated addresses of the functions in `debug_frame`, in ascending order.
    debug_functions: Vec<Range<u64>>,
}

impl<'a> Unwinder<'a> {
    pub(crate) fn new(images: &'a Images) -> Self {
        Self { images, tables: images.0.iter().map(Tables::new).collect(), cache: Cache::default() }
    }

    /// The frames of a sample, as far as its copy of the stack goes. The innermost comes first.
    pub(crate) fn walk(&mut self, sample: &Sample<'_>) -> Vec<Frame> {
        let mut read_stack = |address| read_word(sample, address).ok_or(());
        let mut registers = unwind_registers(sample.registers);
        let mut next = Some(FrameAddress::from_instruction_pointer(sample.registers.instruction));
        let mut frames = Vec::new();
        // A wrong step may take any data for a return address, so only addresses of code are kept.
        while let Some(address) = next
            && let Some(frame) = self.images.locate(address.address_for_lookup())
            && frames.len() < FRAMES_MAX
        {
            frames.push(frame);
            let caller = framehop::Unwinder::<Arch, _>::unwind_frame_with_module(
                Some(self.tables[frame.image].module_at(frame.address)),
                address,
                &mut registers,
                &mut self.cache,
                &mut read_stack,
            );
            next = caller.ok().flatten();
        }
        frames
    }
}

impl<'a> Tables<'a> {
    fn new(image: &'a Image) -> Self {
        let module =
            |sections| Module::new(String::new(), image.addresses.clone(), image.bias, sections);
        let data = |name| image.section(name).map(|section| section.data);
        let addresses = |name| image.section(name).map(|section| section.addresses);
        let debug_frame = data(".debug_frame");
        Self {
            eh_frame: module(ExplicitModuleSectionInfo {
                eh_frame: data(".eh_frame"),
                eh_frame_svma: addresses(".eh_frame"),
                eh_frame_hdr: data(".eh_frame_hdr"),
                eh_frame_hdr_svma: addresses(".eh_frame_hdr"),
                ..ExplicitModuleSectionInfo::default()
            }),
            debug_frame: module(ExplicitModuleSectionInfo {
                debug_frame,
                ..ExplicitModuleSectionInfo::default()
            }),
            debug_functions: described_functions(debug_frame.unwrap_or_default()),
        }
    }

    fn module_at(&self, address: u64) -> &Module<&'a [u8]> {
        let after = self.debug_functions.partition_point(|function| function.start <= address);
        match self.debug_functions[..after].last() {
            Some(function) if function.contains(&address) => &self.debug_frame,
            _ => &self.eh_frame,
        }
    }
}

/// The functions in a `.debug_frame` section, in ascending order.
fn described_functions(section: &[u8]) -> Vec<Range<u64>> {
    let section = DebugFrame::new(section, LittleEndian);
    let bases = BaseAddresses::default();
    let mut entries = section.entries(&bases);
    let mut functions = Vec::new();
    while let Ok(Some(entry)) = entries.next() {
        if let CieOrFde::Fde(entry) = entry
            && let Ok(function) = entry.parse(DebugFrame::cie_from_offset)
        {
            functions.push(function.initial_address()..function.end_address());
        }
    }
    functions.sort_unstable_by_key(|function| function.start);
    functions
}

fn read_word(sample: &Sample<'_>, address: u64) -> Option<u64> {
    let offset = usize::try_from(address.checked_sub(sample.stack_address)?).ok()?;
    Some(u64::from_le_bytes(*sample.stack.get(offset..)?.first_chunk()?))
}

#[cfg(target_arch = "aarch64")]
fn unwind_registers(registers: Registers) -> UnwindRegisters {
    // With pointer authentication, the bits above the 48 of an address hold its signature.
    let mask = PtrAuthMask(u64::MAX >> 16);
    UnwindRegisters::new_with_ptr_auth_mask(mask, registers.link, registers.stack, registers.frame)
}

#[cfg(not(target_arch = "aarch64"))]
fn unwind_registers(registers: Registers) -> UnwindRegisters {
    UnwindRegisters::new(registers.instruction, registers.stack, registers.frame)
}

#[cfg(test)]
mod tests {
    use platform::sampler::Sampler;

    use super::*;

    /// A panic would end the member.
    #[test]
    fn any_registers_and_any_stack_give_only_addresses_of_code() {
        let sampler = Sampler::new(crate::PERIOD).expect("a sampler");
        let images = Images::load(sampler.code_mappings().expect("mappings"));
        let mut unwinder = Unwinder::new(&images);
        let mut random = fastrand::Rng::with_seed(1);
        let mut deepest = 0;
        for _ in 0..3000 {
            let stack_address = [0, 1 << 40, u64::MAX - 2047][random.usize(..3)];
            let mut word = || match random.u8(..8) {
                0 => random.u64(..),
                1 => [0, 1, u64::MAX][random.usize(..3)],
                2 | 3 => stack_address + 8 * random.u64(..256),
                _ => {
                    let image = &images.0[random.usize(..images.0.len())];
                    random.u64(image.addresses.clone())
                }
            };
            let stack: Vec<u8> = (0..256).flat_map(|_| word().to_le_bytes()).collect();
            let registers =
                Registers { instruction: word(), stack: word(), frame: word(), link: word() };
            let sample = Sample { thread: "", periods: 1, registers, stack_address, stack: &stack };
            let frames = unwinder.walk(&sample);
            for Frame { image, address } in &frames {
                let image = &images.0[*image];
                assert!(image.addresses.contains(&address.wrapping_add(image.bias)));
            }
            deepest = deepest.max(frames.len());
        }
        assert!((3..=FRAMES_MAX).contains(&deepest));
    }
}
