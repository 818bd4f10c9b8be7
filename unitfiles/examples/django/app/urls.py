from django.contrib import admin
from django.contrib.auth.models import User
from django.http import HttpResponse
from django.urls import path


def home(_request):
    return HttpResponse(f"Hello. Accounts: {User.objects.count()}\n", content_type="text/plain")


urlpatterns = [path("", home), path("admin/", admin.site.urls)]
