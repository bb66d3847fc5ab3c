"""The temporary cluster of fairlane.testing."""

import random
import unittest
from unittest import mock

from cluster import binary

from fairlane import Client, Task, testing


class ClusterTest(unittest.TestCase):
    def test_a_port_that_is_in_use_is_skipped(self):
        with testing.cluster(binary()) as first:
            port = int(first.rpartition(":")[2])
            # The first node's port, and then only the third node's, belongs to the other cluster.
            ports = [port, port - 2, *random.sample(range(20000, 32000), 20)]
            with mock.patch("random.randrange", side_effect=ports) as choose, testing.cluster(binary()) as second:
                self.assertGreater(choose.call_count, 2)
                for endpoint in (first, second):
                    with Client(endpoint) as client:
                        self.assertEqual(client.enqueue(Task("first")).id, 1)

    def test_a_program_that_exits_is_an_error(self):
        with self.assertRaisesRegex(RuntimeError, "^false dev .* exited"), testing.cluster("false"):
            pass
