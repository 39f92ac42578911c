"""The views. They use only the database, so they work while the router is down."""

from django.conf import settings
from django.db import transaction
from django.forms import modelform_factory
from django.http import FileResponse, HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import render
from django.views.decorators.http import require_POST

from .models import Order, OutboxMessage

OrderForm = modelform_factory(Order, fields=["dish"])


def show_page(request: HttpRequest) -> HttpResponse:
    return render(request, "orders.html", {"urls": settings.WAMPHA_URLS})


def list_orders(request: HttpRequest) -> JsonResponse:
    latest = Order.objects.order_by("-id")[:100]
    return JsonResponse({"orders": [order.describe() for order in latest]})


@require_POST
def create_order(request: HttpRequest) -> JsonResponse:
    form = OrderForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    with transaction.atomic():
        order = form.save()
        OutboxMessage.objects.create(topic="orders.changed", payload=order.describe())
        OutboxMessage.objects.create(topic="jobs.confirm", payload=order.pk)
    return JsonResponse(order.describe(), status=201)


def send_script(request: HttpRequest) -> FileResponse:
    """Send the JavaScript client. A real site has it among its static files."""
    return FileResponse(settings.WAMPHA_SCRIPT.open("rb"))
