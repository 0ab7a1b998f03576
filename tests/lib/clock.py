"""A wall clock for members that start with COVEY_TEST_CLOCK_OFFSET_S=@PATH."""
import pathlib
import struct
import time

import harness


class Clock:
    """The members' wall clock. It stays far from the full hour, so a schedule is due only when the test says so."""

    def __init__(self):
        self.path = pathlib.Path(harness.CURRENT.dir, "clock")
        self.hour = int(time.time()) // 3600 + 1
        self.path.write_bytes(bytes(8))
        self.set(20)

    def set(self, minute):
        with self.path.open("r+b") as file:
            file.write(struct.pack("q", self.hour * 3600 + minute * 60 - int(time.time())))

    def next_hour(self, minute=1):
        self.hour += 1
        self.set(minute)
