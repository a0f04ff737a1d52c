"""Third-party suites. The count catches tests that skip themselves when they cannot connect."""

import pytest

from harness.suites import SUITES


@pytest.mark.full
@pytest.mark.parametrize("name", SUITES)
def test_the_suite_passes(name):
    suite, expected = SUITES[name]
    assert suite() == expected
