"""Fuzzes live nodes over HTTP and over the replication channel.

HTTP: schemathesis calls every operation in the OpenAPI document, on a leader and a follower, with
and without the token. Every response must match the document, and none may indicate a bug.

Pages: valid requests with one defect each, either ambiguous or such as a web page could send.

Channel: a hostile follower talks to a leader, and a hostile leader to a follower. Every channel
must be closed with a reason, nothing may be applied, and the cluster must keep working.
"""

from tests.campaigns.campaign import Stage, parser_of, run_campaign
from tests.campaigns.fuzz_channel import fuzz_channel
from tests.campaigns.fuzz_http import fuzz_http
from tests.campaigns.fuzz_pages import fuzz_pages

PARTS = {"http": fuzz_http, "pages": fuzz_pages, "channel": fuzz_channel}


def campaign(stage: Stage) -> str:
    """Runs all parts, or the one that was asked for."""
    only = stage.options.only
    summaries = [fuzz(stage) for name, fuzz in PARTS.items() if only in {None, name}]
    return f"{'; '.join(summaries)}: all refused, nothing taken, every node alive."


def main() -> None:
    parser = parser_of("fuzz", __doc__ or "")
    parser.add_argument("--only", choices=list(PARTS), help="only this part")
    run_campaign(parser, campaign)


if __name__ == "__main__":
    main()
