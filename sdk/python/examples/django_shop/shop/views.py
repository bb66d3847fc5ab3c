from django.db import transaction
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST

from fairlane.django import enqueue_on_commit, get_async_client
from fairlane.django.backend import with_options

from .models import Order
from .tasks import list_receipts, write_receipt

IN_STOCK = {"tea", "coffee"}


@require_POST
@transaction.atomic
def place_order(request: HttpRequest) -> JsonResponse:
    # In a real shop, the customer comes from authentication.
    order = Order.objects.create(customer=request.POST["customer"], item=request.POST["item"])
    enqueue_on_commit(with_options(write_receipt, user=order.customer), order.pk)
    if order.item not in IN_STOCK:
        transaction.set_rollback(True)  # no order, and so no job
        return JsonResponse({"error": "out of stock"}, status=409)
    return JsonResponse({"order": order.pk}, status=201)


async def receipts(request: HttpRequest, customer: str) -> JsonResponse:
    job = await get_async_client().enqueue(list_receipts, customer, user=customer)
    return JsonResponse({"receipts": await job.wait(timeout=60)})


urlpatterns = [path("orders", place_order), path("receipts/<customer>", receipts)]
