"""Runs a command, and prints its exit code, CPU seconds and peak memory in bytes.

It is a program of its own, because a child's peak memory starts at that of its parent, and the
benchmark's process grows while it builds the inputs.
"""

import os
import sys

BYTES_PER_UNIT = 1 if sys.platform == "darwin" else 1_024

if __name__ == "__main__":
    command = sys.argv[1:]
    discard_output = (os.POSIX_SPAWN_OPEN, sys.stdout.fileno(), os.devnull, os.O_WRONLY, 0)
    pid = os.posix_spawn(command[0], command, os.environ, file_actions=[discard_output])
    _, status, usage = os.wait4(pid, 0)
    exit_code = os.waitstatus_to_exitcode(status)
    cpu_s = usage.ru_utime + usage.ru_stime
    sys.stdout.write(f"{exit_code} {cpu_s} {usage.ru_maxrss * BYTES_PER_UNIT}\n")
