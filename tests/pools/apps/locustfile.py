"""The load on each application in this folder."""

from locust import HttpUser, between, task


class Customer(HttpUser):
    wait_time = between(0.1, 0.2)

    @task
    def read(self):
        self.client.get("/stock")

    @task
    def write(self):
        self.client.post("/orders")
