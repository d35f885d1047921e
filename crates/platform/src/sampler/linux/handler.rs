//! The handler of SIGPROF, and the slots in which it leaves its samples.
//!
//! The handler may interrupt any code, so everything that it calls must be async-signal-safe, and
//! must not panic.

use std::ffi::{c_int, c_void};
use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::fs::File;
use crate::sampler::Registers;

/// The smallest page size. The copy of a stack ends at the first page that is not mapped.
const PAGE_BYTES: usize = 4096;
const STACK_PAGES: usize = 16;
/// On amd64, a function may keep data in this many bytes below the stack pointer.
const RED_ZONE_BYTES: usize = 128;

/// These take no memory until they are used. They are only ever locked with `try_lock`, so nothing
/// waits for them, and locking and unlocking are one atomic instruction each.
static SLOTS: [Mutex<Slot>; 64] = [const { Mutex::new(Slot::EMPTY) }; 64];
/// The periods for which no slot was free.
static LOST_PERIODS: AtomicU64 = AtomicU64::new(0);
/// The memory of this process, if it may be opened. A read of it ends where a direct access would
/// fault. `process_vm_readv` does the same, but common seccomp filters kill its caller.
static MEMORY: OnceLock<Option<File>> = OnceLock::new();

pub(super) struct Slot {
    /// 0 while the slot is free.
    pub(super) periods: u32,
    pub(super) thread: libc::pid_t,
    pub(super) registers: Registers,
    pub(super) stack_address: u64,
    pub(super) stack_bytes: usize,
    pub(super) stack: [u8; STACK_PAGES * PAGE_BYTES],
}

impl Slot {
    const EMPTY: Self = Self {
        periods: 0,
        thread: 0,
        registers: Registers { instruction: 0, stack: 0, frame: 0, link: 0 },
        stack_address: 0,
        stack_bytes: 0,
        stack: [0; STACK_PAGES * PAGE_BYTES],
    };

    fn copy_stack(&mut self) {
        let Some(Some(memory)) = MEMORY.get() else { return };
        let pointer = self.registers.stack as usize;
        let start = pointer.saturating_sub(RED_ZONE_BYTES) & !(PAGE_BYTES - 1);
        // glibc and musl put a thread's descriptor at the top of its stack. A mapped file may
        // follow, and reading that could wait for the disk. The main thread's descriptor is below.
        // SAFETY: the function has no preconditions.
        let top = unsafe { libc::pthread_self() } as usize;
        let pages = top.wrapping_sub(start).div_ceil(PAGE_BYTES).min(STACK_PAGES);
        // SAFETY: the kernel writes only to `self.stack`, and checks the addresses that it reads.
        let copied = unsafe {
            let target = self.stack.as_mut_ptr().cast();
            libc::pread(memory.as_raw_fd(), target, pages * PAGE_BYTES, start as libc::off_t)
        };
        self.stack_address = start as u64;
        self.stack_bytes = usize::try_from(copied).unwrap_or(0);
    }
}

/// The beginning of the `siginfo_t` of a timer.
#[repr(C)]
struct TimerInfo {
    _signal_and_errno: [c_int; 2],
    code: c_int,
    _padding: c_int,
    _timer: c_int,
    /// The further periods that have ended while the signal was pending.
    overrun: c_int,
}

pub(super) fn install() -> io::Result<()> {
    MEMORY.get_or_init(|| File::open("/proc/self/mem").ok());
    let handler = on_signal as *const () as libc::sighandler_t;
    // SAFETY: the handler is async-signal-safe, and takes the arguments of `SA_SIGINFO`.
    unsafe { crate::signals::set_action(libc::SIGPROF, handler, libc::SA_SIGINFO) }
}

/// Passes on the slots that have a sample, and frees them. Returns the number of lost periods.
pub(super) fn drain(mut on_slot: impl FnMut(&Slot)) -> u64 {
    for mut slot in SLOTS.iter().filter_map(Mutex::try_lock).filter(|slot| slot.periods != 0) {
        on_slot(&slot);
        slot.periods = 0;
    }
    LOST_PERIODS.swap(0, Ordering::Relaxed)
}

extern "C" fn on_signal(_signal: c_int, info: *const TimerInfo, context: *const c_void) {
    // SAFETY: the kernel passes a `siginfo_t`, which is longer than a `TimerInfo`.
    let info = unsafe { &*info };
    if info.code != libc::SI_TIMER {
        return;
    }
    let periods = info.overrun.cast_unsigned().saturating_add(1);
    let free_slot = SLOTS.iter().filter_map(Mutex::try_lock).find(|slot| slot.periods == 0);
    let Some(mut slot) = free_slot else {
        LOST_PERIODS.fetch_add(periods.into(), Ordering::Relaxed);
        return;
    };
    slot.periods = periods;
    // SAFETY: the kernel passes a `ucontext_t`, and `errno` belongs to this thread.
    unsafe {
        let errno = *libc::__errno_location();
        slot.thread = libc::syscall(libc::SYS_gettid) as libc::pid_t;
        slot.registers = registers(&(*context.cast::<libc::ucontext_t>()).uc_mcontext);
        slot.copy_stack();
        *libc::__errno_location() = errno;
    }
}

#[cfg(target_arch = "x86_64")]
fn registers(context: &libc::mcontext_t) -> Registers {
    let register = |index: c_int| context.gregs[index as usize].cast_unsigned();
    Registers {
        instruction: register(libc::REG_RIP),
        stack: register(libc::REG_RSP),
        frame: register(libc::REG_RBP),
        link: 0,
    }
}

#[cfg(target_arch = "aarch64")]
fn registers(context: &libc::mcontext_t) -> Registers {
    Registers {
        instruction: context.pc,
        stack: context.sp,
        frame: context.regs[29],
        link: context.regs[30],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a system call fail in this thread, as a seccomp filter of a sandbox does.
    fn deny(call: libc::c_long) {
        let step = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
        let mut steps = [
            step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
            step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, call as u32),
            step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned()),
            step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
        ];
        let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
        // SAFETY: the kernel copies the program during the call.
        let result = unsafe {
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
            libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program)
        };
        assert_eq!(result, 0);
    }

    #[test]
    fn a_stack_is_copied_in_a_sandbox_and_is_empty_at_an_invalid_pointer() {
        deny(libc::SYS_process_vm_readv);
        let mut slot = Box::new(Slot::EMPTY);
        install().expect("a handler");
        let local = *b"on the stack";
        slot.registers.stack = std::hint::black_box(&raw const local).addr() as u64;
        slot.copy_stack();
        let offset = (slot.registers.stack - slot.stack_address) as usize;
        assert!(slot.stack[offset..slot.stack_bytes].starts_with(&local));
        for pointer in [0, 1, 1 << 63, u64::MAX] {
            slot.registers.stack = pointer;
            slot.copy_stack();
            assert_eq!(slot.stack_bytes, 0, "{pointer:x}");
        }
    }
}
