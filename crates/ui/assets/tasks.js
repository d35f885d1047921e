// Controls when requests run, so that neither a busy cluster nor fast typing piles them up.

export const sleep = (milliseconds) =>
  new Promise((resolve) => {
    setTimeout(resolve, milliseconds);
  });

// Returns a function that runs `task`, but never twice at once: all calls during a run lead to one
// more run after it. The function's promise resolves when a run that began after the call has
// ended.
export function serial(task) {
  let running = Promise.resolve();
  let waiting = null;
  return () => {
    waiting ??= running.then(() => {
      waiting = null;
      return task();
    });
    running = waiting.catch(() => {});
    return waiting;
  };
}

// Returns a function that aborts the signal that it returned last, and returns a new one. `parent`
// aborts them all.
export function latest(parent) {
  let controller = null;
  return () => {
    controller?.abort();
    controller = new AbortController();
    return parent ? AbortSignal.any([parent, controller.signal]) : controller.signal;
  };
}

// Runs `task` now and again after each interval, until `signal` aborts. A hidden page skips the
// repetitions.
export async function repeat(task, interval, signal) {
  await task();
  for (await sleep(interval); !signal.aborted; await sleep(interval)) {
    if (!document.hidden) await task();
  }
}
