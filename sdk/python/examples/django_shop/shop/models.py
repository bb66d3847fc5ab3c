from django.db import models


class Order(models.Model):
    customer = models.CharField(max_length=32)
    item = models.CharField(max_length=32)


class Receipt(models.Model):
    order = models.OneToOneField(Order, on_delete=models.CASCADE)
    text = models.TextField()
