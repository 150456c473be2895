"""Gives the ports of `free_ports` to parallel test processes in turn, instead of at random.

A port stays free until its server has started, so two tests would sometimes draw the same one.
"""

import os
import secrets
import zlib

PORTS = range(20_000, 32_768)
# It shares no factor with the number of ports. Some programs also use the port after their own.
STEP = 7_919
COUNTER = "QUORUMETER_TEST_PORT_COUNTER"  # the variable that names a shared file
choose_at_random = secrets.choice


def choose(sequence):
    if sequence != PORTS:
        return choose_at_random(sequence)
    path = os.environ[COUNTER]
    first = zlib.crc32(os.fsencode(path))  # two separate runs must not begin with the same port
    # Appending is atomic, so each caller sees another position.
    with open(path, "ab", buffering=0) as counter:  # noqa: PTH123 - pathlib is slow to import
        counter.write(b".")
        return PORTS[(first + counter.tell() * STEP) % len(PORTS)]


def install():
    if COUNTER in os.environ:
        secrets.choice = choose
