"""The mutations of the campaign fit the code and the tests that there are."""

import pytest

from tests.campaigns.mutants import problems_of
from tests.campaigns.mutations import MUTATIONS, Mutation
from tests.campaigns.scratch_trees import ROOT
from tests.campaigns.verdicts import FORGETFUL, TOO_EARLY


@pytest.mark.parametrize(
    "mutation", [*MUTATIONS, TOO_EARLY, FORGETFUL], ids=lambda mutation: mutation.name
)
def test_mutation_fits_the_code(mutation):
    """Changing the mutated code or its tests requires updating the mutation."""
    assert problems_of(ROOT, mutation) == []


def test_mutation_that_fits_no_more_is_found():
    """Text that is gone, or there twice, and tests that are gone."""
    fits = MUTATIONS[0]
    wrong = Mutation("wrong", fits.path, "no such text", "", ("tests/no_such_test.py::test",))
    assert len(problems_of(ROOT, wrong)) == 2
    assert problems_of(ROOT, Mutation("twice", fits.path, "def ", "", fits.tests))


def test_mutation_that_is_no_python_is_found():
    """Nothing could be learnt from it."""
    fits = MUTATIONS[0]
    assert problems_of(ROOT, Mutation("no Python", fits.path, fits.old, "(", fits.tests))
