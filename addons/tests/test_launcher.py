import runpy
import unittest
from pathlib import Path

LAUNCHER = Path(__file__).parent.parent / "postgres/launcher.py"


class Launcher(unittest.TestCase):
    def test_a_child_of_multiprocessing_starts_no_second_patroni(self) -> None:
        names = runpy.run_path(str(LAUNCHER), run_name="__mp_main__")
        self.assertNotIn("avoid_pyopenssl", names)
