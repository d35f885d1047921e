//! The entry point of the fuzz target `configuration`.

use crate::{check_config, file, options};

/// Reads `bytes` as a configuration file, as a reload does, and as each source of `check-config`.
/// Returns how many of these readers accept it. It opens no file that the input names.
pub fn read_configuration(bytes: &[u8]) -> usize {
    let is_valid = file::parse(bytes).is_ok_and(|file| options::convert(&file.values).is_ok());
    usize::from(is_valid) + str::from_utf8(bytes).map_or(0, check_config::parse_as_each_source)
}

#[cfg(test)]
mod tests {
    use testkit::CountingAllocator;
    use testkit::fuzz::configuration::{TEMPLATES, Target, expand};

    #[global_allocator]
    static ALLOCATOR: CountingAllocator = CountingAllocator;

    #[test]
    fn hostile_configurations_take_bounded_memory_and_linear_time() {
        let target = Target { allocator: &ALLOCATOR, read: super::read_configuration };
        for template in TEMPLATES {
            target.check(expand(template, 256 << 10).as_bytes());
        }
    }
}
