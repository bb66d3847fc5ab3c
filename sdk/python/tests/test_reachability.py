"""When a worker warns that it cannot reach the cluster. e2e/scenarios tests it against a real node."""

import unittest
from unittest import mock

from fairlane._workers._reachability import HEARTBEAT_PATIENCE, Reachability


class ReachabilityTest(unittest.TestCase):
    def test_only_a_lasting_outage_is_logged(self) -> None:
        reachability = Reachability()
        with mock.patch("fairlane._workers._reachability.clock") as clock, self.assertLogs("fairlane", "WARNING") as logs:
            for start, seconds in (0, 4), (10, 4), (100, 40), (150, 6):
                for second in range(seconds):
                    clock.return_value = start + second
                    reachability.failed("down", HEARTBEAT_PATIENCE, "refused")
                reachability.reached()
        self.assertEqual(
            [record.getMessage() for record in logs.records],
            [
                "down; retrying (failing for 5 s): refused",
                "down; retrying (failing for 35 s): refused",
                "connected to the cluster after 39 s",
                "down; retrying (failing for 5 s): refused",
                "connected to the cluster after 5 s",
            ],
        )
