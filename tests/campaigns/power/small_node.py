"""A node with smaller buffers, so that its files change more often."""

import sys

from kv_app.main import main
from tests.campaigns.power.journal import shrink

if __name__ == "__main__":
    shrink(int(sys.argv.pop()))
    main()
