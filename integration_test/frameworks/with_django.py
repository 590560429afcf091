"""Takes one argument: migrate, commit or rollback."""
import json, os, sys
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection, models, transaction

url = urlsplit(os.environ["DATABASE_URL"])
settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql",
    "HOST": url.hostname, "PORT": url.port, "USER": url.username, "PASSWORD": url.password, "NAME": url.path[1:]}})
django.setup()


class Order(models.Model):
    id = models.IntegerField(primary_key=True)
    total = models.IntegerField()

    class Meta:
        app_label, db_table = "shop", "orders"


if sys.argv[1] == "migrate":
    call_command("migrate")
    with connection.schema_editor() as editor:
        editor.create_model(Order)
    sys.exit()

with transaction.atomic(), connection.cursor() as cursor:
    order = Order.objects.select_for_update().get(id=42)
    order.total += 10
    order.save()
    cursor.execute("SELECT outbox.enqueue('order', %s, 'order.changed', %s, ordering_key => %s)",
                   [order.id, json.dumps({"total": order.total}), f"order/{order.id}"])
    transaction.set_rollback(sys.argv[1] == "rollback")
