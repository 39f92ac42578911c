"""The site's addresses."""

from django.urls import path

from . import views

urlpatterns = [
    path("", views.show_page),
    path("orders", views.list_orders),
    path("orders/new", views.create_order),
    path("wampha-client.js", views.send_script),
]
