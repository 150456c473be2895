"""Settings of the process that suit a command which only reads files, computes and exits."""

import gc
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_BLAS_THREADS: Final = "OPENBLAS_NUM_THREADS"
# More than the objects that the imports and an ordinary report create.
_OBJECTS_PER_COLLECTION: Final = 500_000


@contextmanager
def batch_work() -> Iterator[None]:
    """Save CPU time in ways that would distort a measurement.

    Garbage is collected less often, and so with longer pauses. NumPy and SciPy, if they are
    imported within the context, start no threads for linear algebra. We do none, but each thread
    spins for a while after its start. Child processes, such as a user's application, would inherit
    that setting.
    """
    thresholds = gc.get_threshold()
    has_users_setting = _BLAS_THREADS in os.environ
    gc.set_threshold(_OBJECTS_PER_COLLECTION)
    os.environ.setdefault(_BLAS_THREADS, "1")
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)
        if not has_users_setting:
            del os.environ[_BLAS_THREADS]
