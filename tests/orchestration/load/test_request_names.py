"""Which parts of a request's name are IDs."""

import pytest

from orchestration.load.contract.request_names import without_certain_ids, without_ids


@pytest.mark.parametrize(
    ("name", "grouped"),
    [
        ("POST /bills/17/pay", "POST /bills/*/pay"),
        ("GET /item-37", "GET /*"),
        ("GET /orders/3.json", "GET /orders/*.json"),
        ("GET /orders/31.json?page=2", "GET /orders/*.json?page=*"),
        ("GET /u/550e8400-e29b-41d4-a716-446655440000", "GET /u/*"),
        ("GET /hosts/10.0.0.1", "GET /hosts/*"),
    ],
)
def test_id_is_replaced(name, grouped):
    assert without_ids(name) == without_certain_ids(name) == grouped


@pytest.mark.parametrize("name", ["GET /v2/users", "POST /checkout2", "GET /a.mp3", "step 12"])
def test_page_of_its_own_keeps_its_name(name):
    assert without_ids(name) == without_certain_ids(name) == name


def test_word_with_one_digit_may_be_a_step_of_a_sequence():
    assert without_ids("GET /7/item-3.json") == "GET /*/*.json"
    assert without_certain_ids("GET /7/step-3.json") == "GET /*/step-3.json"
