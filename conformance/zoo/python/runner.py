"""Runs the cases of a program, and prints a line for each."""

import sys
import threading
import time
import traceback

import grpc


def main(names, waiting, stopping, only, server, connect):
    """Starts the server, calls each `case_...` function in `names` with the result of `connect`, and exits. Cases run in
    file order, except those in `waiting` and `stopping` (see `run`)."""
    cases = [case for name, case in names.items() if name.startswith("case_")]
    ordered = [case for case in cases if case not in waiting + stopping]
    server.start()
    try:
        code = run(ordered, waiting, stopping, only, connect())
    finally:
        server.stop()
    sys.exit(code)


def run(cases, waiting, stopping, only, argument):
    """Calls the `case_...` functions in order with `argument`, and returns the exit code. Cases in `waiting` are mostly
    idle, so they run concurrently with all but the first case, which counts revisions. Cases in `stopping` stop the server.
    `only` selects cases by name."""
    counts = {True: 0, False: 0}

    def name_of(case):
        return case.__name__.removeprefix("case_").replace("_", " ")

    def one(case):
        name, begun = name_of(case), time.monotonic()
        try:
            case(argument)
        except grpc.RpcError as error:
            why = f"unexpected {error.code()}: {error.details()}"
        except Exception as error:  # noqa: BLE001 - any error fails the case, and the next one runs
            why = str(error) or repr(error)
            if not isinstance(error, AssertionError):
                traceback.print_exc()
        else:
            why = None
        line = f"ok {name}" if why is None else f"FAIL {name}: {why}".replace("\n", " ")
        print(line, flush=True)
        print(f"{name}: {time.monotonic() - begun:.2f} s", file=sys.stderr)
        counts[why is None] += 1

    def wanted(some):
        return [case for case in some if not only or name_of(case) in only]

    beside = [threading.Thread(target=one, args=(case,)) for case in wanted(waiting)]
    ordered = wanted(cases)
    for case in ordered[:1]:
        one(case)
    for thread in beside:
        thread.start()
    for case in ordered[1:]:
        one(case)
    for thread in beside:
        thread.join()
    for case in wanted(stopping):
        one(case)
    print(f"{counts[True]} passed, {counts[False]} failed", flush=True)
    return 1 if counts[False] else 0
