from django.tasks import task

import fairlane
from fairlane.django.backend import defaults

from .models import Order, Receipt


@defaults(max_attempts=10)  # enough to outlast a restart of the database
@task(queue_name="receipts")
def write_receipt(order_id: int) -> str:
    order = Order.objects.get(pk=order_id)
    # A job can run more than once, so this must be idempotent.
    receipt, _ = Receipt.objects.get_or_create(order=order, defaults={"text": f"1 x {order.item}"})
    return receipt.text


@fairlane.task("shop.list_receipts")
async def list_receipts(customer: str) -> list[str]:
    return [receipt.text async for receipt in Receipt.objects.filter(order__customer=customer).order_by("order")]
