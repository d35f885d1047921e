//! The timers of the threads, and the mappings of the process.

mod handler;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, mem, ptr};

use libc::pid_t;

use super::{CodeMapping, Sample};
use crate::fs;

/// Signal handlers belong to the whole process, so it has at most one [`Sampler`].
static IS_SAMPLING: AtomicBool = AtomicBool::new(false);

/// Samples the threads that it [follows](Sampler::follow_threads), until it is dropped.
#[derive(Debug)]
pub struct Sampler {
    period: Duration,
    threads: BTreeMap<pid_t, Thread>,
}

#[derive(Debug)]
struct Thread {
    name: String,
    #[expect(dead_code, reason = "held only for its `Drop`")]
    timer: Timer,
}

impl Sampler {
    /// Prepares to take a sample of a thread for each `period` of its CPU time. This replaces the
    /// handler of SIGPROF for good, because a signal may still be pending when sampling ends.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] if the process has a sampler already.
    pub fn new(period: Duration) -> io::Result<Self> {
        if !crate::is_linux() {
            return Err(super::unsupported());
        }
        if IS_SAMPLING.swap(true, Ordering::Acquire) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let mut sampler = Self { period, threads: BTreeMap::new() };
        handler::install()?;
        // The previous sampler may have left samples behind.
        sampler.drain(|_| {});
        Ok(sampler)
    }

    /// Lists the executable memory, in the order of its addresses.
    pub fn code_mappings(&self) -> io::Result<Vec<CodeMapping>> {
        let binary = crate::own_binary();
        let binary_name = fs::read_link(&binary)?;
        let maps = fs::read("/proc/self/maps")?;
        let mut mappings: Vec<_> =
            String::from_utf8_lossy(&maps).lines().filter_map(parse_mapping).collect();
        for mapping in &mut mappings {
            if mapping.name == binary_name.to_string_lossy() {
                // An upgrade may have replaced the file under its name.
                mapping.file = fs::File::open(&binary).ok();
            } else if mapping.name.starts_with('/') {
                mapping.file = fs::File::open(&mapping.name).ok();
            }
        }
        Ok(mappings)
    }

    /// Samples the threads that exist now. Call this again from time to time, to include new ones.
    pub fn follow_threads(&mut self) -> io::Result<()> {
        let mut threads = BTreeMap::new();
        for entry in fs::read_dir("/proc/self/task")? {
            let entry = entry?;
            let Ok(id) = entry.file_name().to_string_lossy().parse() else { continue };
            if let Some(thread) = self.threads.remove(&id) {
                threads.insert(id, thread);
                continue;
            }
            let follow = || {
                let name = fs::read(entry.path().join("comm"))?;
                let name = String::from_utf8_lossy(name.trim_ascii_end()).into_owned();
                Ok(Thread { name, timer: Timer::start(id, self.period)? })
            };
            match follow() {
                Ok(thread) => drop(threads.insert(id, thread)),
                Err(error) if has_exited(&error) => {}
                Err(error) => return Err(error),
            }
        }
        self.threads = threads;
        Ok(())
    }

    /// Passes on the samples since the last call. Returns the number of periods whose samples were
    /// lost, because this was called too seldom.
    pub fn drain(&mut self, mut on_sample: impl FnMut(Sample<'_>)) -> u64 {
        handler::drain(|slot| {
            on_sample(Sample {
                thread: self.threads.get(&slot.thread).map_or("", |thread| &thread.name),
                periods: slot.periods,
                registers: slot.registers,
                stack_address: slot.stack_address,
                stack: &slot.stack[..slot.stack_bytes],
            });
        })
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        self.threads.clear();
        IS_SAMPLING.store(false, Ordering::Release);
    }
}

fn has_exited(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH | libc::EINVAL))
}

/// Parses a line of proc_pid_maps(5), if it is for executable memory.
fn parse_mapping(line: &str) -> Option<CodeMapping> {
    let number = |text| u64::from_str_radix(text, 16).ok();
    let fields: Vec<&str> = line.splitn(6, ' ').collect();
    let [addresses, permissions, offset, _device, _inode, name] = fields[..] else { return None };
    let (start, end) = addresses.split_once('-')?;
    permissions.contains('x').then_some(CodeMapping {
        addresses: number(start)?..number(end)?,
        offset: number(offset)?,
        name: name.trim_start().to_owned(),
        file: None,
    })
}

/// A POSIX timer on the CPU clock of a thread.
#[derive(Debug)]
struct Timer(libc::timer_t);

// SAFETY: the pointer is only a number that the kernel knows the timer by.
unsafe impl Send for Timer {}

impl Timer {
    fn start(thread: pid_t, period: Duration) -> io::Result<Self> {
        // This is how `pthread_getcpuclockid` names the clock. It takes no thread ID itself.
        let clock = (!thread << 3) | 0b110;
        // With a random first period, a thread that runs for less than a period has a fair chance.
        let first = period.mul_f64(f64::from(getrandom::u32()?) / f64::from(u32::MAX));
        let schedule = libc::itimerspec {
            it_interval: timespec(period),
            it_value: timespec(first.max(Duration::from_nanos(1))),
        };
        let mut id = ptr::null_mut();
        // SAFETY: zeros are a valid `sigevent`, and the calls use their arguments only while they
        // run.
        unsafe {
            let mut event: libc::sigevent = mem::zeroed();
            event.sigev_notify = libc::SIGEV_THREAD_ID;
            event.sigev_notify_thread_id = thread;
            event.sigev_signo = libc::SIGPROF;
            if libc::timer_create(clock, &raw mut event, &raw mut id) != 0 {
                return Err(io::Error::last_os_error());
            }
            let timer = Self(id);
            if libc::timer_settime(id, 0, &raw const schedule, ptr::null_mut()) != 0 {
                return Err(io::Error::last_os_error());
            }
            Ok(timer)
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        // SAFETY: the timer exists, and nothing else deletes it.
        unsafe { libc::timer_delete(self.0) };
    }
}

fn timespec(duration: Duration) -> libc::timespec {
    libc::timespec {
        tv_sec: duration.as_secs().cast_signed(),
        tv_nsec: duration.subsec_nanos().into(),
    }
}
