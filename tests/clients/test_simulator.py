"""`vltava sim` as a command. The simulations themselves are tested in src/simulator."""

import os
import subprocess

from support.node import binary


def test_a_verbose_run_ends_although_nobody_reads_its_output() -> None:
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as pipe:
        run = subprocess.run([binary(), "sim", "--disasters", "-v"], stdout=pipe, stderr=pipe, timeout=120, check=False)
    assert run.returncode == 0
