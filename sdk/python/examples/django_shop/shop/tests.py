from django.test import TestCase, override_settings

from .models import Receipt


@override_settings(FAIRLANE={"EAGER": True})
class OrderTest(TestCase):
    def test_an_order_gets_a_receipt(self) -> None:
        with self.captureOnCommitCallbacks(execute=True):
            self.client.post("/orders", {"customer": "ana", "item": "tea"})
        self.assertEqual(Receipt.objects.get().text, "1 x tea")
        self.assertEqual(self.client.get("/receipts/ana").json(), {"receipts": ["1 x tea"]})
