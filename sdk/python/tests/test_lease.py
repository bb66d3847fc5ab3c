"""The worker's own timer for a lease, on a clock that the test sets."""

import unittest
from unittest import mock

from fairlane._run import ClaimLost
from fairlane._workers._lease import Claim, Claims


class LeaseTest(unittest.TestCase):
    def test_a_handler_is_stopped_at_three_quarters_of_its_lease(self) -> None:
        claims = Claims()
        silent, renewed = (Claim({"fence": fence, "leaseMs": "60000"}, granted=100) for fence in ("1", "2"))
        with mock.patch("fairlane._workers._lease.clock", return_value=100) as clock:
            for claim in (renewed, silent):
                claims.add(claim)
                self.assertTrue(claims.start(claim))
            claims.renew(renewed, sent=100.5)
            clock.return_value = 145
            self.assertEqual((silent.left(), renewed.left()), (0, 0.5))
            self.assertIs(next(iter(claims.watch())), silent)
        self.assertEqual((claims.observe(silent), claims.observe(renewed)), (ClaimLost, None))
